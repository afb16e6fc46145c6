//! The web console over HTTP. `tests/interop/console.rs` tests it in a browser.

use registry_tests::web::{Http, Reply};

use super::audit::{assert_once, records};
use super::*;

const CART: &str = "namespace=shop&service=cart&instance=h:1";

/// Each action's route and RPC.
const ACTIONS: [(&str, &str); 5] = [
    ("drain", "Drain"),
    ("override", "SetInstanceOverride"),
    ("clear-override", "ClearInstanceOverride"),
    ("end-protection", "EndProtection"),
    ("deregister", "Deregister"),
];

/// Starts a cluster with `shop/cart`, and returns an anonymous client of its first node.
async fn start(nodes: usize, mode: &str) -> (Fixture, Http) {
    let mut options = Options { nodes, secure: true, listeners: true, ..Options::mostly_idle() };
    options.file["security"] = json!({ "mode": mode });
    let fixture = Fixture { cluster: Cluster::start(options).await };
    fixture.register("shop/cart").await;
    let http = Http::new(fixture.cluster.nodes[0].console_address());
    let http = if mode == "Strict" { http.tls(fixture.cluster.pki()) } else { http };
    (fixture, http)
}

async fn post(http: &Http, path: &str, form: &str) -> Reply {
    http.clone().header("sec-fetch-site", "same-origin").send("POST", path, form).await
}

async fn sign_in(http: &Http, token: &str) -> Http {
    let reply = post(http, "/ui/sign-in", &format!("token={token}&next=//other.example/ui/")).await;
    assert_eq!((reply.status, reply.header("location")), (303, "/ui/"));
    let (cookie, attributes) = reply.header("set-cookie").split_once("; ").unwrap();
    assert_eq!(attributes, "Path=/ui; HttpOnly; SameSite=Strict; Secure");
    http.clone().header("cookie", format!("other=1; {cookie}"))
}

#[track_caller]
fn assert_page(reply: Reply, status: u16, present: &[&str], absent: &[&str]) {
    assert_eq!(reply.status, status, "{}", reply.body);
    let policy = reply.header("content-security-policy");
    assert!(policy.starts_with("default-src 'none'; script-src 'self';") && !policy.contains("unsafe"));
    assert!(policy.contains("frame-ancestors 'none'") && reply.header("cache-control") == "no-store");
    for text in present.iter().chain(absent) {
        assert_eq!(reply.body.contains(text), present.contains(text), "{text} in {}", reply.body);
    }
}

#[tokio::test]
async fn user_data_stays_text_and_probe_secrets_stay_hidden() {
    let (fixture, http) = start(1, "Permissive").await;
    let (markup, encoded) = ("\"'><marquee>&", "%22%27%3E%3Cmarquee%3E%26");
    let target = with(service("shop/cart"), json!({ "instanceId": markup }));
    let checks = json!([
        { "kind": "CHECK_KIND_TTL", "ttl": "3600s", "name": markup, "notes": markup },
        { "kind": "CHECK_KIND_HTTP", "path": "/livez?hunter2", "headers": [{ "name": "key", "value": "hunter2" }] },
    ]);
    let node = &fixture.cluster.nodes[0];
    let registration = json!({
        "host": node.listen, "port": node.http_port, "ttl": "0s",
        "tags": [markup], "metadata": { "key": markup }, "checks": checks,
    });
    for (method, fields) in [
        ("Register", registration),
        ("ReportCheck", json!({ "status": "CHECK_STATUS_WARNING", "reason": markup })),
        ("SetMaintenance", json!({ "enabled": true, "reason": markup })),
        ("SetInstanceOverride", json!({ "operatorOverride": { "weight": 1, "comment": markup } })),
    ] {
        fixture.admin(method, with(target.clone(), fields)).await;
    }
    let query = format!("namespace=shop&service=cart&instance={encoded}&q={encoded}&done={encoded}");
    for (path, status, text) in [
        (String::new(), 200, "cart"),
        (format!("?q={encoded}&namespace={encoded}"), 200, "No matching services"),
        (format!("service?{query}"), 200, "1–1 of 1"),
        (format!("history?{query}"), 200, "Check ttl is warning"),
        (format!("instance?{query}"), 200, "/livez every 10 s"),
        (format!("override?{query}"), 200, "Set override?"),
        (format!("service?service={encoded}"), 404, "Service not found"),
        (format!("drain?service={encoded}&instance=x"), 404, "is not registered"),
    ] {
        let reply = http.get(&format!("/ui/{path}")).await;
        assert_page(
            reply,
            status,
            &[text, "&#34;&#39;&#62;&#60;marquee&#62;&#38;"],
            &["<marquee", "hunter2"],
        );
    }
}

