//! `kubectl registry ui` in front of a console that echoes each request's headers.

use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use axum::http::HeaderMap;
use rustix::process::Signal;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::Fixture;
use crate::program::{Program, TEST_TIMEOUT};

/// Only `main-1` is reachable.
async fn with_console() -> Fixture {
    let fixture = Fixture::new().await;
    let spec = json!({ "containers": [{ "ports": [{ "name": "console", "containerPort": 8700 }] }] });
    let pods = ["main-0", "main-1"].map(|name| json!({ "metadata": { "name": name }, "spec": spec }));
    fixture.write("pods", &json!({ "items": pods }).to_string());
    fixture.remove("main-0");
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    fixture.write("main-1", &format!("{}Forwarding from {address} -> 8700\n", fixture.read("main-1")));
    let echo = axum::Router::new().fallback(|headers: HeaderMap| async move { format!("{headers:?}") });
    tokio::spawn(axum::serve(listener, echo).into_future());
    fixture
}

async fn get(url: &str, headers: &[&str], status: u16) -> String {
    let (host, path) = url.strip_prefix("http://").unwrap().split_once('/').unwrap();
    let headers = [headers, &["Connection: close"]].concat().join("\r\n");
    let mut stream = TcpStream::connect(host).await.unwrap();
    stream
        .write_all(format!("GET /{path} HTTP/1.1\r\nHost: {host}\r\n{headers}\r\n\r\n").as_bytes())
        .await
        .unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{url} {headers}: {response}");
    response
}

#[tokio::test]
async fn proxy_forwards_only_same_origin_requests_with_the_session() {
    let fixture = with_console().await;
    let mut program = Program::spawn(&mut fixture.command("ui --no-browser"));
    let url = program.line().await;
    let origin = url.split_once("/ui/").unwrap().0;
    let page = format!("{origin}/ui/");
    let redirect = get(&url, &[], 303).await;
    let cookie = redirect.split_once("set-").unwrap().1.split_once(';').unwrap().0;

    let echo = get(&page, &[cookie, &format!("Origin: {origin}")], 200).await;
    assert!(echo.contains(origin) && !echo.contains("registry_proxy"), "{echo}");
    get(&page, &[], 403).await;
    get(&format!("{url}0"), &[&format!("{cookie}0")], 403).await;
    get(&page, &[cookie, "Origin: http://127.0.0.1:1"], 403).await;

    program.signal(Signal::TERM);
    assert_eq!(program.output().await.code, 0);
    fixture.wait_until_tunnels_exit().await;
}

#[tokio::test]
async fn url_on_the_browser_command_line_works_once() {
    let fixture = with_console().await;
    let browser = fixture.directory.path().join("browser");
    fixture.write("url", "");
    fixture.write("browser", "#!/bin/sh\necho \"$1\" >\"$FIXTURES/url\"\n");
    std::fs::set_permissions(&browser, std::fs::Permissions::from_mode(0o755)).unwrap();
    let _program = Program::spawn(fixture.command("ui").env("BROWSER", browser));
    let opened = async {
        while fixture.read("url").is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, opened).await.unwrap();
    get(fixture.read("url").trim(), &[], 303).await;
    get(fixture.read("url").trim(), &[], 403).await;
}

#[tokio::test]
async fn disabled_or_unreachable_console_is_reported() {
    Fixture::new().await.expect("ui --no-browser", 5, "spec.console.enabled").await;
    with_console().await.expect("ui --no-browser --pod main-0", 4, "pods/portforward").await;
}
