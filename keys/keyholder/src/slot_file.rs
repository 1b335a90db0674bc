//! The keyholder's one file, which consists of 256-byte slots (unrelated to beacon chain slots).
//!
//! The first slot is a header. Each of the others is all zeros, or holds a CRC-32 (4 bytes), a
//! length (1 byte) and a record. A slot is overwritten in place; it lies within one disk sector, so
//! a write is never torn. Between two syncs, any of the writes may be lost.

use consigner_base::bail;
use consigner_base::durable;
use consigner_base::error::{Context as _, Error, Result};
use consigner_rules::codec;
use parking_lot::Mutex;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::sync::{Arc, Once};
use std::time::Duration;
use tokio::sync::{Notify, watch};

pub(crate) const SLOT_BYTES: usize = 256;
const HEADER: &[u8] = b"consigner keyholder watermarks 1\n";

/// The header of a holder of shares. The file's id follows it.
const HOLDER_HEADER: &[u8] = b"consigner keyholder watermarks 2\n";

/// The pause between attempts to write to a disk that has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

type Slot = [u8; SLOT_BYTES];

/// The default has no file and keeps nothing, as in an enclave.
#[derive(Default)]
pub(crate) struct SlotFile {
    file: Option<Arc<File>>,
    state: Mutex<State>,
    written: Notify,
    /// How many writes are on disk.
    synced_writes: watch::Sender<u64>,
}

#[derive(Default)]
struct State {
    id: Option<[u8; 16]>,
    /// How many slots the file has, the header included.
    slot_count: usize,
    free: Vec<usize>,
    /// How many writes were made, including those that are not on disk yet.
    writes: u64,
    /// The slots that may not be on disk, each with the number of its write.
    unsynced: BTreeMap<usize, (u64, Slot)>,
    /// The error of a failed write. After one, no write counts as synced until all have been
    /// repeated.
    failure: Option<io::Error>,
}

impl SlotFile {
    /// Opens or creates the file, and locks it against other keyholders. `load` gets each record
    /// with the index of its slot, and returns `None` if it cannot read it.
    pub(crate) fn open(
        path: &Path,
        mut load: impl FnMut(usize, &[u8]) -> Option<()>,
    ) -> Result<Self> {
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
        let id = bytes
            .strip_prefix(HOLDER_HEADER)
            .and_then(<[u8]>::first_chunk)
            .copied();
        // A slot that a crash left truncated or empty can be skipped: it was never synced, so no
        // signature was released for it.
        let is_empty = |slot: &[u8]| slot.iter().all(|byte| *byte == 0);
        // A new file, or one whose header write was cut short by a crash, gets a fresh header.
        let needs_header =
            header.starts_with(&bytes) || (bytes.len() <= SLOT_BYTES && is_empty(&bytes));
        if needs_header {
            file.write_all_at(&header, 0)?;
        } else if !bytes.starts_with(&header) && id.is_none() {
            bail!(
                "the file is not a watermarks file, or was written by a newer version; use another \
                 path"
            );
        }

        let slots = bytes.as_chunks::<SLOT_BYTES>().0;
        let mut free = Vec::new();
        for (index, slot) in slots.iter().enumerate().skip(1) {
            if is_empty(slot) {
                free.push(index);
            } else if record_in(slot)
                .and_then(|record| load(index, record))
                .is_none()
            {
                return Err(damage_error(index, id.is_some()));
            }
        }

        // The previous keyholder may have been killed between a write and its sync.
        file.sync_all()?;
        durable::sync_parent(path)?;

        Ok(Self {
            file: Some(Arc::new(file)),
            state: Mutex::new(State {
                id,
                slot_count: slots.len().max(1),
                free,
                ..State::default()
            }),
            ..Self::default()
        })
    }

    /// The random id that the file has had since its holder's first order.
    pub(crate) fn id(&self) -> Option<[u8; 16]> {
        self.state.lock().id
    }

    /// Makes this the file of a holder, by giving it an id and a holder's header. `None` without a
    /// file or without random bytes.
    pub(crate) fn ensure_id(&self) -> Option<()> {
        self.file.as_ref()?;
        if self.id().is_none() {
            let mut id = [0; 16];
            getrandom::fill(&mut id).ok()?;
            self.state.lock().id = Some(id);
            self.write_slot(0, pad_to_slot(&[HOLDER_HEADER, &id].concat()));
        }
        Some(())
    }

