//! The web console in headless Chromium.

mod browser;

use std::net::SocketAddr;
use std::time::Duration;

use registry_proto::v1;
use registry_tests::api::{duration, leased};
use registry_tests::cluster::{Cluster, Options};
use registry_tests::owners::Owners;
use registry_tests::pki::ADMIN_TOKEN;
use tokio::net::{TcpListener, TcpStream};

use self::browser::{Browser, DOWN, ENTER, ESCAPE};

const MARKUP: &str = "<img src=x id=injected>";

fn permanent(service: &str, port: u32) -> v1::ServiceRegisterRequest {
    leased(service, "127.0.0.1", port, Duration::ZERO)
}

async fn confirm(browser: &Browser, action: &str, notice: &str) {
    browser.click(&format!("a[href^='/ui/{action}?']")).await;
    browser.click("dialog[open] .primary").await;
    browser.sees("#notice", notice).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn operator_finds_changes_and_removes_instances() {
    let browser = Browser::start().await;
    let cluster = Cluster::start(Options { nodes: 1, listeners: true, ..Options::mostly_idle() }).await;
    let (api, url) = (cluster.api(0), format!("http://{}", cluster.nodes[0].console_address()));
    browser.open(&url).await;
    browser.sees("main", "No services yet").await;

    // The list fills without a reload, and works by keyboard.
    let owners = Owners::start(&[cluster.api(0)], "workers", 1..7, Duration::from_secs(3)).await;
    let registrations = (0..60)
        .map(|n| v1::ServiceRegisterRequest { ttl: None, ..permanent(&format!("app-{n:02}"), 1) })
        .collect();
    let batch =
        v1::BatchRegisterRequest { registrations, ttl: Some(duration(Duration::ZERO)), ..Default::default() };
    api.batch_register(batch).await.unwrap();
    api.register_with_retries(&v1::ServiceRegisterRequest {
        tags: vec![MARKUP.into()],
        ..permanent("orders", 2)
    })
    .await;
    browser.sees("#range", "1–50 of 62").await;
    browser.press("]").await;
    browser.sees("#range", "51–62 of 62").await;
    browser.press("/RDER").await;
    browser.sees("#range", "1–1 of 1").await;
    browser.sees(".tag", MARKUP).await;
    browser.press(&[DOWN, ENTER].concat()).await;
    browser.sees("h1", "orders").await;

    // A row that appears above the focused one does not take the focus.
    browser.press("j").await;
    api.register_with_retries(&permanent("orders", 1)).await;
    browser.sees("#range", "1–2 of 2").await;
    browser.sees("a:focus", "127.0.0.1:2").await;
    owners.die();

    browser.click("a[href^='/ui/deregister?']").await;
    browser.sees("dialog[open]", "127.0.0.1:1").await;
    browser.press(ESCAPE).await;
    confirm(&browser, "drain", "is draining").await;
    let states: Vec<_> = api.instances("orders").await.iter().map(v1::Instance::state).collect();
    assert_eq!(states, [v1::InstanceState::Draining, v1::InstanceState::Up]);
    confirm(&browser, "clear-override", "was cleared").await;

    browser.click("a[href^='/ui/override?']").await;
    browser.click("dialog[open] .primary").await;
    browser.sees("form [role=alert]", "Choose a state").await;
    browser.click("[name=weight]").await;
    browser.press(&["7", ENTER].concat()).await;
    browser.sees(".timeline", "console set the weight to 7").await;

    confirm(&browser, "deregister", "was deregistered").await;
    browser.click(".timeline a").await;
    browser.sees("#removal", "Removed by an operator").await;
    assert_eq!(api.instances("orders").await.len(), 1);

    browser.open(&format!("{url}/ui/service?service=workers")).await;
    confirm(&browser, "end-protection", "Protection has ended").await;
    browser.sees("main", "No instances").await;
    browser.sees(".timeline", "did not renew the lease within the TTL of 3 s").await;
    browser.assert_no_errors().await;
}

/// Forwards a local port, as `kubectl port-forward` or `ssh -L` does.
async fn forward(target: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            tokio::spawn(async move {
                tokio::io::copy_bidirectional(&mut client, &mut TcpStream::connect(target).await?).await
            });
        }
    });
    address
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn strict_session_works_via_port_forward_and_without_quorum() {
    let browser = Browser::start().await;
    let mut cluster =
        Cluster::start(Options { secure: true, listeners: true, ..Options::mostly_idle() }).await;
    cluster.api(0).register_with_retries(&permanent("orders", 1)).await;
    let url = format!("https://{}/ui", forward(cluster.nodes[0].console_address()).await);
    let sign_in = async |token| {
        browser.click("[name=token]").await;
        browser.press(&[token, ENTER].concat()).await;
    };
    browser.open(&format!("{url}/service?service=orders")).await;
    sign_in("wrong").await;
    browser.sees("form [role=alert]", "Authentication failed").await;
    sign_in(ADMIN_TOKEN).await;
    confirm(&browser, "drain", "is draining").await;
    browser.sees(".timeline", "admin set the state to Draining").await;
    assert_eq!(browser.evaluate("document.cookie").await.unwrap(), "");

    let background = "getComputedStyle(document.body).backgroundColor";
    let before = browser.evaluate(background).await.unwrap();
    browser.press("tc").await;
    browser.sees("#leader", "registry-node-").await;
    assert_ne!(browser.evaluate(background).await.unwrap(), before, "the theme survives navigation");
    browser.sees("[data-key='Instances up']:has(polyline[points])", "Peak 0").await;

    cluster.nodes[1..].iter_mut().for_each(|node| node.kill());
    browser.sees(".heading", "No quorum").await;
    browser.click("[action='/ui/sign-out'] button").await;
    sign_in(ADMIN_TOKEN).await;
    browser.sees("#stale", "This data is up to").await;
    cluster.nodes[0].kill();
    browser.sees("#offline", "The node does not respond").await;
    browser.sees("tbody", "orders").await;
    browser.assert_no_errors().await;
}
