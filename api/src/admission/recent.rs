//! Recent callers of this node, so that `policy apply` can warn about those that a policy would
//! shut out, and the status about certificates that end.

use super::caller::Caller;
use consigner_net::PeerCertificate;
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::hash::Hash;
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
pub struct RecentCallers {
    admitted: Mutex<Seen<Key, RecentCaller>>,
    /// The end of each certificate that was refused because it has expired, by address and name.
    expired: Mutex<Seen<(IpAddr, String), i64>>,
}

/// Values, each with the time at which it was last seen.
type Seen<K, V> = HashMap<K, (V, Instant)>;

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

        let mut callers = self.admitted.lock();
        if let Some((recent, last_seen)) = callers.get_mut(&key) {
            recent.requests += 1;
            recent.caller = caller.clone();
            *last_seen = now;
            return;
        }

        let recent = RecentCaller {
            purpose,
            caller: caller.clone(),
            requests: 1,
        };
        insert(&mut callers, key, recent);
    }

    /// Records a caller that was refused only because its certificate has expired.
    pub fn record_expired(&self, address: IpAddr, certificate: &PeerCertificate) {
        let key = (address, certificate.name());
        insert(&mut self.expired.lock(), key, certificate.not_after_unix);
    }

    /// The name of each recent caller and the end of its certificate, in seconds since 1970. It
    /// includes a caller whose certificate has expired, until that caller is admitted again.
    pub(crate) fn certificate_ends(&self) -> Vec<(String, i64)> {
        let admitted = self.admitted.lock();
        let mut ends = Vec::new();
        for (key, (recent, last_seen)) in admitted.iter() {
            let certificate = recent.caller.peer.certificate.as_ref();
            if let Some(end) = certificate.and_then(|certificate| certificate.expiry())
                && last_seen.elapsed() <= WINDOW
            {
                ends.push((key.name.clone(), end));
            }
        }

        for ((address, name), (end, refused_at)) in self.expired.lock().iter() {
            let is_back = admitted.iter().any(|(key, (_, last_seen))| {
                (&key.address, &key.name) == (address, name) && last_seen > refused_at
            });
            if refused_at.elapsed() <= WINDOW && !is_back {
                ends.push((name.clone(), *end));
            }
        }
        ends
    }

    /// The callers seen within [`WINDOW`], the busiest first.
    pub(crate) fn list(&self) -> Vec<RecentCaller> {
        let callers = self.admitted.lock();
        let recent = callers
            .values()
            .filter(|(_, last_seen)| last_seen.elapsed() <= WINDOW);
        let mut recent: Vec<RecentCaller> = recent.map(|(recent, _)| recent.clone()).collect();

        recent.sort_by_key(|recent| Reverse(recent.requests));
        recent
    }
}

fn insert<K: Clone + Eq + Hash, V>(seen: &mut Seen<K, V>, key: K, value: V) {
    seen.insert(key, (value, Instant::now()));
    if seen.len() > CALLERS_MAX
        && let Some(oldest) = seen
            .iter()
            .min_by_key(|(_, (_, last_seen))| *last_seen)
            .map(|(key, _)| key.clone())
    {
        seen.remove(&oldest);
    }
}
