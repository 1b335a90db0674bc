//! Tracks which side signs with each key, and decides whether the key can move.

use consigner_postgres::web3signer::SignerRecords;
use consigner_postgres::web3signer::moves::Move;
use consigner_rules::PublicKey;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A move that was interrupted longer ago than this is not continued: the key may have gone
/// elsewhere since.
const MOVE_AGE_MAX: Duration = Duration::from_secs(3600);

/// The state of all keys on both sides.
pub(super) struct Signers {
    /// Web3Signer's keys, and whether each is enabled.
    web3signer_enabled: BTreeMap<PublicKey, bool>,
    moves: BTreeMap<PublicKey, Move>,
    /// The cluster's keys.
    cluster_keys: BTreeSet<PublicKey>,
    /// The cluster's instance id.
    cluster: String,
    /// Describes each validator row that could not be parsed.
    unreadable: Vec<String>,
}

/// The decision about one key.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum MoveDecision {
    /// The key moves, or its interrupted move continues.
    Moves,
    /// The key already signs on the target side, which may still lack its history.
    Unchanged,
    /// The key does not move; the text gives the reason and what to do.
    Left(String),
}

impl Signers {
    pub(super) fn new(
        web3signer_records: &SignerRecords,
        moves: BTreeMap<PublicKey, Move>,
        cluster_keys: BTreeSet<PublicKey>,
        cluster: String,
    ) -> Self {
        let web3signer_enabled = web3signer_records
            .validators
            .iter()
            .map(|validator| (validator.public_key, validator.enabled))
            .collect();
        Self {
            web3signer_enabled,
            moves,
            cluster_keys,
            cluster,
            unreadable: web3signer_records.unreadable.clone(),
        }
    }

    /// Decides whether a key can move from Web3Signer to the cluster.
    pub(super) fn decide_take_over(&self, key: &PublicKey) -> MoveDecision {
        if let Some(reason) = self
            .other_cluster_reason(key)
            .or_else(|| self.unreadable_row_reason(key))
        {
            return MoveDecision::Left(reason);
        }

        let is_in_cluster = self.cluster_keys.contains(key);
        match self.web3signer_enabled.get(key) {
            Some(true) => MoveDecision::Moves,
            Some(false) if self.has_unfinished_move(key) => MoveDecision::Moves,
            Some(false) if is_in_cluster => MoveDecision::Unchanged,
            Some(false) => MoveDecision::Left(
                "it is disabled in Web3Signer's database, and Consigner did not disable it \
                 within the last hour, so it may be signing elsewhere. If you are sure that no \
                 other signer uses this key, import it with `consigner history import \
                 --web3signer-db`, then `consigner keys import`"
                    .to_owned(),
            ),
            None if is_in_cluster => MoveDecision::Unchanged,
            None => MoveDecision::Left(
                "this key is not in Web3Signer's database; if no other signer has this key, use \
                 `consigner keys import`"
                    .to_owned(),
            ),
        }
    }

    /// Decides whether a key can move from the cluster to Web3Signer.
    pub(super) fn decide_hand_back(&self, key: &PublicKey) -> MoveDecision {
        if let Some(reason) = self
            .other_cluster_reason(key)
            .or_else(|| self.unreadable_row_reason(key))
        {
            return MoveDecision::Left(reason);
        }

        let wait_s = self.moves.get(key).map_or(0, |pending| {
            pending.import_arrives_for.as_millis().div_ceil(1000)
        });
        if wait_s > 0 {
            return MoveDecision::Left(format!(
                "an interrupted `take-over` may still deliver this key to the cluster: repeat \
                 the command in {wait_s} s"
            ));
        }

        if self.is_in_cluster(key) || self.has_unfinished_move(key) {
            return MoveDecision::Moves;
        }
        if self.web3signer_enabled.get(key) == Some(&true) {
            return MoveDecision::Unchanged;
        }
        MoveDecision::Left(
            "the cluster does not hold this key, and no move of it was interrupted in the last \
             hour, so it may be signing elsewhere. If no other signer uses it, import its \
             keystore through Web3Signer's key manager API, together with the history that \
             `consigner keys delete` wrote"
                .to_owned(),
        )
    }

    pub(super) fn is_in_cluster(&self, key: &PublicKey) -> bool {
        self.cluster_keys.contains(key)
    }

    /// Whether Web3Signer signs with the key.
    pub(super) fn is_enabled_in_web3signer(&self, key: &PublicKey) -> bool {
        self.web3signer_enabled.get(key) == Some(&true)
    }

    /// Whether both sides may sign with the key now.
    pub(super) fn can_sign_on_both_sides(&self, key: &PublicKey) -> bool {
        self.is_in_cluster(key) && self.is_enabled_in_web3signer(key)
    }

    /// The cluster's keys that Web3Signer's database knows too.
    pub(super) fn known_to_both(&self) -> impl Iterator<Item = PublicKey> {
        self.cluster_keys
            .iter()
            .copied()
            .filter(|key| self.web3signer_enabled.contains_key(key))
    }

    fn unreadable_row_reason(&self, key: &PublicKey) -> Option<String> {
        let reason = self
            .unreadable
            .iter()
            .find(|reason| reason.contains(&key.to_string()))?;
        Some(format!(
            "its row in Web3Signer's database cannot be parsed; correct it there: {reason}"
        ))
    }

    fn has_unfinished_move(&self, key: &PublicKey) -> bool {
        self.moves.get(key).is_some_and(is_under_way)
    }

