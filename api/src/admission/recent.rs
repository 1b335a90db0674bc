//! Recent callers of this node, so that `policy apply` can warn about those that a policy would
//! shut out.

use super::caller::Caller;
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// How long a caller counts as recent. This is more than two epochs, and every validator has a duty
/// in each epoch, so no active validator client is missed.
pub(crate) const WINDOW: Duration = Duration::from_secs(15 * 60);

/// Beyond this many, the caller that was seen longest ago is forgotten.
const CALLERS_MAX: usize = 256;

/// The kind of endpoint that a caller used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Purpose {
    /// Signatures, or the list of keys.
    Duties,
    /// `/ready` and the like.
    Health,
}

/// A caller, with the credentials of its last request.
#[derive(Debug, Clone)]
pub(crate) struct RecentCaller {
    pub(crate) purpose: Purpose,
    pub(crate) caller: Caller,
    pub(crate) requests: u64,
}

/// The callers of all listeners of one node.
#[derive(Debug, Default)]
pub struct RecentCallers(Mutex<HashMap<Key, (RecentCaller, Instant)>>);

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Key {
    purpose: Purpose,
    address: IpAddr,
    host: Option<String>,
    name: String,
}

impl RecentCallers {
    /// Records an admitted request.
    pub(crate) fn record_request(&self, purpose: Purpose, caller: &Caller) {
        let key = Key {
            purpose,
            address: caller.peer.addr.ip(),
            host: caller.hosts.first().cloned(),
            name: caller.name(),
        };
        let now = Instant::now();

        let mut callers = self.0.lock();
        if let Some((recent, last_seen)) = callers.get_mut(&key) {
            recent.requests += 1;
            recent.caller = caller.clone();
            *last_seen = now;
            return;
        }

        if callers.len() >= CALLERS_MAX
            && let Some(oldest) = callers
                .iter()
                .min_by_key(|(_, (_, last_seen))| *last_seen)
                .map(|(key, _)| key.clone())
        {
            callers.remove(&oldest);
        }

        callers.insert(
            key,
            (
                RecentCaller {
                    purpose,
                    caller: caller.clone(),
                    requests: 1,
                },
                now,
            ),
        );
    }

    /// The callers seen within [`WINDOW`], the busiest first.
    pub(crate) fn list(&self) -> Vec<RecentCaller> {
        let callers = self.0.lock();
        let recent = callers
            .values()
            .filter(|(_, last_seen)| last_seen.elapsed() <= WINDOW);
        let mut recent: Vec<RecentCaller> = recent.map(|(recent, _)| recent.clone()).collect();

        recent.sort_by_key(|recent| Reverse(recent.requests));
        recent
    }
}
