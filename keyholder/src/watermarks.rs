//! The keyholder's own record of what it has signed: a second line of defence, independent of the
//! cluster's slashing protection.
//!
//! The file consists of 256-byte slots (unrelated to beacon chain slots). The first is a header.
//! Each of the others belongs to one validator and holds a CRC-32 (4 bytes), a length (1 byte), and
//! the public key with its [`History`]. A slot is overwritten in place; it lies within one disk
//! sector, so a write is never torn. An enclave keeps its watermarks in memory only.

use crate::overtaken::{RecentSteps, Step};
use consigner_base::bail;
use consigner_base::durable;
use consigner_base::error::{Context as _, Result};
use consigner_rules::slashing::History;
use consigner_rules::{AgreedDuty, PublicKey, Root, Violation, codec};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::convert::Infallible;
use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::sync::{Arc, Once};
use std::time::Duration;
use tokio::sync::{Notify, watch};

const SLOT_BYTES: usize = 256;
const HEADER: &[u8] = b"consigner keyholder watermarks 1\n";

/// The pause between attempts to write to a disk that has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The watermarks of all keys that this keyholder has signed with.
#[derive(Default)]
pub struct Watermarks {
    file: Option<Arc<File>>,
    state: Mutex<State>,
    written: Notify,
    /// How many writes are on disk.
    synced_writes: watch::Sender<u64>,
}

#[derive(Default)]
struct State {
    /// For each key, the index of its slot in the file and its history.
    histories: HashMap<PublicKey, (usize, History)>,
    /// Recently signed messages, which allow a safe message that arrives out of order to be signed.
    /// They need not be persisted: any message they allow lies below the stored watermarks.
    recent: RecentSteps,
    /// How many slots the file has, the header included.
    slot_count: usize,
    /// How many writes were made, including those that are not on disk yet.
    writes: u64,
    /// The error of a failed write. After one, no write counts as synced until all slots have been
    /// rewritten.
    failure: Option<io::Error>,
}

impl Watermarks {
    /// Opens or creates the file, and locks it against other keyholders.
    pub fn open(path: &Path) -> Result<Self> {
        Self::load(path).with_context(|| format!("the watermarks in {}", path.display()))
    }

    fn load(path: &Path) -> Result<Self> {
        let mut file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(path)?;
        file.try_lock()
            .context("another keyholder has locked the file")?;

        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;

        let header = pad_to_slot(HEADER);
        // A slot that a crash left truncated or empty can be skipped: it was never synced, so no
        // signature was released for it.
        let is_empty = |slot: &[u8]| slot.iter().all(|byte| *byte == 0);
        // A new file, or one whose header write was cut short by a crash, gets a fresh header.
        let needs_header =
            header.starts_with(&bytes) || (bytes.len() <= SLOT_BYTES && is_empty(&bytes));
        if needs_header {
            file.write_all_at(&header, 0)?;
        } else if !bytes.starts_with(&header) {
            bail!(
                "the file is not a watermarks file, or was written by a newer version; use another \
                 path"
            );
        }

        let slots = bytes.as_chunks::<SLOT_BYTES>().0;
        let mut state = State {
            slot_count: slots.len().max(1),
            ..State::default()
        };
        for (slot_index, slot) in slots
            .iter()
            .enumerate()
            .skip(1)
            .filter(|(_, slot)| !is_empty(*slot))
        {
            let Some((public_key, history)) = decode_slot(slot) else {
                bail!(
                    "slot {slot_index} is damaged; move the file away. The cluster's slashing \
                     protection does not need this file"
                );
            };
            state.histories.insert(public_key, (slot_index, history));
        }

        // The previous keyholder may have been killed between a write and its sync.
        file.sync_all()?;
        durable::sync_parent(path)?;

        Ok(Self {
            file: Some(Arc::new(file)),
            state: Mutex::new(state),
            ..Self::default()
        })
    }

    /// Checks a message against the watermarks and records it. The caller must not release the
    /// signature until [`Self::synced`] resolves.
    pub(crate) fn judge(
        &self,
        public_key: PublicKey,
        duty: AgreedDuty,
        root: Root,
    ) -> std::result::Result<(), Violation> {
        let mut state = self.state.lock();
        let (slot_index, history_before) = state
            .histories
            .get(&public_key)
            .copied()
            .unwrap_or((state.slot_count, History::default()));

        let mut history = history_before;
        if let Err(violation) = history.judge(&duty, &root, None) {
            // The message may only have arrived out of order. If it fits between the recently
            // signed messages, check it against the history as it was at that point.
            let mut earlier_history = state
                .recent
                .insert_out_of_order(public_key, duty, root)
                .ok_or(violation)?;
            return earlier_history.judge(&duty, &root, None).map(drop);
        }
        if history == history_before {
            return Ok(());
        }

        state.recent.push(Step {
            public_key,
            history_before,
            duty,
            root,
        });
        state.histories.insert(public_key, (slot_index, history));
        state.slot_count = state.slot_count.max(slot_index + 1);

        if let Some(file) = &self.file {
            state.writes += 1;
            if let Err(error) = write_slot(file, slot_index, &public_key, &history) {
                state.failure = Some(error);
            }
            self.written.notify_one();
        }

        Ok(())
    }

