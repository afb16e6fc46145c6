//! The session cookie. It holds the token itself, so it works on every node and ends with the token.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::HeaderValue;
use http::header::COOKIE;
use http::request::Parts;
use serde::Deserialize;

use crate::{Problem, security};

const ATTRIBUTES: &str = "Path=/ui; HttpOnly; SameSite=Strict";

/// Browsers discard cookies above 4 KiB, and the encoding adds a third.
const TOKEN_BYTES: usize = 3_000;

#[derive(Deserialize)]
pub(crate) struct SignInForm {
    token: String,
    #[serde(default)]
    next: String,
}

impl SignInForm {
    pub(crate) fn authorization(&self) -> Result<HeaderValue, Problem> {
        bearer(self.token.trim().as_bytes())
            .ok_or_else(|| Problem::invalid(format!("A token is one line of 1 to {TOKEN_BYTES} bytes.")))
    }

    pub(crate) fn cookie(&self, request: &Parts, is_encrypted: bool) -> String {
        let secure = if is_encrypted { "; Secure" } else { "" };
        format!("{}{}; {ATTRIBUTES}{secure}", prefix(request), URL_SAFE_NO_PAD.encode(self.token.trim()))
    }

    /// The page to continue on, which is never on another site.
    pub(crate) fn next(&self) -> &str {
        let is_local = self.next.starts_with("/ui/") && self.next.bytes().all(|byte| byte.is_ascii_graphic());
        if is_local { &self.next } else { "/ui/" }
    }
}

/// The `Authorization` header for the request's session, if it has one.
pub(crate) fn authorization(request: &Parts) -> Option<HeaderValue> {
    let prefix = prefix(request);
    let headers = request.headers.get_all(COOKIE).into_iter();
    let mut cookies = headers.flat_map(|header| header.as_bytes().split(|byte| *byte == b';'));
    let value = cookies.find_map(|cookie| cookie.trim_ascii().strip_prefix(prefix.as_bytes()))?;
    bearer(&URL_SAFE_NO_PAD.decode(value).ok()?)
}

pub(crate) fn expired_cookie(request: &Parts) -> String {
    format!("{}; Max-Age=0; {ATTRIBUTES}", prefix(request))
}

/// All ports of a host share their cookies. The name keeps the sessions of two port-forwards apart.
fn prefix(request: &Parts) -> String {
    let port = security::authority(request).and_then(|authority| authority.port_u16());
    format!("registry-session-{}=", port.unwrap_or(443))
}

fn bearer(token: &[u8]) -> Option<HeaderValue> {
    let mut header = HeaderValue::from_bytes(&[b"Bearer ", token].concat()).ok()?;
    header.set_sensitive(true);
    (1..=TOKEN_BYTES).contains(&token.len()).then_some(header)
}
