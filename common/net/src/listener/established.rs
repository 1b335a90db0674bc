//! Slots for established connections. When all are taken, the client with the most connections
//! gives up an idle one.

use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use super::pending::source_of;
use super::timeouts::Activity;
use crate::peer::Peer;

/// The source address and the name in the certificate.
type Owner = (IpAddr, String);

/// The open connections of a listener.
pub(super) struct ConnectionPool {
    capacity: usize,
    table: Mutex<Slots>,
}

#[derive(Default)]
struct Slots {
    next_id: u64,
    slots: BTreeMap<u64, (Owner, Arc<Activity>, CancellationToken)>,
    /// How many slots each owner has; never zero.
    counts: HashMap<Owner, usize>,
}

/// One open connection; its slot is free when this is dropped.
pub(super) struct ConnectionSlot {
    pool: Arc<ConnectionPool>,
    id: u64,
    pub(super) activity: Arc<Activity>,
    evicted: CancellationToken,
}

impl ConnectionPool {
    pub(super) fn new(capacity: usize) -> Arc<Self> {
        Arc::new(Self {
            capacity,
            table: Mutex::default(),
        })
    }

    /// Takes a slot for a new connection, evicting another if necessary. Returns `None` if the pool
    /// is full and no connection may be evicted.
    pub(super) fn acquire_slot(self: &Arc<Self>, peer: &Peer) -> Option<ConnectionSlot> {
        let owner = (source_of(peer.addr.ip()), peer.name());
        let mut table = self.table();

        if table.slots.len() >= self.capacity {
            let victim_id = table.victim_for(&owner)?;
            table.remove(victim_id)?.cancel();
        }

        *table.counts.entry(owner.clone()).or_default() += 1;
        table.next_id += 1;
        let id = table.next_id;
        let activity = Arc::<Activity>::default();
        let evicted = CancellationToken::new();
        table
            .slots
            .insert(id, (owner, activity.clone(), evicted.clone()));

        Some(ConnectionSlot {
            pool: self.clone(),
            id,
            activity,
            evicted,
        })
    }

    fn table(&self) -> MutexGuard<'_, Slots> {
        self.table.lock()
    }
}

impl Slots {
    /// Frees a slot, and returns the token that evicts its connection.
    fn remove(&mut self, id: u64) -> Option<CancellationToken> {
        let (owner, _, evicted) = self.slots.remove(&id)?;
        match self.counts.get_mut(&owner) {
            Some(count) if *count > 1 => *count -= 1,
            Some(_) | None => drop(self.counts.remove(&owner)),
        }
        Some(evicted)
    }

    /// Chooses the connection to evict: the longest-idle connection of the client with the most
    /// connections, which may be the newcomer itself.
    ///
    /// Another client loses a connection only if it still holds at least as many as the newcomer
    /// afterwards. A client that holds more than half of all slots can also lose a busy connection;
    /// otherwise its slow requests would keep everybody else out.
    fn victim_for(&self, newcomer: &Owner) -> Option<u64> {
        let counts = &self.counts;
        let newcomer_count = counts.get(newcomer).copied().unwrap_or(0);

        // A sidecar has one client with thousands of connections. Comparing them all for each new one
        // would keep a block waiting to be accepted for seconds, so the oldest idle one goes.
        if newcomer_count == self.slots.len() {
            let oldest = self
                .slots
                .iter()
                .find(|(_, (_, activity, _))| activity.is_idle());
            return oldest.map(|(id, _)| *id);
        }

        let is_hoarding = |owner: &Owner| owner != newcomer && counts[owner] * 2 > self.slots.len();
        let evictable = self
            .slots
            .iter()
            .filter(|(_, (owner, activity, _))| activity.is_idle() || is_hoarding(owner));
        let candidates = evictable
            .filter(|(_, (owner, ..))| owner == newcomer || counts[owner] > newcomer_count + 1);
        candidates
            .max_by_key(|(id, (owner, activity, _))| {
                (
                    counts[owner],
                    activity.is_idle(),
                    activity.idle_time(),
                    // On a tie, evict the oldest connection, which has the lowest id.
                    u64::MAX - **id,
                )
            })
            .map(|(id, _)| *id)
    }
}

impl ConnectionSlot {
    /// Returns once another caller has taken this slot.
    pub(super) async fn evicted(&self) {
        self.evicted.cancelled().await;
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.pool.table().remove(self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(last: u8) -> Peer {
        Peer {
            addr: ([127, 0, 0, last], 1).into(),
            certificate: None,
        }
    }

    #[test]
    fn slow_requests_on_every_connection_keep_no_other_client_out() {
        let pool = ConnectionPool::new(4);
        let busy: Vec<ConnectionSlot> = (0..4)
            .map(|_| pool.acquire_slot(&peer(1)).unwrap())
            .collect();
        for slot in &busy {
            slot.activity.request_began();
        }

        assert!(pool.acquire_slot(&peer(1)).is_none());
        assert!(pool.acquire_slot(&peer(2)).is_some());
    }

    #[test]
    fn who_holds_most_makes_room_with_what_it_does_not_use() {
        let pool = ConnectionPool::new(5);
        let greedy: Vec<ConnectionSlot> = (0..4)
            .map(|_| pool.acquire_slot(&peer(1)).unwrap())
            .collect();
        let modest = pool.acquire_slot(&peer(2)).unwrap();

        greedy[0].activity.request_began();
        greedy[2]
            .activity
            .set_idle_time(std::time::Duration::from_secs(9));
        let newcomer = pool.acquire_slot(&peer(3)).unwrap();
        assert!(greedy[2].evicted.is_cancelled(), "the longest idle");

        let again = pool.acquire_slot(&peer(1)).unwrap();
        assert!(
            greedy[1].evicted.is_cancelled(),
            "also for itself, the oldest first"
        );

        let second = pool.acquire_slot(&peer(3)).unwrap();
        assert!(greedy[3].evicted.is_cancelled());

        let _moved = pool.acquire_slot(&peer(2)).unwrap();
        assert!(modest.evicted.is_cancelled(), "2, 2 and 1: only its own");
        assert!(
            ![&greedy[0], &newcomer, &again, &second]
                .iter()
                .any(|slot| slot.evicted.is_cancelled())
        );

        drop((greedy, again, second));
        let _fourth = pool.acquire_slot(&peer(4)).unwrap();
        let _fifth = pool.acquire_slot(&peer(5)).unwrap();
        let _first = pool.acquire_slot(&peer(1)).unwrap();
        assert!(
            pool.acquire_slot(&peer(6)).is_none(),
            "nobody has one to spare"
        );
    }

    #[test]
    fn an_only_client_gives_up_its_oldest_idle_connection() {
        let pool = ConnectionPool::new(3);
        let slots = [(); 3].map(|()| pool.acquire_slot(&peer(1)).unwrap());
        slots[0].activity.request_began();

        assert!(pool.acquire_slot(&peer(1)).is_some());
        assert_eq!(
            slots.map(|slot| slot.evicted.is_cancelled()),
            [false, true, false]
        );
    }
}
