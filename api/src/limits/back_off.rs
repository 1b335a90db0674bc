//! How long an address waits after failed credentials.
//!
//! After a few failures each further one doubles the wait, up to a cap. An attempt during the wait
//! is refused unchecked, and does not prolong it. Only time resets the count, so that holding one
//! valid credential is no help in guessing others.

use consigner_base::backoff::Backoff;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::{Duration, Instant};

/// The most addresses remembered, at under 100 bytes each. Beyond that, those whose wait ends first
/// are forgotten.
const ADDRESSES_MAX: usize = 16_384;

/// The length of the IPv6 prefix that counts as one address: the owner of an address usually has
/// its whole /64.
const IPV6_PREFIX_BITS: u32 = 64;

/// The back-off after failed credentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CredentialBackoff {
    /// Failures per address that cause no wait, to allow for a mistyped or rotated token.
    pub free: u32,
    /// The wait after the first failure beyond those.
    pub first: Duration,
    /// The longest wait. An address that stays quiet for this long after its wait starts from zero.
    pub longest: Duration,
}

impl Default for CredentialBackoff {
    /// Five attempts, then 1 s, 2 s, 4 s .. up to a minute: about a thousand guesses a day.
    fn default() -> Self {
        Self {
            free: 5,
            first: Duration::from_secs(1),
            longest: Duration::from_secs(60),
        }
    }
}

/// The recent failures of all addresses.
#[derive(Debug)]
pub(super) struct FailedCredentialTracker {
    rules: CredentialBackoff,
    addresses: Mutex<HashMap<IpAddr, FailureRecord>>,
}

#[derive(Debug, Clone, Copy)]
struct FailureRecord {
    count: u32,
    blocked_until: Instant,
}

impl FailedCredentialTracker {
    pub(super) fn new(rules: CredentialBackoff) -> Self {
        Self {
            rules,
            addresses: Mutex::default(),
        }
    }

    /// Fails with the time that the address must still wait.
    pub(super) fn check(&self, address: IpAddr, now: Instant) -> Result<(), Duration> {
        let addresses = self.addresses.lock();

        match addresses.get(&address_or_prefix(address)) {
            Some(failed) if failed.blocked_until > now => Err(failed.blocked_until - now),
            Some(_) | None => Ok(()),
        }
    }

    /// Counts wrong credentials from this address.
    pub(super) fn record_failure(&self, address: IpAddr, now: Instant) {
        let mut addresses = self.addresses.lock();

        let address = address_or_prefix(address);
        if addresses.len() >= ADDRESSES_MAX && !addresses.contains_key(&address) {
            self.evict(&mut addresses, now);
        }

        let failed = addresses.entry(address).or_insert(FailureRecord {
            count: 0,
            blocked_until: now,
        });
        if self.has_expired(failed, now) {
            failed.count = 0;
        }

        failed.count = failed.count.saturating_add(1);
        // Concurrent attempts must not shorten a wait.
        failed.blocked_until = failed
            .blocked_until
            .max(now + self.wait_after(failed.count));
    }

    /// The wait after `count` failures.
    fn wait_after(&self, count: u32) -> Duration {
        match count.saturating_sub(self.rules.free) {
            0 => Duration::ZERO,
            excess_failures => {
                Backoff::new(self.rules.first, self.rules.longest).pause_after(excess_failures)
            }
        }
    }

    fn has_expired(&self, failed: &FailureRecord, now: Instant) -> bool {
        now.saturating_duration_since(failed.blocked_until) > self.rules.longest
    }

    /// Makes room by dropping expired entries or, if there are none, the half whose wait ends
    /// first. An attacker thus cannot keep new addresses out by filling the table, and the cost of
    /// eviction is spread over many failures.
    fn evict(&self, addresses: &mut HashMap<IpAddr, FailureRecord>, now: Instant) {
        addresses.retain(|_, failed| !self.has_expired(failed, now));
        if addresses.len() < ADDRESSES_MAX {
            return;
        }

        let mut wait_ends: Vec<Instant> = addresses
            .values()
            .map(|failed| failed.blocked_until)
            .collect();
        let middle = wait_ends.len() / 2;
        let (_, median, _) = wait_ends.select_nth_unstable(middle);
        let median = *median;

        let mut evictions_left = ADDRESSES_MAX / 2;
        addresses.retain(|_, failed| {
            let evict = failed.blocked_until <= median && evictions_left > 0;
            evictions_left -= usize::from(evict);
            !evict
        });
    }
}

