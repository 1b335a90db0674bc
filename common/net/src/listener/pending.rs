//! Slots for connections that have not finished their handshake, shared so that no source can lock
//! the others out.
//!
//! A newcomer is never refused in favour of a silent caller: an honest client sends its first byte
//! at once and finishes its handshake within milliseconds, so the oldest connection is evicted. One
//! source holds at most a quarter of the slots; beyond that it evicts only its own connections.

use parking_lot::{Mutex, MutexGuard};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// One source may hold at most `1 / SOURCE_SHARE` of the slots, so that it cannot fill the pool,
/// while a whole site behind one address still gets many.
const SOURCE_SHARE: usize = 4;

/// A bounded set of pending connections.
pub(super) struct PendingPool {
    capacity: usize,
    /// The most slots that one source may hold.
    share: usize,
    /// A connection younger than this is not evicted.
    grace: Duration,
    entries: Mutex<Entries>,
    slot_freed: Notify,
}

/// The pending connections, in order of arrival. A linear scan is fine: a thousand entries take
/// about a microsecond, and an accept takes ten.
#[derive(Default)]
struct Entries {
    next_id: u64,
    all: Vec<Entry>,
}

struct Entry {
    id: u64,
    source: IpAddr,
    since: Instant,
    is_active: bool,
    evicted: CancellationToken,
}

/// A slot in a pool, given back when dropped.
pub(super) struct PendingSlot {
    pool: Arc<PendingPool>,
    id: u64,
    evicted: CancellationToken,
}

impl PendingPool {
    /// A `capacity` of zero counts as one. No connection is evicted within `grace` of entering.
    pub(super) fn new(capacity: usize, grace: Duration) -> Arc<Self> {
        Self::with_share(capacity, capacity / SOURCE_SHARE, grace)
    }

    /// A pool in which one source may hold `share` of the slots.
    pub(super) fn with_share(capacity: usize, share: usize, grace: Duration) -> Arc<Self> {
        Arc::new(Self {
            capacity: capacity.max(1),
            share: share.max(1),
            grace,
            entries: Mutex::default(),
            slot_freed: Notify::new(),
        })
    }

    /// Takes a free slot, or evicts a connection. Waits only while that connection is within its
    /// grace period.
    pub(super) async fn acquire_slot(self: &Arc<Self>, addr: IpAddr) -> PendingSlot {
        loop {
            // Subscribe before the check, so that a slot freed in between is not missed.
            let slot_freed = self.slot_freed.notified();
            match self.try_acquire_slot(addr, Instant::now()) {
                Ok(slot) => return slot,
                Err(retry_at) => tokio::select! {
                    () = slot_freed => {}
                    () = tokio::time::sleep_until(retry_at) => {}
                },
            }
        }
    }

    /// Fails with the time at which an eviction becomes possible.
    pub(super) fn try_acquire_slot(
        self: &Arc<Self>,
        addr: IpAddr,
        now: Instant,
    ) -> Result<PendingSlot, Instant> {
        let source = source_of(addr);
        let mut entries = self.entries();

        if let Some(victim) = entries.victim_for(source, self.capacity, self.share) {
            let evictable_at = entries.all[victim].since + self.grace;
            if evictable_at > now {
                return Err(evictable_at);
            }
            entries.all.remove(victim).evicted.cancel();
        }

        entries.next_id += 1;
        let id = entries.next_id;
        let evicted = CancellationToken::new();
        entries.all.push(Entry {
            id,
            source,
            since: now,
            is_active: false,
            evicted: evicted.clone(),
        });

        Ok(PendingSlot {
            pool: self.clone(),
            id,
            evicted,
        })
    }

    fn entries(&self) -> MutexGuard<'_, Entries> {
        self.entries.lock()
    }

    #[cfg(test)]
    fn len(&self) -> usize {
        self.entries().all.len()
    }
}

impl Entries {
    /// The connection to evict, if one must go. The victim belongs to `source` if that source has
    /// reached its share, otherwise to the source with the most slots. Silent connections go first,
    /// and among those the oldest.
    fn victim_for(&self, source: IpAddr, capacity: usize, share: usize) -> Option<usize> {
        let victim_source = if self.held_by(source) >= share {
            source
        } else if self.all.len() >= capacity {
            self.largest_source()?
        } else {
            return None;
        };

        let candidates = self
            .all
            .iter()
            .enumerate()
            .filter(|(_, entry)| entry.source == victim_source);
        candidates
            .min_by_key(|(_, entry)| (entry.is_active, entry.id))
            .map(|(index, _)| index)
    }

    fn held_by(&self, source: IpAddr) -> usize {
        self.all
            .iter()
            .filter(|entry| entry.source == source)
            .count()
    }

    /// The source with most slots; among equals the one that came first.
    fn largest_source(&self) -> Option<IpAddr> {
        let mut counts = std::collections::HashMap::new();
        for entry in &self.all {
            let (count, _first_id) = counts
                .entry(entry.source)
                .or_insert((0_usize, std::cmp::Reverse(entry.id)));
            *count += 1;
        }

        counts
            .into_iter()
            .max_by_key(|(_, rank)| *rank)
            .map(|(source, _)| source)
    }
}

impl PendingSlot {
    /// Returns once another caller has taken this slot.
    pub(super) async fn evicted(&self) {
        self.evicted.cancelled().await;
    }

    /// Records that the caller sent a byte, so that silent connections are evicted before this one.
    pub(super) fn mark_active(&self) {
        let mut entries = self.pool.entries();
        if let Some(entry) = entries.all.iter_mut().find(|entry| entry.id == self.id) {
            entry.is_active = true;
        }
    }
}

impl Drop for PendingSlot {
    fn drop(&mut self) {
        self.pool.entries().all.retain(|entry| entry.id != self.id);
        self.pool.slot_freed.notify_waiters();
    }
}

/// The source under which an address is counted. IPv6 addresses are grouped by /64, because whoever
/// owns one address owns at least the whole /64 (RFC 6177).
pub(super) fn source_of(addr: IpAddr) -> IpAddr {
    match addr.to_canonical() {
        IpAddr::V4(addr) => IpAddr::V4(addr),
        IpAddr::V6(addr) => IpAddr::V6(Ipv6Addr::from_bits(addr.to_bits() & (u128::MAX << 64))),
    }
}

#[cfg(test)]
mod tests;