#[tokio::test]
async fn foreign_and_invalid_requests_change_nothing() {
    let (fixture, http) = start(1, "Permissive").await;
    let before = fixture.admin("Discover", service("shop/cart")).await;
    let address = fixture.cluster.nodes[0].console_address();
    let other_port = format!("http://{}:1", address.ip());
    let rebound = http.clone().header("host", "other.example");
    assert_page(rebound.get("/ui/").await, 421, &["console.allowed_hosts"], &["cart"]);
    for (route, _) in ACTIONS {
        let path = format!("/ui/{route}?{CART}");
        assert_page(http.get(&path).await, 200, &["method=\"post\""], &[]);
        assert_eq!(post(&rebound, &path, "weight=1").await.status, 421);
        for (name, value) in [
            ("sec-fetch-site", "cross-site"),
            ("sec-fetch-site", "same-site"),
            ("origin", &other_port),
            ("origin", "null"),
            ("accept", "*/*"),
        ] {
            let reply = http.clone().header(name, value).send("POST", &path, "weight=1").await;
            assert_page(reply, 403, &["Cross-site request refused"], &[]);
        }
    }
    for form in ["", "weight=-1", "weight=65536", "state=gone&weight=1", "state=up&minutes=0", "state=up&x=1"]
    {
        assert_page(post(&http, &format!("/ui/override?{CART}"), form).await, 400, &["Invalid input"], &[]);
    }
    for path in
        ["?page=x", "?health=x", "service", "instance?service=cart", &format!("?q={}", "x".repeat(513))]
    {
        assert_page(http.get(&format!("/ui/{path}")).await, 400, &["Invalid input"], &[]);
    }
    assert_eq!(post(&http, "/ui/end-protection?namespace=shop", "").await.status, 400);
    assert_page(post(&http, "/ui/sign-in", "token=x").await, 403, &["Sign-in needs TLS"], &[]);
    let deregister = format!("/ui/deregister?{CART}");
    assert_page(post(&http, &deregister, "incarnation=99").await, 409, &["was replaced"], &[]);
    assert_eq!(fixture.admin("Discover", service("shop/cart")).await["instances"], before["instances"]);

    let own = http.clone().header("origin", format!("http://{address}"));
    for done in ["done=deregister", "done=unchanged"] {
        assert!(own.send("POST", &deregister, "").await.header("location").ends_with(done));
    }
    assert_page(http.get("/ui/?health=empty&namespace=shop&q=P/CA").await, 200, &["1–1 of 1"], &[]);
    for filter in ["health=healthy", "namespace=sho", "q=carts"] {
        assert_page(http.get(&format!("/ui/?{filter}")).await, 200, &["No matching services"], &[]);
    }
}

#[tokio::test]
async fn pages_and_actions_are_authorized_and_audited() {
    let (mut fixture, anonymous) = start(1, "Strict").await;
    fixture.register("bank/vault").await;
    fixture.register("shop/ledger").await;
    let reader = sign_in(&anonymous, &fixture.token("reader", &["read,register shop/ca"]).await).await;
    let operator = sign_in(&anonymous, &fixture.token("ops", &["read,operate shop"]).await).await;

    for page in ["", "cluster", "service", "instance", "history", "drain"] {
        assert_page(
            anonymous.get(&format!("/ui/{page}?{CART}")).await,
            401,
            &["name=\"token\""],
            &["registry-node"],
        );
    }
    let rejected = post(&anonymous, "/ui/sign-in", "token=regtok_wrong").await;
    assert_eq!((rejected.status, rejected.header("set-cookie")), (401, ""));
    assert_page(reader.get("/ui/").await, 200, &["cart", "1–1 of 1"], &["bank", "ledger", "<strong>3<"]);
    assert_page(reader.get("/ui/cluster").await, 200, &["Leader", "token:reader"], &["Instances up"]);
    assert_page(reader.get(&format!("/ui/service?{CART}")).await, 200, &["h:1"], &["data-confirm"]);
    assert_page(operator.get(&format!("/ui/service?{CART}")).await, 200, &["data-confirm"], &[]);
    for page in ["service", "instance", "history", "override"] {
        let reply = reader.get(&format!("/ui/{page}?namespace=bank&service=vault&instance=h:1")).await;
        assert_page(reply, 403, &["lacks the read permission"], &[]);
    }
    for (route, _) in ACTIONS {
        for (caller, status) in [(&anonymous, 401), (&reader, 403), (&operator, 303)] {
            assert_eq!(
                post(caller, &format!("/ui/{route}?{CART}"), "weight=1").await.status,
                status,
                "{route}"
            );
        }
    }
    fixture.admin("RevokeToken", json!({ "name": "ops" })).await;
    assert_page(operator.get("/ui/").await, 401, &["Authentication failed"], &["cart"]);

    let records = records(&mut fixture.cluster).await;
    for (_, method) in ACTIONS {
        let target = if method == "EndProtection" { "shop/cart" } else { "shop/cart/h:1" };
        let denial = format!("deny token:reader {method} {target} PERMISSION_DENIED");
        assert_once(&records, &[&denial, &format!("change token:ops {method} {target} OK")]);
    }
}

#[tokio::test]
async fn pages_show_their_age_without_quorum() {
    let (mut fixture, _) = start(3, "Strict").await;
    let token = fixture.token("ops", &["read,operate shop"]).await;
    // An isolated leader keeps its role, so only the failed read reveals that its data is old.
    let leader = fixture.cluster.leader().await;
    for follower in (0..3).filter(|index| *index != leader) {
        fixture.cluster.nodes[follower].kill();
    }
    let http = Http::new(fixture.cluster.nodes[leader].console_address()).tls(fixture.cluster.pki());
    let http = sign_in(&http, &token).await;
    wait::until_true("the loss of quorum", WAIT_TIMEOUT, || async {
        http.get("/ui/cluster").await.body.contains("No quorum")
    })
    .await;
    let pages = [("", "cart"), ("service", "h:1"), ("history", "Registered"), ("cluster", "Members")];
    let pages = pages.map(async |(page, text)| {
        assert_page(http.get(&format!("/ui/{page}?{CART}")).await, 200, &["This data is up to", text], &[]);
    });
    futures::future::join_all(pages).await;
    let reply = post(&http, &format!("/ui/drain?{CART}"), "").await;
    assert!(matches!(reply.status, 503 | 504) && reply.body.contains("Drain instance?"), "{reply:?}");
}
