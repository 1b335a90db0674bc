//! Room for callers that were let in: when all seats are taken, who holds most of them gives one back that it does not use.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio_util::sync::CancellationToken;

use super::lobby::source_of;
use super::supervision::Activity;
use crate::peer::Peer;

/// Where it calls from, and the name in its certificate.
type Owner = (IpAddr, String);

/// The open connections of a door.
pub(super) struct Room {
    seats_max: usize,
    taken: Mutex<Taken>,
}

#[derive(Default)]
struct Taken {
    next_id: u64,
    seats: BTreeMap<u64, (Owner, Arc<Activity>, CancellationToken)>,
}

/// One open connection; its seat is free when this is dropped.
pub(super) struct Seat {
    room: Arc<Room>,
    id: u64,
    pub(super) activity: Arc<Activity>,
    wanted: CancellationToken,
}

impl Room {
    pub(super) fn new(seats_max: usize) -> Arc<Self> {
        Arc::new(Self { seats_max, taken: Mutex::default() })
    }

    /// `None`: nobody has a seat too many.
    pub(super) fn enter(self: &Arc<Self>, peer: &Peer) -> Option<Seat> {
        let owner = (source_of(peer.addr.ip()), peer.name());
        let mut taken = self.taken();
        if taken.seats.len() >= self.seats_max {
            let (_, _, wanted) = taken.to_spare(&owner).and_then(|id| taken.seats.remove(&id))?;
            wanted.cancel();
        }
        taken.next_id += 1;
        let id = taken.next_id;
        let activity = Arc::<Activity>::default();
        let wanted = CancellationToken::new();
        taken.seats.insert(id, (owner, activity.clone(), wanted.clone()));
        Some(Seat { room: self.clone(), id, activity, wanted })
    }

    fn taken(&self) -> MutexGuard<'_, Taken> {
        self.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Taken {
    /// The longest idle connection of whoever holds most, be it the newcomer. Nobody makes room for one who would hold as
    /// many afterwards.
    fn to_spare(&self, newcomer: &Owner) -> Option<u64> {
        let mut held = HashMap::new();
        for (owner, ..) in self.seats.values() {
            *held.entry(owner).or_insert(0_usize) += 1;
        }
        let own = held.get(newcomer).copied().unwrap_or(0);
        let idle = self.seats.iter().filter(|(_, (_, activity, _))| activity.is_idle());
        let to_spare = idle.filter(|(_, (owner, ..))| owner == newcomer || held[owner] > own + 1);
        to_spare
            .max_by_key(|(id, (owner, activity, _))| (held[owner], activity.quiet(), u64::MAX - **id))
            .map(|(id, _)| *id)
    }
}

impl Seat {
    /// Once another caller got this seat.
    pub(super) async fn wanted(&self) {
        self.wanted.cancelled().await;
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.room.taken().seats.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;

    fn peer(last: u8) -> Peer {
        Peer { addr: ([127, 0, 0, last], 1).into(), certificate: None }
    }

    #[test]
    fn who_holds_most_makes_room_with_what_it_does_not_use() {
        let room = Room::new(5);
        let greedy: Vec<Seat> = (0..4).map(|_| room.enter(&peer(1)).unwrap()).collect();
        let modest = room.enter(&peer(2)).unwrap();
        greedy[0].activity.request_began();
        greedy[2].activity.is_quiet_for(std::time::Duration::from_secs(9));
        let newcomer = room.enter(&peer(3)).unwrap();
        assert!(greedy[2].wanted.is_cancelled(), "the longest idle");
        let again = room.enter(&peer(1)).unwrap();
        assert!(greedy[1].wanted.is_cancelled(), "also for itself, the oldest first");
        let second = room.enter(&peer(3)).unwrap();
        assert!(greedy[3].wanted.is_cancelled());
        let _moved = room.enter(&peer(2)).unwrap();
        assert!(modest.wanted.is_cancelled(), "2, 2 and 1: only its own");
        assert!(![&greedy[0], &newcomer, &again, &second].iter().any(|seat| seat.wanted.is_cancelled()));
        drop((greedy, again, second));
        let _fourth = room.enter(&peer(4)).unwrap();
        let _fifth = room.enter(&peer(5)).unwrap();
        let _first = room.enter(&peer(1)).unwrap();
        assert!(room.enter(&peer(6)).is_none(), "nobody has one to spare");
    }
}
