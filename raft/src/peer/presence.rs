//! Reports once when a peer stops answering probes, and once when it is back.

use crate::peer::error::CallError;
use consigner_base::error::one_line;
use consigner_net::ChannelError;
use std::collections::BTreeMap;
use tokio::time::Instant;

/// Consecutive unanswered probes after which a peer is reported as gone. This is fewer than it
/// takes to mark its link as lossy.
const MISSED_MAX: u32 = 3;

/// Which peers answer.
#[derive(Debug, Default)]
pub struct Presence(BTreeMap<u64, ProbeHistory>);

#[derive(Debug)]
struct ProbeHistory {
    /// When the peer last answered, or else when it was first probed.
    since: Instant,
    missed: u32,
    /// Whether it was logged that the peer is up, but refuses this node or is refused.
    is_refusal_logged: bool,
}

/// A change that is worth logging.
#[derive(Debug, PartialEq, Eq)]
pub enum PresenceChange {
    /// It does not answer, for this reason.
    Gone(String),
    /// It answers again after so many seconds.
    Back(u64),
}

impl Presence {
    /// Records the result of a probe sent at `sent_at`.
    pub fn record_probe(
        &mut self,
        node: u64,
        sent_at: Instant,
        failure: Option<&CallError>,
    ) -> Option<PresenceChange> {
        let new_history = |since| ProbeHistory {
            since,
            missed: 0,
            is_refusal_logged: false,
        };
        let history = self.0.entry(node).or_insert_with(|| new_history(sent_at));

        let Some(failure) = failure else {
            let previous = std::mem::replace(history, new_history(Instant::now()));
            return (previous.missed >= MISSED_MAX)
                .then(|| PresenceChange::Back(previous.since.elapsed().as_secs()));
        };

        // Ignore probes that were sent during an outage and time out after it has ended.
        if sent_at < history.since {
            return None;
        }

        history.missed = history.missed.saturating_add(1);
        // A peer that comes back with a wrong certificate or configuration needs another remedy
        // than one that is down.
        let is_refusal = matches!(
            failure,
            CallError::Refused { .. }
                | CallError::Channel {
                    source: ChannelError::Tls { .. },
                    ..
                }
        );

        let should_log = history.missed == MISSED_MAX
            || (history.missed > MISSED_MAX && is_refusal && !history.is_refusal_logged);
        history.is_refusal_logged |= should_log && is_refusal;
        should_log.then(|| PresenceChange::Gone(one_line(failure)))
    }

    /// Whether the peer was last reported as gone.
    pub fn is_gone(&self, node: u64) -> bool {
        self.0
            .get(&node)
            .is_some_and(|history| history.missed >= MISSED_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::StatusCode;
    use std::time::Duration;

    #[test]
    fn an_outage_is_told_once_and_so_are_a_refusal_and_the_return() {
        let deadline = ChannelError::Deadline {
            addr: "n2:9001".into(),
            deadline: Duration::from_secs(3),
            sent: true,
        };
        let silent = CallError::Channel {
            node: 2,
            source: deadline,
        };
        let refused = CallError::Refused {
            node: 2,
            status: StatusCode::FORBIDDEN,
            reason: "who?".to_owned(),
        };
        let long_ago = Instant::now() - Duration::from_millis(1);
        let mut presence = Presence::default();
        let mut probes = |count: usize,
                          sent: Option<Instant>,
                          failure: Option<&CallError>|
         -> Vec<PresenceChange> {
            (0..count)
                .filter_map(|_| {
                    presence.record_probe(2, sent.unwrap_or_else(Instant::now), failure)
                })
                .collect()
        };

        assert_eq!(
            (probes(2, None, Some(&silent)), probes(1, None, None)),
            (vec![], vec![]),
            "a hiccup"
        );
        assert_eq!(
            probes(50, None, Some(&silent)),
            [PresenceChange::Gone(one_line(&silent))]
        );
        assert_eq!(
            probes(50, None, Some(&refused)),
            [PresenceChange::Gone(one_line(&refused))]
        );
        assert!(matches!(
            probes(50, None, None)[..],
            [PresenceChange::Back(_)]
        ));
        assert_eq!(
            probes(6, Some(long_ago), Some(&silent)),
            [],
            "sent before the return"
        );
    }
}
