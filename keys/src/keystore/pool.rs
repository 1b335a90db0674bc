//! Decrypts keystores on blocking threads, within limits of concurrency and memory.
//!
//! scrypt takes 256 MiB and most of a second per key: a hundred at once would get the process
//! killed, and two on the runtime's threads would stall Raft's heartbeats. Callers bound how many
//! wait.

use super::error::KeystoreError;
use super::memory_limit::{InsufficientMemory, MemoryLimit, SPARE_BYTES};
use super::{Keystore, Password, Payload};
use crate::bls::SecretKey;
use crate::memory::scrubbed;
use crate::secret_file::SecretVariant;
use std::fmt;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::thread::available_parallelism;
use std::time::Duration;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore, watch};

/// Bytes of memory for decryption unless configured: four keystores with EIP-2335's scrypt
/// parameters.
const MEMORY_BYTES_DEFAULT: u64 = 1 << 30;
/// Memory is counted in MiB; semaphores count in 32 bits.
const MEMORY_UNIT_BYTES: u64 = 1 << 20;
/// The allocator returns freed memory to the system after a tenth of a second at the earliest.
const RELEASE_PAUSE: Duration = Duration::from_millis(150);
/// How many such pauses to wait before refusing a keystore.
const RELEASE_PAUSES_MAX: u32 = 8;

/// Runs a bounded number of decryptions at once; clones share the bound.
#[derive(Clone)]
pub struct DecryptPool {
    threads: Arc<Semaphore>,
    threads_max: usize,
    memory: Arc<Semaphore>,
    memory_units_max: u32,
    /// Reads the memory limit of the process.
    memory_limit: Arc<dyn Fn() -> Option<MemoryLimit> + Send + Sync>,
    /// Bytes that the running decryptions take.
    running: watch::Sender<u64>,
    /// The number of pauses for freed memory since the last decryption started. The lock also
    /// ensures that only one caller at a time checks the memory limit.
    pauses: Arc<Mutex<u32>>,
}

/// Counts a decryption as running until it is dropped.
struct MemoryReservation {
    total_bytes: watch::Sender<u64>,
    bytes: u64,
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        self.total_bytes
            .send_modify(|total_bytes| *total_bytes -= self.bytes);
    }
}

impl DecryptPool {
    /// A pool of at most `threads` decryptions that together take at most `memory_bytes_max`, and
    /// no more than the memory limit of the process leaves.
    ///
    /// A bound below 1 MiB counts as 1 MiB. A keystore that needs more than the bound is refused.
    #[must_use]
    pub fn new(threads: NonZeroUsize, memory_bytes_max: u64) -> Self {
        let threads = threads.get().min(Semaphore::MAX_PERMITS);
        let units = u32::try_from(memory_bytes_max / MEMORY_UNIT_BYTES)
            .unwrap_or(u32::MAX)
            .max(1);
        Self {
            threads: Arc::new(Semaphore::new(threads)),
            threads_max: threads,
            memory: Arc::new(Semaphore::new(units as usize)),
            memory_units_max: units,
            memory_limit: Arc::new(MemoryLimit::now),
            running: watch::Sender::new(0),
            pauses: Arc::default(),
        }
    }

    /// The maximum number of concurrent decryptions.
    #[must_use]
    pub const fn threads(&self) -> usize {
        self.threads_max
    }

    /// Decrypts a keystore as soon as a thread and memory are free, in the order of the calls. Also
    /// returns which variant of the password opened it.
    ///
    /// Cancelling a call that still waits has no side effects. Cancelling it later does not stop
    /// the work, which keeps its share of the bound until it is done.
    pub async fn decrypt(
        &self,
        keystore: Keystore,
        password: Password,
    ) -> Result<(SecretKey, SecretVariant), KeystoreError> {
        self.run(keystore, move |keystore| {
            keystore.decrypt_with_variant(&password)
        })
        .await
    }

    /// Decrypts a keystore with any payload.
    pub(crate) async fn decrypt_payload(
        &self,
        keystore: Keystore,
        password: Password,
    ) -> Result<(Payload, SecretVariant), KeystoreError> {
        self.run(keystore, move |keystore| {
            keystore.decrypt_payload(&password)
        })
        .await
    }