/// The address, or for IPv6 its prefix.
fn address_or_prefix(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => IpAddr::V4(address),
        IpAddr::V6(address) => {
            let site = u128::from(address) & (u128::MAX << (u128::BITS - IPV6_PREFIX_BITS));
            IpAddr::V6(Ipv6Addr::from(site))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;

    const RULES: CredentialBackoff = CredentialBackoff {
        free: 2,
        first: Duration::from_secs(1),
        longest: Duration::from_secs(10),
    };

    fn address(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn the_wait_doubles_up_to_a_cap_and_is_forgiven_by_time_alone() {
        let failures = FailedCredentialTracker::new(RULES);
        let peer = address("192.0.2.1");
        let mut now = Instant::now();

        for expected in [0, 0, 1, 2, 4, 8, 10, 10] {
            assert_eq!(failures.check(peer, now), Ok(()));
            failures.record_failure(peer, now);
            let wait = Duration::from_secs(expected);
            assert_eq!(
                failures.check(peer, now).err(),
                (expected > 0).then_some(wait),
                "{expected}"
            );
            assert_eq!(
                failures.check(address("192.0.2.2"), now),
                Ok(()),
                "another address"
            );
            now += wait;
        }

        now += RULES.longest;
        failures.record_failure(peer, now);
        assert_eq!(failures.check(peer, now), Err(RULES.longest), "not yet");

        now += RULES.longest * 2 + Duration::from_nanos(1);
        failures.record_failure(peer, now);
        assert_eq!(failures.check(peer, now), Ok(()), "started anew");
    }

    #[test]
    fn attempts_on_their_way_together_all_count() {
        let failures = FailedCredentialTracker::new(RULES);
        let peer = address("192.0.2.1");
        let now = Instant::now();

        for _ in 0..100 {
            failures.record_failure(peer, now);
        }
        assert_eq!(failures.check(peer, now), Err(RULES.longest));
    }

    #[test]
    fn a_site_of_ipv6_is_one_address_and_a_mapped_one_is_what_it_maps() {
        let failures = FailedCredentialTracker::new(RULES);
        let now = Instant::now();
        for number in 1..=3_u16 {
            failures.record_failure(address(&format!("2001:db8:0:1:{number}::1")), now);
            failures.record_failure(address(&format!("::ffff:192.0.2.{number}")), now);
        }

        assert!(failures.check(address("2001:db8:0:1::9"), now).is_err());
        assert_eq!(failures.check(address("2001:db8:0:2::9"), now), Ok(()));
        assert_eq!(
            failures.check(address("192.0.2.1"), now),
            Ok(()),
            "each of them once"
        );

        for _ in 0..2 {
            failures.record_failure(address("192.0.2.1"), now);
        }
        assert!(failures.check(address("::ffff:192.0.2.1"), now).is_err());
    }

    #[test]
    fn memory_is_bounded_and_newcomers_are_remembered() {
        let failures = FailedCredentialTracker::new(RULES);
        let start = Instant::now();
        let numbered = |number: u32| IpAddr::V4(Ipv4Addr::from(number));

        for number in 0..3 * u32::try_from(ADDRESSES_MAX).unwrap() {
            // Each later than the one before, so that the first ones are forgotten first.
            let now = start + Duration::from_micros(u64::from(number));
            for _ in 0..3 {
                failures.record_failure(numbered(number), now);
            }
            assert!(failures.check(numbered(number), now).is_err(), "{number}");
            assert!(failures.addresses.lock().len() <= ADDRESSES_MAX);
        }

        failures.record_failure(numbered(7), start + Duration::from_secs(60));
        failures.record_failure(numbered(0), start + Duration::from_secs(120));
        assert!(
            failures
                .check(numbered(7), start + Duration::from_secs(120))
                .is_ok()
        );
    }

    #[test]
    fn numbers_without_sense_do_no_harm() {
        let rules = CredentialBackoff {
            free: u32::MAX,
            first: Duration::MAX,
            longest: Duration::from_secs(1),
        };
        let failures = FailedCredentialTracker::new(rules);
        failures.record_failure(address("192.0.2.1"), Instant::now());

        let failures = FailedCredentialTracker {
            rules: CredentialBackoff { free: 0, ..rules },
            ..failures
        };
        let now = Instant::now();
        failures.record_failure(address("192.0.2.1"), now);
        assert_eq!(
            failures.check(address("192.0.2.1"), now),
            Err(Duration::from_secs(1))
        );
    }
}
