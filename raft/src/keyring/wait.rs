//! Waits until every node has applied a change of keys or policy, and checks each signature before
//! it leaves.
//!
//! After a strict wait, even an unreachable member releases no signature with a deleted key:
//!
//! A member signs only under a live serving lease, of length X. A ping sent after the deletion was
//! committed renews the lease only once the deletion is applied, and earlier renewals expire after
//! X.
//!
//! A leader that was deposed without noticing can still renew leases, but such a renewal counts
//! from at most X/2 after that leader last heard from a quorum. It therefore expires at most 1.5 X
//! after the successor's election, which precedes the barrier.
//!
//! Waiting 2 X after the barrier covers both cases and leaves X/2 for clock drift. X is the longest
//! lease of all nodes that have called this one.

use crate::clock;
use crate::consensus::Consensus;
use crate::keyring::{KeyringSync, WAIT_MAX};
use crate::liveness::Liveness;
use crate::peer::Peers;
use crate::peer::wire::{self, Settling};
use crate::proposals::authorization::{Admit, Denied, Release, awaited_resume};
use crate::proposals::barrier::Barriers;
use crate::types::Unavailable;
use consigner_base::error::one_line;
use consigner_rules::SignRequest;
use consigner_status::Member;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The members that have applied a change and updated their keyrings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settlement {
    /// The log index that was waited for.
    pub index: Option<u64>,
    /// Ids of the members that have applied it and updated their keyrings.
    pub settled: Vec<u64>,
    /// Members, by node id, that gave no answer. After a strict settlement their leases have run
    /// out.
    pub unreached: Vec<u64>,
}

/// Time allowed for a member's answer beyond its own wait; after that it counts as unreached.
const ANSWER_MARGIN: Duration = Duration::from_secs(1);

/// Pause between attempts to reach one member.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// How many lease lengths a strict wait allows for an unreachable member's lease to expire. The
/// module documentation explains why this is enough.
pub const LEASES_WAITED: u32 = 2;

/// How long an unresponsive member is retried, on the clock that leases use.
#[derive(Clone, Copy)]
struct Grace {
    since: clock::Instant,
    length: Duration,
}

impl Grace {
    fn is_over(self) -> bool {
        self.since.elapsed() >= self.length
    }
}

/// Waits for the keyrings of all members.
pub struct Settler {
    pub consensus: Consensus,
    pub peers: Arc<Peers>,
    pub liveness: Arc<Liveness>,
    pub keyring: Arc<KeyringSync>,
    pub barriers: Barriers,
}

impl Settler {
    /// See [`crate::Cluster::settle`].
    pub async fn settle(&self, timeout: Duration) -> Result<Settlement, Unavailable> {
        // One lost connection is no reason to leave a member out.
        self.wait_for_members(timeout, self.liveness.lease.length() / 2)
            .await
    }

    /// See [`crate::Cluster::settle_strictly`].
    pub async fn settle_strictly(&self, timeout: Duration) -> Result<Settlement, Unavailable> {
        let grace = self.peers.links.longest_lease() * LEASES_WAITED;
        let deadline = Instant::now() + timeout;
        let settlement = self.wait_for_members(timeout, grace).await?;

        // A node that has just left is not asked, but may still hold a lease.
        let since_departure = self.consensus.applied.since_a_node_left();
        if since_departure < grace {
            let expiry = Instant::now() + (grace - since_departure);
            if expiry > deadline {
                return Err(Unavailable::because(
                    "a node that has just left the cluster may still be signing until its lease \
                     expires",
                ));
            }
            tokio::time::sleep_until(expiry).await;
        }

        Ok(settlement)
    }

    async fn wait_for_members(
        &self,
        timeout: Duration,
        grace: Duration,
    ) -> Result<Settlement, Unavailable> {
        let deadline = Instant::now() + timeout;
        let index = self.barriers.barrier_index(deadline).await?;
        let grace = Grace {
            since: clock::Instant::now(),
            length: grace,
        };

        let members = self.consensus.applied_members();
        let waits = members
            .iter()
            .map(|(id, member)| self.wait_for_member(*id, member, index, deadline, grace));
        let answers = futures::future::join_all(waits).await;

        let mut settlement = Settlement {
            index,
            settled: Vec::new(),
            unreached: Vec::new(),
        };
        let mut reasons = Vec::new();
        for ((id, member), answer) in members.iter().zip(answers) {
            match answer {
                Ok(true) => settlement.settled.push(*id),
                Ok(false) => settlement.unreached.push(*id),
                Err(reason) => reasons.push(format!("node {id} ({}) {reason}", member.name)),
            }
        }

        if reasons.is_empty() {
            Ok(settlement)
        } else {
            Err(Unavailable::because(reasons.join("; ")))
        }
    }

    /// Returns `true` if the member settled, and `false` if it stayed unreachable until `grace`
    /// ended. Returns an error with the reason if `deadline` comes first.
    async fn wait_for_member(
        &self,
        id: u64,
        member: &Member,
        index: Option<u64>,
        deadline: Instant,
        grace: Grace,
    ) -> Result<bool, String> {
        loop {
            // Limit the member's wait to the remaining time, so that it still answers before the
            // deadline.
            let member_timeout = deadline
                .saturating_duration_since(Instant::now())
                .min(WAIT_MAX);
            let response = if id == self.consensus.node_id {
                Ok(self
                    .keyring
                    .wait_until_applied(&self.consensus, index, member_timeout)
                    .await)
            } else {
                let request = wire::Settle {
                    index,
                    turn_ms: clock::millis(member_timeout),
                };
                self.peers
                    .links
                    .call(
                        (id, member),
                        wire::SETTLE,
                        &request,
                        member_timeout + ANSWER_MARGIN,
                    )
                    .await
            };

            let reason = match response {
                Ok(Settling::Done) => return Ok(true),
                Ok(unsettled) => unsettled.to_string(),
                Err(error) if grace.is_over() => {
                    tracing::info!(
                        node = id,
                        reason = one_line(&error),
                        "could not confirm that a member has applied the change"
                    );
                    return Ok(false);
                }
                Err(error) => format!(
                    "does not answer and may still be signing: {}",
                    one_line(&error)
                ),
            };

            if Instant::now() >= deadline {
                return Err(reason);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

/// See [`crate::Committer::may_release`].
///
/// The lease must be checked first. With a live lease, this node has applied every deletion and
/// policy change that may have been acknowledged. So a process that was frozen between signing
/// and responding sees that the key or the client's permission is gone.
pub async fn may_release(
    consensus: &Consensus,
    liveness: &Liveness,
    requests: &[&SignRequest],
    timeout: Duration,
    admit: Admit<'_>,
) -> Result<Vec<Release>, Unavailable> {
    liveness.await_lease(Instant::now() + timeout).await?;
    consensus.read(|state| {
        if let Some(reason) = awaited_resume(state) {
            return Err(reason);
        }

        let release = |request: &&SignRequest| match admit(state, request) {
            _ if !state.holds(&request.public_key) => Release::KeyGone,
            Ok(()) => Release::Yes,
            Err(Denied(reason)) => Release::Denied(reason),
        };
        Ok(requests.iter().map(release).collect())
    })
}