    async fn run<T: Send + 'static>(
        &self,
        keystore: Keystore,
        work: impl FnOnce(&Keystore) -> Result<T, KeystoreError> + Send + 'static,
    ) -> Result<T, KeystoreError> {
        let permits = self.acquire_permits(keystore.memory_bytes()).await?;
        let reservation = self
            .reserve_memory(keystore.memory_bytes())
            .await
            .map_err(KeystoreError::InsufficientMemory)?;

        let task = tokio::task::spawn_blocking(move || {
            let result = scrubbed(|| work(&keystore));
            if reservation.bytes > 0 {
                tokio::spawn(release_freed_memory());
            }
            drop((reservation, permits));
            result
        });

        // Joining fails only if the task panicked or the runtime is shutting down.
        task.await.map_err(stopped_error)?
    }

    /// Acquires the thread first, so that no memory is reserved while waiting for one.
    async fn acquire_permits(
        &self,
        bytes: u64,
    ) -> Result<[OwnedSemaphorePermit; 2], KeystoreError> {
        let units = bytes.div_ceil(MEMORY_UNIT_BYTES);
        let units = u32::try_from(units)
            .ok()
            .filter(|units| *units <= self.memory_units_max);
        let units = units.ok_or_else(|| {
            KeystoreError::Other(format!(
                "decrypting takes {} MiB of memory, more than the {} MiB allowed for all decryption at once",
                bytes >> 20,
                self.memory_units_max
            ))
        })?;

        let thread = Arc::clone(&self.threads)
            .acquire_owned()
            .await
            .map_err(stopped_error)?;
        let memory = Arc::clone(&self.memory)
            .acquire_many_owned(units)
            .await
            .map_err(stopped_error)?;
        Ok([thread, memory])
    }

    /// Waits until a decryption fits into the memory limit; refuses one that does not fit alone.
    async fn reserve_memory(&self, bytes: u64) -> Result<MemoryReservation, InsufficientMemory> {
        if bytes > 0 {
            let mut pauses = self.pauses.lock().await;
            let mut running_changes = self.running.subscribe();
            loop {
                // Running decryptions may not have touched their memory yet, so they count in full
                // on top of current use.
                let running = *running_changes.borrow_and_update();
                let fits = match (self.memory_limit)() {
                    Some(memory_limit) => memory_limit.check_fits(bytes, running + SPARE_BYTES),
                    None => Ok(()),
                };

                match fits {
                    Ok(()) => break,
                    Err(_) if running > 0 => drop(running_changes.changed().await),
                    Err(error) if *pauses >= RELEASE_PAUSES_MAX => return Err(error),
                    Err(_) => {
                        *pauses += 1;
                        release_freed_memory().await;
                    }
                }
            }

            *pauses = 0;
            self.running
                .send_modify(|total_bytes| *total_bytes += bytes);
        }

        Ok(MemoryReservation {
            total_bytes: self.running.clone(),
            bytes,
        })
    }
}

fn stopped_error<E>(_: E) -> KeystoreError {
    KeystoreError::other("decryption was interrupted before it finished")
}

/// Prompts the allocator to return the last decryption's memory to the system; until then, that
/// memory counts against the limit. The allocator does so when it next frees a large block, so this
/// allocates and frees one. The block is never touched and takes no memory.
async fn release_freed_memory() {
    tokio::time::sleep(RELEASE_PAUSE).await;
    drop(std::hint::black_box(Vec::<u8>::with_capacity(64 << 20)));
}

impl Default for DecryptPool {
    /// One thread for each core, and 1 GiB.
    fn default() -> Self {
        Self::new(
            available_parallelism().unwrap_or(NonZeroUsize::MIN),
            MEMORY_BYTES_DEFAULT,
        )
    }
}

impl fmt::Debug for DecryptPool {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "DecryptPool({} threads, {} MiB)",
            self.threads_max, self.memory_units_max
        )
    }
}

#[cfg(test)]
mod tests;