    /// If the key is in the middle of a move between Web3Signer and another cluster, returns the
    /// message that explains why it is skipped.
    fn other_cluster_reason(&self, key: &PublicKey) -> Option<String> {
        if self.is_in_cluster(key) {
            return None;
        }

        let is_elsewhere = |pending: &&Move| {
            pending.cluster != self.cluster
                && (is_under_way(pending) || !pending.import_arrives_for.is_zero())
        };
        let other = self.moves.get(key).filter(is_elsewhere)?;
        Some(format!(
            "a move of this key between Web3Signer and another cluster was interrupted: repeat \
             the command against that cluster (instance {}). If that cluster is gone for good, \
             first delete the key from Web3Signer through its key manager API, and stop any other \
             signer that has it. Only then bring it here with `consigner history import \
             --web3signer-db`, then `consigner keys import`",
            other.cluster
        ))
    }
}

fn is_under_way(pending: &Move) -> bool {
    pending
        .off_for
        .is_some_and(|off_for| off_for < MOVE_AGE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_postgres::web3signer::SignerValidator;

    const KEY: PublicKey = PublicKey([7; 48]);

    /// Builds the state of [`KEY`]. `there` is Web3Signer's `enabled` flag; `moved` is a recorded
    /// move (minutes without a signer, seconds during which an import may still arrive); `held` is
    /// whether the cluster holds the key.
    fn signers(there: Option<bool>, moved: Option<(Option<u64>, u64)>, held: bool) -> Signers {
        let validator = |enabled| SignerValidator {
            public_key: KEY,
            enabled,
            blocks: 0,
            attestations: 0,
            history: None,
        };
        let web3signer_records = SignerRecords {
            genesis_validators_root: None,
            high_watermark: None,
            validators: there.map(validator).into_iter().collect(),
            unreadable: Vec::new(),
            unowned_attestations: false,
            other_sessions: 0,
        };
        let moves = moved.map(|(minutes, seconds)| {
            let off_for = minutes.map(|minutes| Duration::from_secs(60 * minutes));
            (
                KEY,
                Move {
                    cluster: "ours".to_owned(),
                    off_for,
                    import_arrives_for: Duration::from_secs(seconds),
                },
            )
        });
        Signers::new(
            &web3signer_records,
            moves.into_iter().collect(),
            held.then_some(KEY).into_iter().collect(),
            "ours".to_owned(),
        )
    }

    fn is_left(verdict: &MoveDecision) -> bool {
        matches!(verdict, MoveDecision::Left(_))
    }

    #[test]
    fn a_key_comes_over_only_from_where_it_signed_or_was_on_its_way() {
        for (there, moved, held, verdict) in [
            (Some(true), None, false, MoveDecision::Moves),
            (Some(true), None, true, MoveDecision::Moves),
            (Some(false), Some((Some(1), 0)), false, MoveDecision::Moves),
            (Some(false), Some((Some(1), 9)), true, MoveDecision::Moves),
            (Some(false), Some((None, 9)), true, MoveDecision::Unchanged),
            (Some(false), None, true, MoveDecision::Unchanged),
            (
                Some(false),
                Some((Some(61), 0)),
                true,
                MoveDecision::Unchanged,
            ),
            (None, None, true, MoveDecision::Unchanged),
        ] {
            assert_eq!(
                signers(there, moved, held).decide_take_over(&KEY),
                verdict,
                "{there:?} {moved:?} {held}"
            );
        }

        let long_ago = Some((Some(61), 0));
        for (there, moved) in [
            (Some(false), None),
            (Some(false), Some((None, 9))),
            (Some(false), long_ago),
            (None, None),
        ] {
            assert!(
                is_left(&signers(there, moved, false).decide_take_over(&KEY)),
                "{there:?} {moved:?}"
            );
        }

        let mut unclear = signers(None, None, true);
        unclear
            .unreadable
            .push(format!("validator {KEY}: slot is x"));
        assert!(
            is_left(&unclear.decide_take_over(&KEY)),
            "Web3Signer may sign with it"
        );
        assert!(is_left(&unclear.decide_hand_back(&KEY)), "or may not");
    }

    #[test]
    fn a_move_goes_on_only_with_the_cluster_that_began_it() {
        for moved in [(Some(1), 0), (None, 9)] {
            let other = Signers {
                cluster: "other".to_owned(),
                ..signers(Some(false), Some(moved), false)
            };
            assert!(
                is_left(&other.decide_take_over(&KEY)) && is_left(&other.decide_hand_back(&KEY)),
                "{moved:?}"
            );
        }

        let over = Signers {
            cluster: "other".to_owned(),
            ..signers(Some(true), Some((Some(61), 0)), false)
        };
        assert_eq!(over.decide_take_over(&KEY), MoveDecision::Moves);
    }

    #[test]
    fn a_key_goes_back_once_nothing_can_bring_it_here_again() {
        for (there, moved, held, verdict) in [
            (Some(false), None, true, MoveDecision::Moves),
            (None, None, true, MoveDecision::Moves),
            (Some(true), None, true, MoveDecision::Moves),
            (Some(false), Some((Some(1), 0)), false, MoveDecision::Moves),
            (Some(true), None, false, MoveDecision::Unchanged),
        ] {
            assert_eq!(
                signers(there, moved, held).decide_hand_back(&KEY),
                verdict,
                "{there:?} {moved:?} {held}"
            );
        }

        for (there, moved, held) in [
            (Some(false), Some((Some(1), 9)), false),
            (Some(false), Some((None, 9)), true),
            (Some(false), None, false),
            (Some(false), Some((None, 0)), false),
            (Some(false), Some((Some(61), 0)), false),
            (None, None, false),
        ] {
            assert!(
                is_left(&signers(there, moved, held).decide_hand_back(&KEY)),
                "{there:?} {moved:?} {held}"
            );
        }
    }
}
