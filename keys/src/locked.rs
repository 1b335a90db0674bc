//! Memory for 32-byte secrets: page-aligned, locked into RAM where the system allows, and zeroed
//! when freed.
//!
//! The words are atomics, so reading needs no lock and wiping cannot be optimised away. Chunks are
//! never released.

use parking_lot::Mutex;
use region::LockGuard;
use rustix::process::{Resource, getrlimit};
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering, compiler_fence};
use std::sync::{Arc, Once};
use zeroize::Zeroizing;

/// Slots per chunk: 64 KiB. That is the largest page size in use, so a chunk never shares a page
/// (locks are per page and do not nest).
const SLOTS_PER_CHUNK: usize = 2048;
const WORDS_PER_SLOT: usize = 4;

/// The bytes of memory that a process locks. Each validator key takes 32 bytes. Each of the
/// `other_secrets` (data keys and secrets of the local sealer) takes a whole page.
#[must_use]
pub fn locked_bytes(keys: usize, other_secrets: usize) -> u64 {
    ((keys.div_ceil(slots_per_page()) + other_secrets) * region::page::size()) as u64
}

fn slots_per_page() -> usize {
    region::page::size() / size_of::<Words>()
}

type Words = [AtomicU64; WORDS_PER_SLOT];
type Locker = fn(*const Words, usize) -> region::Result<LockGuard>;

/// Allocates slots in locked memory.
pub(crate) struct Arena {
    chunks: Mutex<Vec<Arc<Chunk>>>,
    has_unlocked_pages: AtomicBool,
    locker: Locker,
}

/// One secret of 32 bytes, erased when dropped.
pub(crate) struct Slot {
    chunk: Arc<Chunk>,
    index: usize,
}

struct Chunk {
    /// Declared before `memory`, so that the memory is unlocked before it is freed.
    pages: Mutex<Pages>,
    memory: Box<Chunk64K>,
}

/// The part of a chunk that is in use. It is locked page by page, because some containers allow
/// only 64 KiB of locked memory in total.
#[derive(Default)]
struct Pages {
    /// One for each page; `None` where locking was refused.
    locks: Vec<Option<LockGuard>>,
    free: Vec<usize>,
}

#[repr(C, align(65536))]
struct Chunk64K([Words; SLOTS_PER_CHUNK]);

impl Arena {
    pub(crate) fn new() -> Self {
        Self::with_locker(region::lock)
    }

    /// Locks the first page immediately, so that a node that may not lock memory warns at startup.
    fn with_locker(locker: Locker) -> Self {
        let arena = Self {
            chunks: Mutex::new(Vec::new()),
            has_unlocked_pages: AtomicBool::new(false),
            locker,
        };
        drop(arena.allocate_slot());
        arena
    }

    /// Whether all memory so far could be locked.
    pub(crate) fn is_locked(&self) -> bool {
        !self.has_unlocked_pages.load(Ordering::Relaxed)
    }

    /// Copies a secret into a slot. The caller erases its own copy.
    pub(crate) fn store(&self, secret: &[u8; 32]) -> Slot {
        let slot = self.allocate_slot();
        for (word, bytes) in slot.words().iter().zip(secret.as_chunks::<8>().0) {
            word.store(u64::from_ne_bytes(*bytes), Ordering::Relaxed);
        }
        slot
    }

    fn allocate_slot(&self) -> Slot {
        let mut chunks = self.chunks.lock();
        loop {
            // The newest chunk is the likeliest to have room, and there are few: 49 for 100,000
            // keys.
            if let Some(slot) = chunks
                .iter()
                .rev()
                .find_map(|chunk| self.allocate_in(chunk))
            {
                return slot;
            }

            let memory = Box::new(Chunk64K(
                [const { [const { AtomicU64::new(0) }; WORDS_PER_SLOT] }; SLOTS_PER_CHUNK],
            ));
            chunks.push(Arc::new(Chunk {
                pages: Mutex::default(),
                memory,
            }));
        }
    }

    /// `None` if the chunk is full.
    fn allocate_in(&self, chunk: &Arc<Chunk>) -> Option<Slot> {
        let mut pages = chunk.pages.lock();
        if pages.free.is_empty() {
            let first = pages.locks.len() * slots_per_page();
            let page = chunk
                .memory
                .0
                .chunks(slots_per_page())
                .nth(pages.locks.len())?;
            let lock = (self.locker)(page.as_ptr(), size_of_val(page)).inspect_err(|error| {
                self.has_unlocked_pages.store(true, Ordering::Relaxed);
                warn_once(error);
            });

            pages.locks.push(lock.ok());
            pages.free.extend((first..first + page.len()).rev());
        }

        Some(Slot {
            chunk: Arc::clone(chunk),
            index: pages.free.pop()?,
        })
    }
}

