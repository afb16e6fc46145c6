//! Page tokens: the query, revision and last key of the previous page.

use std::fmt;

use registry_state::limits::PAGE_TOKEN_BYTES_MAX;

const VERSION: &str = "1";

/// The position at which a page ended. Its text form is opaque to clients. Every part is printable ASCII
/// without "/", like names and instance IDs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PageToken {
    /// A hash of the query, used to reject the tokens of other queries.
    pub question: u64,
    /// The epoch of the state that the page was read from.
    pub epoch: u64,
    /// The revision of that state. Later pages never show an older one (API/Q10).
    pub revision: u64,
    /// Key of the last item.
    pub last: Vec<String>,
}

impl fmt::Display for PageToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{VERSION}/{:x}/{:x}/{:x}", self.question, self.epoch, self.revision)?;
        self.last.iter().try_for_each(|part| write!(f, "/{part}"))
    }
}

impl PageToken {
    /// Parses a token. Returns `None` if it is malformed, its query hash is not `question`, or its key does
    /// not have `parts` parts.
    pub fn parse(text: &str, question: u64, parts: usize) -> Option<Self> {
        if text.len() > PAGE_TOKEN_BYTES_MAX {
            return None;
        }
        let mut fields = text.split('/');
        if fields.next() != Some(VERSION) {
            return None;
        }
        let mut number = || u64::from_str_radix(fields.next()?, 16).ok();
        let (query_hash, epoch, revision) = (number()?, number()?, number()?);
        let last: Vec<String> = fields.map(str::to_owned).collect();
        let token = Self { question: query_hash, epoch, revision, last };
        (query_hash == question && token.last.len() == parts).then_some(token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_round_trips_through_text() {
        let last = vec!["default".into(), "orders".into(), "[::1]:80".into()];
        let token = PageToken { question: 7, epoch: u64::MAX, revision: 42, last };
        assert_eq!(PageToken::parse(&token.to_string(), 7, 3), Some(token));
    }

    #[test]
    fn the_longest_token_stays_within_its_bound() {
        let last = vec!["n".repeat(253), "s".repeat(253), "i".repeat(260)];
        let token = PageToken { question: u64::MAX, epoch: u64::MAX, revision: u64::MAX, last };
        let text = token.to_string();
        assert!(text.len() <= PAGE_TOKEN_BYTES_MAX);
        assert_eq!(PageToken::parse(&text, u64::MAX, 3), Some(token));
    }

    #[test]
    fn malformed_or_foreign_tokens_are_rejected() {
        let token = PageToken { question: 7, epoch: 1, revision: 2, last: vec!["a".into()] }.to_string();
        assert!(PageToken::parse(&token, 8, 1).is_none());
        assert!(PageToken::parse(&token, 7, 2).is_none());
        let long = "x".repeat(2_000);
        for bad in ["", "1", "2/7/1/2/a", "1/7/1/x/a", "1/7/1/-2/a", "\0", &long] {
            assert!(PageToken::parse(bad, 7, 1).is_none(), "{bad}");
        }
    }
}
