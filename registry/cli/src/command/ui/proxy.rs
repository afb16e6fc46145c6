//! Forwards a browser's requests to the console.
//!
//! Browsers do not trust the cluster's CA, so the proxy verifies the pods and adds the user's credentials. A
//! session secret keeps other local users and web pages from borrowing those credentials.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::Router;
use axum::extract::{Request, State};
use axum::http::header::{COOKIE, HOST, ORIGIN, SET_COOKIE};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse as _, Redirect, Response};

use super::upstream::Upstream;

pub(super) struct Proxy {
    address: SocketAddr,
    session: String,
    single_use: String,
    single_use_spent: AtomicBool,
    upstream: Upstream,
}

impl Proxy {
    pub(super) fn new(address: SocketAddr, upstream: Upstream) -> Self {
        let [session, single_use] = rand::random::<[u128; 2]>().map(|secret| format!("{secret:032x}"));
        Self { address, session, single_use, single_use_spent: false.into(), upstream }
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}/ui/?session={}", self.address, self.session)
    }

    /// The URL for the browser's command line, which other local users can read.
    pub(super) fn single_use_url(&self) -> String {
        format!("http://{}/ui/?session={}", self.address, self.single_use)
    }

    pub(super) fn router(self: Arc<Self>) -> Router {
        Router::new().fallback(handle).with_state(self)
    }

    /// Cookies are not scoped by port, so the name separates concurrent proxies.
    fn cookie(&self) -> String {
        format!("registry_proxy_{}={}", self.address.port(), self.session)
    }

    fn redeem(&self, secret: &str) -> bool {
        constant_time_eq(secret, &self.session)
            || constant_time_eq(secret, &self.single_use)
                && !self.single_use_spent.swap(true, Ordering::Relaxed)
    }

    fn has_session(&self, headers: &HeaderMap) -> bool {
        // Other applications on this host may have set cookies that are not ASCII.
        let mut lines = headers.get_all(COOKIE).iter().map(|line| String::from_utf8_lossy(line.as_bytes()));
        let expected = self.cookie();
        lines.any(|line| line.split(';').any(|cookie| constant_time_eq(cookie.trim(), &expected)))
    }
}

async fn handle(State(proxy): State<Arc<Proxy>>, mut request: Request) -> Response {
    let secret = request.uri().query().and_then(|query| query.strip_prefix("session="));
    if secret.is_some_and(|secret| proxy.redeem(secret)) {
        let cookie = format!("{}; Path=/ui; HttpOnly; SameSite=Strict", proxy.cookie());
        return ([(SET_COOKIE, cookie)], Redirect::to("/ui/")).into_response();
    }
    if !proxy.has_session(request.headers()) || is_cross_origin(request.headers()) {
        return (StatusCode::FORBIDDEN, "Open the URL that `kubectl registry ui` printed.\n").into_response();
    }
    request.headers_mut().remove(COOKIE);
    let unreachable = |error| (StatusCode::BAD_GATEWAY, format!("Cannot reach the console: {error}\n"));
    proxy.upstream.send(request).await.map_err(unreachable).into_response()
}

/// `SameSite` does not exclude pages on other local ports.
fn is_cross_origin(headers: &HeaderMap) -> bool {
    let host = headers.get(HOST).map(HeaderValue::as_bytes).unwrap_or_default();
    headers.get(ORIGIN).is_some_and(|origin| origin.as_bytes().strip_prefix(b"http://") != Some(host))
}

fn constant_time_eq(left: &str, right: &str) -> bool {
    blake3::hash(left.as_bytes()) == blake3::hash(right.as_bytes())
}