    /// Writes a record to this slot, or to a free one. Returns the slot's index.
    pub(crate) fn write(&self, index: Option<usize>, record: &impl Serialize) -> usize {
        let index = index.unwrap_or_else(|| {
            let mut state = self.state.lock();
            state.free.pop().unwrap_or_else(|| {
                state.slot_count += 1;
                state.slot_count - 1
            })
        });

        let record = codec::encode(record);
        let checksum = crc32fast::hash(&record).to_be_bytes();
        let length = record.len().to_le_bytes()[0];
        self.write_slot(
            index,
            pad_to_slot(&[&checksum[..], &[length], &record].concat()),
        );
        index
    }

    /// Overwrites a slot with zeros, and frees it.
    pub(crate) fn erase(&self, index: usize) {
        self.write_slot(index, [0; SLOT_BYTES]);
        self.state.lock().free.push(index);
    }

    fn write_slot(&self, index: usize, slot: Slot) {
        let Some(file) = &self.file else { return };

        let mut state = self.state.lock();
        state.writes += 1;
        let number = state.writes;
        state.unsynced.insert(index, (number, slot));
        if let Err(error) = write_at(file, index, &slot) {
            state.failure = Some(error);
        }
        self.written.notify_one();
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
    pub(crate) async fn keep_syncing(&self) -> ! {
        let Some(file) = &self.file else {
            std::future::pending().await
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

                self.repeat_unsynced_writes(file);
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
        self.state
            .lock()
            .unsynced
            .retain(|_, (number, _)| *number > writes);
        self.synced_writes.send_replace(writes);
        Ok(())
    }

    /// After a failed sync, the kernel may treat lost pages as clean.
    fn repeat_unsynced_writes(&self, file: &File) {
        let mut state = self.state.lock();
        let mut unsynced = state.unsynced.iter();
        let result = unsynced.try_for_each(|(index, (_, slot))| write_at(file, *index, slot));
        state.failure = result.err();
    }
}

/// The intact records in the content of a holder's file. The holder may be writing to it, so a damaged slot is
/// skipped.
pub(crate) fn records_of_holder(bytes: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    let slots = bytes.as_chunks::<SLOT_BYTES>().0.iter().enumerate().skip(1);
    slots
        .filter(|_| bytes.starts_with(HOLDER_HEADER))
        .filter_map(|(index, slot)| Some((index, record_in(slot)?)))
}

pub(crate) fn damage_error(index: usize, is_holder: bool) -> Error {
    let consequence = if is_holder {
        "This host then has no shares until you run `consigner keys repair`"
    } else {
        "The cluster's slashing protection does not need this file"
    };
    Error::new(format!(
        "slot {index} is damaged; move the file away. {consequence}"
    ))
}

fn write_at(file: &File, index: usize, slot: &Slot) -> io::Result<()> {
    file.write_all_at(slot, (index * SLOT_BYTES) as u64)
}

fn pad_to_slot(bytes: &[u8]) -> Slot {
    let mut slot = [0; SLOT_BYTES];
    slot[..bytes.len()].copy_from_slice(bytes);
    slot
}

fn record_in(slot: &[u8]) -> Option<&[u8]> {
    let (checksum, rest) = slot.split_first_chunk()?;
    let (length, rest) = rest.split_first()?;
    let record = rest.get(..usize::from(*length))?;
    (crc32fast::hash(record) == u32::from_be_bytes(*checksum)).then_some(record)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;

    impl SlotFile {
        pub(crate) async fn sync_now(&self) {
            tokio::select! {
                () = self.synced() => {}
                never = self.keep_syncing() => match never {},
            }
        }
    }

    #[tokio::test]
    async fn a_record_counts_once_it_is_synced_and_a_failed_write_is_repeated() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("watermarks");
        let mut slots = SlotFile::open(&path, |_, _| None).unwrap();

        let first = slots.write(None, &3);
        let erased = slots.write(None, &9);
        assert!(slots.synced().now_or_never().is_none());
        slots.sync_now().await;

        let read_only = Arc::new(File::open(&path).unwrap());
        let writable = slots.file.replace(Arc::clone(&read_only));
        let appended = slots.write(None, &4);
        slots.sync(&read_only).await.unwrap_err();
        slots.repeat_unsynced_writes(&read_only);
        slots.sync(&read_only).await.unwrap_err();
        assert!(slots.synced().now_or_never().is_none());

        slots.write(Some(first), &5);
        slots.erase(erased);
        slots.file = writable;
        slots.sync_now().await;
        drop(slots);

        let mut records = Vec::new();
        let slots = SlotFile::open(&path, |index, record| {
            records.push((index, codec::decode::<u8>(record).ok()?));
            Some(())
        });
        assert_eq!(records, [(first, 5), (appended, 4)]);
        assert_eq!(slots.unwrap().write(None, &6), erased);
    }
}
