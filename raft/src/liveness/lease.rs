//! The serving lease: how long a node may release signatures without hearing of a quorum.
//!
//! The lease never decides whether a slashable message may be signed. But a node releases no
//! signature of any type without a live lease, so that a node which missed a key deletion stops
//! signing with that key (S6).

use crate::clock::Instant;
use parking_lot::Mutex;
use std::time::Duration;

/// The lease of one node.
#[derive(Debug)]
pub struct Lease {
    length: Duration,
    began: Instant,
    state: Mutex<Renewal>,
}

#[derive(Debug, Default)]
struct Renewal {
    /// The last instant at which a quorum was known to support the leader, which may be this node.
    renewed: Option<Instant>,
    /// The leader of the last renewal.
    leader: Option<u64>,
}

impl Lease {
    /// A lease that was never renewed, and so is not alive.
    pub fn new(length: Duration) -> Self {
        Self {
            length,
            began: Instant::now(),
            state: Mutex::default(),
        }
    }

    pub const fn length(&self) -> Duration {
        self.length
    }

    /// Renews from `since`: the time the ping was sent, or of the leader's own quorum
    /// acknowledgement.
    pub fn renew(&self, leader: u64, since: Instant) {
        let mut state = self.state.lock();
        if state.renewed.is_none_or(|renewed| renewed < since) {
            *state = Renewal {
                renewed: Some(since),
                leader: Some(leader),
            };
        }
    }

    /// Whether the lease is alive now.
    pub fn is_alive(&self) -> bool {
        let state = self.state.lock();
        state
            .renewed
            .is_some_and(|renewed| renewed.age() < self.length)
    }

    /// Whether the last renewal counts from `since` or later.
    pub fn is_renewed_since(&self, since: Instant) -> bool {
        self.state.lock().renewed >= Some(since)
    }

    /// Time since the last renewal.
    pub fn since_renewal(&self) -> Duration {
        let state = self.state.lock();
        state.renewed.unwrap_or(self.began).elapsed()
    }

    /// Whether `leader` answered recently enough to redirect a client to it.
    pub fn is_fresh_under(&self, leader: u64) -> bool {
        self.overdue(leader) == Some(Duration::ZERO)
    }

    /// How far the age of the last renewal exceeds half the lease length; `None` if there was no
    /// renewal, or the last one was not under `leader`.
    pub fn overdue(&self, leader: u64) -> Option<Duration> {
        let state = self.state.lock();
        let renewed = state.renewed.filter(|_| state.leader == Some(leader))?;
        Some(renewed.age().saturating_sub(self.length / 2))
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::peer::wire::Pong;

    #[test]
    fn a_late_answer_never_shortens_or_revives_a_lease() {
        let lease = Lease::new(Duration::from_secs(60));
        assert!(!lease.is_alive());

        lease.renew(1, Instant::now().before(Duration::from_secs(61)));
        assert!(!lease.is_alive(), "counted from when the ping was sent");

        lease.renew(2, Instant::now());
        lease.renew(1, Instant::now().before(Duration::from_secs(59)));
        assert!(
            lease.is_alive() && lease.is_fresh_under(2),
            "an older answer changes nothing"
        );
        assert!(!lease.is_fresh_under(1));
    }

    #[test]
    fn a_follower_outlasts_the_last_quorum_of_its_leader_by_one_and_a_half_leases_at_most() {
        for (age, is_alive) in [(0, true), (40, true), (80, true), (91, false)] {
            let leader = Lease::new(Duration::from_secs(60));
            leader.renew(1, Instant::now().rolled_back(Duration::from_secs(age)));

            let pong = Pong::new(7, None, leader.overdue(1));
            assert_eq!(pong.leads, age < 30, "earlier versions read nothing else");

            let follower = Lease::new(Duration::from_secs(60));
            follower.renew(1, pong.renews_from(Instant::now()).unwrap());
            assert_eq!(follower.is_alive(), is_alive, "{age} s");
            assert!(
                Pong::new(7, None, leader.overdue(2))
                    .renews_from(Instant::now())
                    .is_none()
            );
        }
    }

    #[test]
    fn a_machine_that_was_put_back_has_no_lease() {
        let lease = Lease::new(Duration::from_secs(60));
        lease.renew(1, Instant::now().rolled_back(Duration::from_secs(61)));
        assert!(!lease.is_alive() && !lease.is_fresh_under(1));
    }
}