impl Slot {
    /// A copy of the secret on the stack, erased when dropped.
    pub(crate) fn read(&self) -> Zeroizing<[u8; 32]> {
        let mut secret = Zeroizing::new([0_u8; 32]);
        for (word, bytes) in self.words().iter().zip(secret.as_chunks_mut::<8>().0) {
            *bytes = word.load(Ordering::Relaxed).to_ne_bytes();
        }
        secret
    }

    fn words(&self) -> &Words {
        &self.chunk.memory.0[self.index]
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        for word in self.words() {
            word.store(0, Ordering::Relaxed);
        }
        compiler_fence(Ordering::SeqCst);

        self.chunk.pages.lock().free.push(self.index);
    }
}

impl fmt::Debug for Slot {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Slot(hidden)")
    }
}

/// Warns that memory cannot be locked. The cause is a process-wide limit, so one warning is enough.
fn warn_once(error: &region::Error) {
    static WARNED: Once = Once::new();
    // The master key is read before logging is set up. Do not use up the single warning then; it is
    // logged later, when the keyring locks its memory.
    if !tracing::enabled!(tracing::Level::WARN) {
        return;
    }

    WARNED.call_once(|| {
        let limit = getrlimit(Resource::Memlock).current;
        let limit = limit.map_or_else(
            || "unlimited".to_owned(),
            |bytes| format!("{} KiB", bytes >> 10),
        );
        tracing::warn!(
            %error,
            "secret keys cannot be locked into memory (the memlock limit is {limit}) and might \
             be written to swap; signing continues. Raise the limit (systemd: \
             LimitMEMLOCK=infinity; container: --ulimit memlock=-1; shell: ulimit -l unlimited), \
             grant CAP_IPC_LOCK, or turn swap off"
        );
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn slots_keep_their_secrets_apart_over_several_chunks() {
        let arena = Arena::new();
        let secret = |number: usize| -> [u8; 32] {
            std::array::from_fn(|index| (number >> (8 * (index % 4))).to_le_bytes()[0])
        };
        let slots: Vec<Slot> = (0..2 * SLOTS_PER_CHUNK + 1)
            .map(|number| arena.store(&secret(number)))
            .collect();

        for (number, slot) in slots.iter().enumerate() {
            assert_eq!(*slot.read(), secret(number), "slot {number}");
        }

        let addresses: HashSet<*const Words> = slots
            .iter()
            .map(|slot| std::ptr::from_ref(slot.words()))
            .collect();
        assert_eq!(addresses.len(), slots.len());
        assert_eq!(arena.chunks.lock().len(), 3);
    }

    #[test]
    #[ignore = "slow"]
    fn a_hundred_thousand_keys_lock_about_three_mebibytes() {
        static LOCKED: AtomicU64 = AtomicU64::new(0);
        let counting = || {
            Arena::with_locker(|_, bytes| {
                LOCKED.fetch_add(bytes as u64, Ordering::Relaxed);
                Err(region::Error::SystemCall(12))
            })
        };
        let keyring = counting();
        let _keys: Vec<Slot> = (0..100_000).map(|_| keyring.store(&[7; 32])).collect();
        let _data_key = counting().store(&[7; 32]);

        assert_eq!(LOCKED.load(Ordering::Relaxed), locked_bytes(100_000, 1));
        assert!((3_200_000..=3200 << 10).contains(&locked_bytes(100_000, 1)));
    }

    #[test]
    fn a_dropped_slot_is_zero_and_is_used_again() {
        let arena = Arena::new();
        let slot = arena.store(&[0xA5; 32]);
        let chunk = Arc::clone(&slot.chunk);
        let index = slot.index;
        let words = || {
            chunk.memory.0[index]
                .each_ref()
                .map(|word| word.load(Ordering::Relaxed))
        };
        assert_eq!(words(), [0xA5A5_A5A5_A5A5_A5A5; WORDS_PER_SLOT]);

        drop(slot);
        assert_eq!(words(), [0; WORDS_PER_SLOT]);
        assert_eq!(arena.store(&[1; 32]).index, index);
    }

    #[test]
    #[cfg(target_os = "linux")]
    #[allow(clippy::unwrap_used, reason = "tests")]
    fn memory_that_says_it_is_locked_is_locked() {
        let arena = Arena::new();
        let slot = arena.store(&[7; 32]);
        if !arena.is_locked() {
            return assert_eq!(
                *slot.read(),
                [7; 32],
                "the limit of this machine forbids locking"
            );
        }

        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let line = status
            .lines()
            .find_map(|line| line.strip_prefix("VmLck:"))
            .unwrap();
        let locked_kib: usize = line.trim().strip_suffix(" kB").unwrap().parse().unwrap();
        assert!(locked_kib >= region::page::size() / 1024, "{line}");
    }

    #[test]
    fn memory_that_cannot_be_locked_still_serves_and_says_so() {
        let arena = Arena::with_locker(|_, _| Err(region::Error::SystemCall(12)));
        assert!(!arena.is_locked(), "known before the first secret");

        let slot = arena.store(&[7; 32]);
        assert_eq!(*slot.read(), [7; 32]);
    }
}
