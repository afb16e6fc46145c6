//! Drives headless Chromium through the WebDriver protocol.

use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use registry_tests::ports::free_port;
use registry_tests::wait::{self, WAIT_TIMEOUT};
use registry_tests::web::Http;
use rustix::process::{Pid, Signal, geteuid, kill_process_group};
use serde_json::{Value, json};
use tempfile::TempDir;

pub const ENTER: &str = "\u{e007}";
pub const ESCAPE: &str = "\u{e00c}";
pub const DOWN: &str = "\u{e015}";

pub struct Browser {
    driver: Child,
    http: Http,
    session: String,
    _profile: TempDir,
}

impl Browser {
    pub async fn start() -> Self {
        let install = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/interop/chromium")).status();
        assert!(install.unwrap().success(), "cannot install Chromium");
        let (port, profile) = (free_port(), tempfile::tempdir().unwrap());
        let mut command = Command::new("chromedriver");
        command.arg(format!("--port={port}")).env("TMPDIR", profile.path()).process_group(0);
        let driver = command.stdout(Stdio::null()).spawn().unwrap();
        let http = Http::new((Ipv4Addr::LOCALHOST, port).into());
        let mut browser = Self { driver, http, session: String::new(), _profile: profile };
        wait::until("ChromeDriver", WAIT_TIMEOUT, || browser.http.try_send("GET", "/status", "")).await;

        let mut args = vec![
            "--headless",
            "--window-size=1280,900",
            "--disable-gpu",
            "--disable-dev-shm-usage",
            "--disable-background-networking",
            "--disable-component-update",
            "--no-proxy-server",
            "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*",
        ];
        if geteuid().is_root() {
            args.push("--no-sandbox");
        }
        let options = json!({ "acceptInsecureCerts": true, "goog:chromeOptions": { "args": args } });
        let session = browser.call("", json!({ "capabilities": { "alwaysMatch": options } })).await.unwrap();
        browser.session = format!("/{}", session["sessionId"].as_str().unwrap());
        browser
    }

    async fn call(&self, path: &str, body: Value) -> Result<Value, Value> {
        let reply = self.http.send("POST", &format!("/session{}{path}", self.session), body).await;
        let mut value = reply.json()["value"].take();
        if reply.status == 200 { Ok(value) } else { Err(value["message"].take()) }
    }

    pub async fn open(&self, url: &str) {
        self.call("/url", json!({ "url": url })).await.unwrap();
    }

    /// Clicks the first match as soon as a user could.
    pub async fn click(&self, selector: &str) {
        wait::until(selector, WAIT_TIMEOUT, || async {
            let found = self.call("/element", json!({ "using": "css selector", "value": selector })).await?;
            let id = found.as_object().unwrap().values().next().unwrap().as_str().unwrap();
            self.call(&format!("/element/{id}/click"), json!({})).await
        })
        .await;
    }

    pub async fn press(&self, keys: &str) {
        let strokes = keys
            .chars()
            .flat_map(|key| ["keyDown", "keyUp"].map(|kind| json!({ "type": kind, "value": key })));
        let keyboard = json!({ "type": "key", "id": "keyboard", "actions": strokes.collect::<Value>() });
        self.call("/actions", json!({ "actions": [keyboard] })).await.unwrap();
    }

    pub async fn evaluate(&self, expression: &str) -> Result<Value, Value> {
        self.call("/execute/sync", json!({ "script": format!("return {expression}"), "args": [] })).await
    }

    /// Waits until the first match is visible and contains `text`.
    pub async fn sees(&self, selector: &str, text: &str) {
        let script =
            format!("(e => e?.checkVisibility() && e.innerText)(document.querySelector({selector:?}))");
        wait::until(&format!("{text:?} in {selector}"), WAIT_TIMEOUT, || async {
            if self.evaluate(&script).await?.as_str().is_some_and(|found| found.contains(text)) {
                return Ok(());
            }
            Err(self.evaluate("document.body.innerText").await?)
        })
        .await;
    }

    /// Fails on script errors and violations of the content security policy.
    pub async fn assert_no_errors(&self) {
        let mut log = self.call("/se/log", json!({ "type": "browser" })).await.unwrap();
        log.as_array_mut()
            .unwrap()
            .retain(|entry| entry["level"] == "SEVERE" && entry["source"] != "network");
        assert_eq!(log, json!([]));
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.driver), Signal::KILL);
        let _ = self.driver.wait();
    }
}
