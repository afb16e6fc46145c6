//! A token bucket per principal.

use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use governor::clock::Clock as _;
use governor::{DefaultDirectRateLimiter, Quota, RateLimiter};
use quick_cache::sync::Cache;
use smol_str::SmolStr;

use super::Requester;
use crate::error::Error;

/// Beyond this number, rarely used buckets are evicted and start full again.
const BUCKETS: usize = 16_384;

#[derive(Clone, PartialEq, Eq, Hash)]
enum Key {
    Subject(SmolStr),
    /// Keeps one anonymous client from using up the allowance of all.
    Address(Option<IpAddr>),
}

pub(super) struct RateLimits {
    quota: Quota,
    buckets: Cache<Key, Arc<DefaultDirectRateLimiter>>,
}

impl RateLimits {
    /// Returns `None` if `per_second` is 0, which disables the limit.
    pub(super) fn new(per_second: u32, burst: u32) -> Option<Self> {
        let rate = NonZeroU32::new(per_second)?;
        let quota = Quota::per_second(rate).allow_burst(NonZeroU32::new(burst).unwrap_or(rate));
        Some(Self { quota, buckets: Cache::new(BUCKETS) })
    }

    pub(super) fn check(&self, requester: &Requester) -> Result<(), Error> {
        let key = match &requester.principal {
            principal if principal.is_superuser() => return Ok(()),
            principal if principal.is_anonymous() => Key::Address(requester.remote.map(|remote| remote.ip())),
            principal => Key::Subject(principal.subject.clone()),
        };
        let new_bucket = || Ok::<_, Error>(Arc::new(RateLimiter::direct(self.quota)));
        let bucket = self.buckets.get_or_insert_with(&key, new_bucket)?;
        bucket.check().map_err(|until| Error::RateLimited {
            retry_after: until.wait_time_from(bucket.clock().now()).max(Duration::from_millis(1)),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::service::access::principal::Principal;

    #[test]
    fn anonymous_clients_are_limited_by_address_in_bounded_memory() {
        let limits = RateLimits { quota: Quota::per_hour(NonZeroU32::MIN), buckets: Cache::new(BUCKETS) };
        let check = |address: u32, port| {
            let remote = Some((Ipv4Addr::from(address), port).into());
            limits.check(&Requester { principal: Principal::anonymous(), remote, method: "Discover" })
        };
        check(0, 1).unwrap();
        for address in 1..2 * BUCKETS as u32 {
            assert!(check(0, 2).is_err(), "the busy client's bucket was evicted");
            check(address, 1).unwrap();
        }
        assert!(limits.buckets.len() <= BUCKETS);
    }
}