    /// Resolves once everything recorded so far is on disk.
    pub(crate) fn synced(&self) -> impl Future<Output = ()> + use<> {
        let writes = self.state.lock().writes;
        let mut synced = self.synced_writes.subscribe();
        async move {
            if synced.wait_for(|synced| *synced >= writes).await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Syncs written records to disk in batches. If a sync fails, it is retried; meanwhile
    /// [`Self::synced`] blocks, so the node sees an unresponsive keyholder. Exiting instead would
    /// lose the decrypted keys, and the next process would appear healthy.
    pub(crate) async fn keep_syncing(&self) -> Infallible {
        let Some(file) = &self.file else {
            return std::future::pending().await;
        };

        // Report only once: when the keyholder is a child process, its stderr is read only after it
        // exits, so the pipe must not fill up.
        let report_once = Once::new();
        loop {
            self.written.notified().await;

            let mut result = self.sync(file).await;
            while let Err(error) = result {
                report_once.call_once(|| {
                    drop(writeln!(
                        io::stderr(),
                        "the watermarks cannot be written, retrying: {error}"
                    ))
                });
                tokio::time::sleep(RETRY_PAUSE).await;

                self.rewrite_all_slots(file);
                result = self.sync(file).await;
            }
        }
    }

    async fn sync(&self, file: &Arc<File>) -> io::Result<()> {
        let writes = {
            let mut state = self.state.lock();
            if let Some(error) = state.failure.take() {
                return Err(error);
            }
            state.writes
        };

        let file = Arc::clone(file);
        tokio::task::spawn_blocking(move || file.sync_data()).await??;
        self.synced_writes.send_replace(writes);
        Ok(())
    }

    /// Writes every slot again: after a failed sync, the kernel may treat lost pages as clean.
    fn rewrite_all_slots(&self, file: &File) {
        let mut state = self.state.lock();
        let result = state
            .histories
            .iter()
            .try_for_each(|(key, (slot_index, history))| {
                write_slot(file, *slot_index, key, history)
            });
        state.failure = result.err();
    }
}

fn write_slot(
    file: &File,
    slot_index: usize,
    public_key: &PublicKey,
    history: &History,
) -> io::Result<()> {
    file.write_all_at(
        &encode_slot(public_key, history),
        (slot_index * SLOT_BYTES) as u64,
    )
}

fn pad_to_slot(bytes: &[u8]) -> [u8; SLOT_BYTES] {
    let mut slot = [0; SLOT_BYTES];
    slot[..bytes.len()].copy_from_slice(bytes);
    slot
}

fn encode_slot(public_key: &PublicKey, history: &History) -> [u8; SLOT_BYTES] {
    let record = codec::encode(&(public_key, history));
    let length = record.len().to_le_bytes()[0];
    pad_to_slot(
        &[
            &crc32fast::hash(&record).to_be_bytes()[..],
            &[length],
            &record,
        ]
        .concat(),
    )
}

fn decode_slot(slot: &[u8]) -> Option<(PublicKey, History)> {
    let (checksum, rest) = slot.split_first_chunk()?;
    let (length, rest) = rest.split_first()?;
    let record = rest.get(..usize::from(*length))?;
    if crc32fast::hash(record) != u32::from_be_bytes(*checksum) {
        return None;
    }

    codec::decode(record).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_rules::{Signable, SignedObject};
    use futures::FutureExt as _;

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

    #[tokio::test]
    async fn a_record_counts_once_it_is_synced_and_a_failed_write_is_repeated() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("watermarks");
        let mut watermarks = Watermarks::open(&path).unwrap();

        watermarks.judge_message(KEY, &vote(3, 1)).unwrap();
        assert!(watermarks.synced().now_or_never().is_none());
        tokio::select! {
            () = watermarks.synced() => {}
            never = watermarks.keep_syncing() => match never {},
        }

        let read_only = Arc::new(File::open(&path).unwrap());
        let writable = watermarks.file.replace(Arc::clone(&read_only));
        watermarks.judge_message(KEY, &vote(4, 1)).unwrap();
        watermarks.sync(&read_only).await.unwrap_err();
        watermarks.rewrite_all_slots(&read_only);
        watermarks.sync(&read_only).await.unwrap_err();
        assert!(watermarks.synced().now_or_never().is_none());

        watermarks.judge_message(KEY, &vote(5, 1)).unwrap();
        watermarks.file = writable;
        tokio::select! {
            () = watermarks.synced() => {}
            never = watermarks.keep_syncing() => match never {},
        }
        drop(watermarks);
        assert!(
            Watermarks::open(&path)
                .unwrap()
                .judge_message(KEY, &vote(5, 2))
                .is_err()
        );
    }
}
