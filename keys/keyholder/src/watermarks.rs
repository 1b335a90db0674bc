//! The keyholder's own record of what it has signed: a second line of defence, independent of the
//! cluster's slashing protection.
//!
//! Each validator has a slot in the file, with its public key and its [`History`]. An enclave keeps
//! its watermarks in memory only.

use crate::share_records::ShareRecords;
use crate::slot_file::{SlotFile, damage_error};
use consigner_base::error::{Context as _, Result};
use consigner_rules::slashing::{History, RecentSteps};
use consigner_rules::{AgreedDuty, PublicKey, Root, Violation, codec};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::path::Path;
use std::time::Instant;

/// The watermarks of all keys that this keyholder has signed with.
#[derive(Default)]
pub struct Watermarks {
    pub(crate) file: SlotFile,
    /// They are in the same file, so that a holder cannot lose its watermarks and keep its shares.
    pub(crate) shares: Mutex<ShareRecords>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// For each key, the index of its slot in the file and its history.
    histories: HashMap<PublicKey, (usize, History)>,
    /// Recently signed messages, which allow a safe message that arrives out of order to be signed.
    recent: RecentSteps,
    /// The origin of the times in `recent`.
    first_message_at: Option<Instant>,
}

impl Watermarks {
    /// Opens or creates the file, and locks it against other keyholders.
    pub fn open(path: &Path) -> Result<Self> {
        Self::load(path).with_context(|| format!("the watermarks in {}", path.display()))
    }

    fn load(path: &Path) -> Result<Self> {
        let mut state = State::default();
        let mut entries = Vec::new();
        let file = SlotFile::open(path, |slot, record| {
            match codec::decode(record) {
                Ok((public_key, history)) => {
                    state.histories.insert(public_key, (slot, history));
                }
                Err(_) => entries.push((slot, codec::decode(record).ok()?)),
            }
            Some(())
        })?;
        let shares = ShareRecords::load(&file, entries, |key| state.histories.contains_key(key))
            .map_err(|slot| damage_error(slot, true))?;

        Ok(Self {
            file,
            shares: Mutex::new(shares),
            state: Mutex::new(state),
        })
    }

    /// Checks a message against the watermarks and records it. The caller must not release the
    /// signature until [`SlotFile::synced`] resolves.
    pub(crate) fn judge(
        &self,
        public_key: PublicKey,
        duty: AgreedDuty,
        root: Root,
    ) -> std::result::Result<(), Violation> {
        let mut state = self.state.lock();
        let history_before = state.history(&public_key);
        let now = state
            .first_message_at
            .get_or_insert_with(Instant::now)
            .elapsed();

        let mut history = history_before;
        state
            .recent
            .judge(public_key, &mut history, duty, root, now)?;
        if history != history_before {
            state.store(&self.file, public_key, history);
        }
        Ok(())
    }

    pub(crate) fn of(&self, public_key: &PublicKey) -> History {
        self.state.lock().history(public_key)
    }

    /// Lets `merge` raise a validator's watermarks, and stores them even if they are empty.
    pub(crate) fn update<E>(
        &self,
        public_key: PublicKey,
        merge: impl FnOnce(&mut History, &mut RecentSteps) -> std::result::Result<(), E>,
    ) -> std::result::Result<(), E> {
        let mut state = self.state.lock();
        let mut history = state.history(&public_key);
        merge(&mut history, &mut state.recent)?;
        state.store(&self.file, public_key, history);
        Ok(())
    }
}

impl State {
    fn history(&self, public_key: &PublicKey) -> History {
        self.histories
            .get(public_key)
            .map(|(_, history)| *history)
            .unwrap_or_default()
    }

