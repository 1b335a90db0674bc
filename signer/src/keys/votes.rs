//! Which votes of threshold keys got a signature. The log cannot say, because it records a vote
//! before the holders are asked.
//!
//! Any node may ask for a key's next vote, so the nodes tell each other when a key fails and when it
//! recovers. While all keys sign, there is nothing to tell. Reports use this, and so does a repair, which
//! holds the keys that are silent.

use consigner_rules::slashing::AttestationMark;
use consigner_rules::{Epoch, PublicKey};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, HashMap};

/// Another node may name any key, so its news is ignored once this many are known.
const KEYS_MAX: usize = 500_000;

/// What is known of one key's votes, by target epoch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Votes {
    last_signed: Option<Epoch>,
    /// The first and the last vote since then that got no signature.
    unsigned: Option<(Epoch, Epoch)>,
}

impl Votes {
    fn merged(self, other: Self) -> Self {
        let last_signed = self.last_signed.max(other.last_signed);
        let unsigned = [self.unsigned, other.unsigned]
            .into_iter()
            .flatten()
            .filter(|(_, last)| Some(*last) > last_signed)
            .reduce(|one, other| (one.0.min(other.0), one.1.max(other.1)));
        Self {
            last_signed,
            unsigned,
        }
    }
}

/// What one node tells the others.
pub(crate) type News = Vec<(PublicKey, Votes)>;

#[derive(Default)]
pub(crate) struct VoteOutcomes(Mutex<State>);

#[derive(Default)]
struct State {
    by_key: HashMap<PublicKey, Votes>,
    to_tell: BTreeSet<PublicKey>,
}

impl VoteOutcomes {
    /// Records how a round of this node has ended.
    pub(crate) fn record(&self, key: PublicKey, target: Epoch, is_signed: bool) {
        let mut state = self.0.lock();
        let known = state.by_key.entry(key).or_default();
        let unsigned_before = known.unsigned;
        *known = known.merged(Votes {
            last_signed: is_signed.then_some(target),
            unsigned: (!is_signed).then_some((target, target)),
        });
        if known.unsigned != unsigned_before {
            state.to_tell.insert(key);
        }
    }

    /// Takes another node's news. Where this node knows more, it has news in turn.
    pub(crate) fn learn(&self, news: News) {
        let mut state = self.0.lock();
        if state.by_key.len() >= KEYS_MAX {
            return;
        }
        for (key, told) in news {
            let known = state.by_key.entry(key).or_default();
            *known = known.merged(told);
            if *known != told && told.unsigned.is_some() {
                state.to_tell.insert(key);
            }
        }
    }

    pub(crate) fn take_news(&self) -> News {
        let mut state = self.0.lock();
        let keys = std::mem::take(&mut state.to_tell).into_iter();
        keys.map(|key| (key, state.by_key[&key])).collect()
    }

    /// The target of the last vote that is known to have got a signature.
    pub(crate) fn last_signature(&self, key: &PublicKey) -> Option<Epoch> {
        self.0.lock().by_key.get(key)?.last_signed
    }

    /// Takes the votes without a signature out of the log's record.
    pub(crate) fn last_signed(&self, key: &PublicKey, logged: AttestationMark) -> AttestationMark {
        let known = self.0.lock().by_key.get(key).copied().unwrap_or_default();
        // The log is a vote ahead until the news arrives. If it is further ahead, this node has
        // missed a recovery.
        let is_current = |(_, last): &(Epoch, Epoch)| last.saturating_add(1) >= logged.max_target;
        let Some((first, _)) = known.unsigned.filter(is_current) else {
            return logged;
        };

        let latest = known.last_signed.unwrap_or(first.saturating_sub(1));
        AttestationMark {
            max_target: latest.min(logged.max_target),
            newest: known.last_signed.and(logged.newest),
            ..logged
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_rules::Root;
    use consigner_rules::slashing::NewestAttestation;

    const KEY: PublicKey = PublicKey([1; 48]);

    /// Lets the nodes talk. Returns the target that all then report while the log has this one, and
    /// whether they call it signed.
    fn agreed(nodes: &[VoteOutcomes; 3], max_target: Epoch) -> (Epoch, bool) {
        for sender in nodes.iter().cycle().take(9) {
            let news = sender.take_news();
            nodes.iter().for_each(|node| node.learn(news.clone()));
        }
        assert!(nodes.iter().all(|node| node.take_news().is_empty()));

        let newest = Some(NewestAttestation {
            source: 0,
            root: Root([1; 32]),
        });
        let logged = AttestationMark {
            max_source: 0,
            max_target,
            newest,
        };
        let marks = nodes.each_ref().map(|node| node.last_signed(&KEY, logged));
        assert_eq!(marks, [marks[0]; 3]);
        (marks[0].max_target, marks[0].newest.is_some())
    }

    #[test]
    fn every_node_reports_the_last_signature_whichever_was_asked() {
        let nodes: [VoteOutcomes; 3] = Default::default();
        nodes[0].record(KEY, 10, true);
        assert!(nodes[0].take_news().is_empty());

        for (node, target) in [(1, 11), (2, 12), (1, 13)] {
            nodes[node].record(KEY, target, false);
            assert_eq!(agreed(&nodes, target), (10, true));
        }
        assert_eq!(agreed(&nodes, 14), (10, true));
        assert_eq!(agreed(&nodes, 15), (15, true), "a missed recovery");

        nodes[1].record(KEY, 14, false);
        nodes[2].record(KEY, 14, true);
        assert_eq!(agreed(&nodes, 14), (14, true), "a retry at another node");
    }

    #[test]
    fn a_key_without_a_known_signature_has_not_attested() {
        let nodes: [VoteOutcomes; 3] = Default::default();
        nodes[0].record(KEY, 10, false);
        nodes[1].record(KEY, 11, false);
        assert_eq!(agreed(&nodes, 11), (9, false));
    }
}