    fn store(&mut self, file: &SlotFile, public_key: PublicKey, history: History) {
        let slot = self.histories.get(&public_key).map(|(slot, _)| *slot);
        let slot = file.write(slot, &(public_key, history));
        self.histories.insert(public_key, (slot, history));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::slot_file::SLOT_BYTES;
    use consigner_rules::{Signable, SignedObject};

    const KEY: PublicKey = PublicKey([1; 48]);

    impl Watermarks {
        fn judge_message(
            &self,
            key: PublicKey,
            message: &Signable,
        ) -> std::result::Result<(), Violation> {
            self.judge(key, message.object.duty().unwrap(), message.signing_root())
        }
    }

    fn vote(epoch: u64, root: u8) -> Signable {
        vote_from(epoch, epoch, root)
    }

    fn vote_from(source: u64, target: u64, root: u8) -> Signable {
        let root = Root([root; 32]);
        let object = SignedObject::Attestation {
            slot: 0,
            index: 0,
            beacon_block_root: root,
            source: (source, root),
            target: (target, root),
        };
        Signable {
            object,
            domain: root,
        }
    }

    fn block(slot: u64, root: u8) -> Signable {
        let root = Root([root; 32]);
        let object = SignedObject::Block {
            slot,
            proposer_index: 0,
            parent_root: root,
            state_root: root,
            body_root: root,
        };
        Signable {
            object,
            domain: root,
        }
    }

    /// The slashing conditions of the consensus specification.
    fn is_slashable(one: &Signable, other: &Signable) -> bool {
        use consigner_rules::slashing::AgreedDuty::Attestation;

        match (one.object.duty(), other.object.duty()) {
            _ if one == other => false,
            (
                Some(Attestation {
                    source_epoch: source,
                    target_epoch: target,
                }),
                Some(Attestation {
                    source_epoch: other_source,
                    target_epoch: other_target,
                }),
            ) => target == other_target || source.cmp(&other_source) == other_target.cmp(&target),
            (duty, other_duty) => duty == other_duty,
        }
    }

    #[test]
    fn in_any_order_exactly_the_slashable_messages_are_refused() {
        let votes = [
            (1, 2, 1),
            (1, 2, 2),
            (0, 3, 1),
            (2, 3, 1),
            (1, 4, 1),
            (3, 5, 1),
        ];
        let mut messages = votes
            .map(|(source, target, root)| vote_from(source, target, root))
            .to_vec();
        messages.extend([block(1, 1), block(1, 2), block(2, 1)]);

        let count = messages.len();
        for sequence in 0..count.pow(4) {
            let watermarks = Watermarks::default();
            let mut signed = Vec::new();
            for position in 0..4 {
                let message = messages[sequence / count.pow(position) % count];
                let is_safe = !signed.iter().any(|earlier| is_slashable(earlier, &message));
                assert_eq!(
                    watermarks.judge_message(KEY, &message).is_ok(),
                    is_safe,
                    "{message:?} after {signed:?}"
                );
                signed.extend(is_safe.then_some(message));
            }
        }
    }

    #[test]
    fn the_largest_history_is_known_after_a_restart_and_after_a_crash_in_an_append() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("watermarks");
        let watermarks = Watermarks::open(&path).unwrap();

        assert!(
            watermarks.judge_message(KEY, &vote(u64::MAX, 1)).is_ok()
                && watermarks.judge_message(KEY, &block(u64::MAX, 1)).is_ok()
        );
        assert!(
            Watermarks::open(&path)
                .err()
                .unwrap()
                .to_string()
                .contains("another keyholder")
        );
        drop(watermarks);

        let whole = std::fs::read(&path).unwrap();
        for tail in [&[][..], &[0; SLOT_BYTES], &[7; 100]] {
            std::fs::write(&path, [&whole, tail].concat()).unwrap();
            let other = PublicKey([2; 48]);
            assert!(
                Watermarks::open(&path)
                    .unwrap()
                    .judge_message(other, &block(1, 1))
                    .is_ok()
            );
            let watermarks = Watermarks::open(&path).unwrap();
            assert!(
                watermarks.judge_message(KEY, &vote(u64::MAX, 1)).is_ok(),
                "a repeat"
            );
            for (key, conflict) in [
                (KEY, vote(u64::MAX, 2)),
                (KEY, block(u64::MAX, 2)),
                (other, block(1, 2)),
            ] {
                assert!(watermarks.judge_message(key, &conflict).is_err());
            }
        }
    }

    #[test]
    fn a_damaged_or_foreign_file_is_refused_and_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("watermarks");
        Watermarks::open(&path)
            .unwrap()
            .judge_message(KEY, &vote(3, 1))
            .unwrap();

        let mut damaged = std::fs::read(&path).unwrap();
        damaged[SLOT_BYTES + 20] ^= 1;

        for (bytes, expected) in [
            (damaged, "slot 1 is damaged"),
            (b"notes".to_vec(), "is not a watermarks file"),
        ] {
            std::fs::write(&path, &bytes).unwrap();
            let error = Watermarks::open(&path).err().unwrap().to_string();
            assert!(error.contains(expected), "{error}");
            assert_eq!(std::fs::read(&path).unwrap(), bytes);
        }
    }
}
