//! Sets a floor that is due, and announces it to the other members.

use crate::consensus::Consensus;
use crate::due_floor::{DueFloor, FLOOR_IS_DUE};
use crate::liveness::Liveness;
use crate::local::LocalNode;
use crate::peer::{Peers, wire};
use crate::proposals::propose::Proposer;
use crate::rejoin::Rejoin;
use crate::status::time::possible_gap_reason;
use crate::tasks::Tasks;
use crate::types::{Leadership, Member};
use consigner_base::error::one_line;
use consigner_rules::command::Floor;
use consigner_rules::state::Validator;
use consigner_rules::{Command, State};
use consigner_safety::admission::is_quorum_with;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// How often a node checks whether it leads and has a floor to raise.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Timeout for one chunk of histories, including an election.
const RAISE_TIMEOUT: Duration = Duration::from_secs(20);

/// Timeout for an announcement, which includes the peer's disk write.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(2);

/// Histories in one proposal.
const CHUNK: usize = 1_000;

/// Stores, announces and sets a due floor.
#[derive(Clone)]
pub struct FloorKeeper {
    pub local: Arc<LocalNode>,
    pub consensus: Consensus,
    pub peers: Arc<Peers>,
    pub liveness: Arc<Liveness>,
    pub rejoin: Arc<Rejoin>,
    pub floor: Arc<DueFloor>,
    pub tasks: Arc<Tasks>,
    pub proposer: Proposer,
}

/// Sets a due floor while this node leads. Runs until it is cancelled.
pub async fn raise_due_floor(keeper: FloorKeeper) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        keeper.liveness.stability.until_unstable().await;
        keeper.lower_future_floor().await;

        let Some(floor) = keeper.floor.get() else {
            continue;
        };
        if !keeper.rejoin.guard.is_admitted() {
            continue;
        }
        if keeper.is_floor_set(floor) {
            keeper.clear_due_floor(floor).await;
            continue;
        }

        match keeper.liveness.leadership(&keeper.consensus) {
            Leadership::This => {
                let commands = keeper
                    .consensus
                    .read(|state| commands_to_reach(state, floor));
                keeper.propose_floor(commands).await
            }
            // The leader may not know of the floor yet.
            Leadership::Other { id, member } => drop(keeper.announce_floor(id, &member).await),
            Leadership::Unknown => {}
        }
    }
}

fn is_below(validator: &Validator, floor: Floor) -> bool {
    let block = validator.history.block;
    let attestation = validator.history.attestation;
    block.is_none_or(|mark| mark.max_slot < floor.slot)
        || attestation
            .is_none_or(|mark| mark.max_source < floor.source || mark.max_target < floor.target)
}

/// The commands that are still needed to reach the floor. Older rules versions have no cluster-wide
/// floor, so there it is imported into each validator's history instead.
fn commands_to_reach(state: &State, floor: Floor) -> Vec<Command> {
    if state.has_timeline() {
        let is_reached = state
            .timeline()
            .floor()
            .is_some_and(|current| current.marks.reaches(&floor));
        return if is_reached {
            Vec::new()
        } else {
            vec![Command::RaiseFloor(floor)]
        };
    }

    let public_keys = state
        .validators()
        .filter(|(_, validator)| is_below(validator, floor))
        .map(|(public_key, _)| *public_key);
    public_keys
        .map(|public_key| Command::ImportHistory(floor.as_import(public_key)))
        .collect()
}

impl FloorKeeper {
    /// Whether the floor is set. Requires a live lease, because otherwise the local state may be
    /// behind the log and proves nothing.
    fn is_floor_set(&self, floor: Floor) -> bool {
        self.liveness.lease.is_alive()
            && self
                .consensus
                .read(|state| commands_to_reach(state, floor).is_empty())
    }

    async fn propose_floor(&self, commands: Vec<Command>) {
        tracing::warn!("records may be lost: setting a floor before signing anything");
        for chunk in commands.chunks(CHUNK) {
            if let Err(error) = self.proposer.propose(chunk.to_vec(), RAISE_TIMEOUT).await {
                tracing::warn!(error = one_line(&error), "the floor is not set yet");
                return;
            }
        }
    }

    /// Lowers a due floor that was computed while the clocks were ahead. Otherwise the peers would
    /// reject it, and this node would neither sign nor vote until that time had come.
    ///
    /// The floor may also be right, and the clocks behind. So a quorum must agree on the time, as
    /// it must for a new floor, and the gap rule must be on: it signs nothing ahead of the clocks,
    /// and sets a floor when they jump forward.
    async fn lower_future_floor(&self) {
        let Some(due) = self.floor.get() else { return };
        let has_gap_rule = self
            .consensus
            .read(|state| self.local.time.needs_agreed_time(state));
        if !has_gap_rule || !self.floor.is_in_future(due) {
            return;
        }

        let membership = self.consensus.membership();
        let agreeing = self.peers.links.clocks.agreeing_peers();
        let voters = membership.get_joint_config();
        if !is_quorum_with(voters, self.consensus.node_id, &agreeing) {
            return;
        }

        let due_floor = Arc::clone(&self.floor);
        let result = tokio::task::spawn_blocking(move || due_floor.lower_to_limit()).await;
        if self.check_floor_write(result) {
            tracing::warn!(
                previous_epoch = due.target,
                "lowered the due floor to the current epoch, because the clocks of a quorum \
                 show that it was in the future"
            );
        }
    }

    async fn clear_due_floor(&self, floor: Floor) {
        let due_floor = Arc::clone(&self.floor);
        let result = tokio::task::spawn_blocking(move || due_floor.clear_if_unchanged(floor)).await;
        if self.check_floor_write(result) {
            tracing::warn!(
                slot = floor.slot,
                epoch = floor.target,
                "the floor is set: validators sign only above this slot and epoch"
            );
        }
    }

    /// Returns whether the write of the floor file succeeded. A failure stops the node, which must
    /// not take part in the cluster unless it can remember a due floor.
    fn check_floor_write(
        &self,
        write_result: Result<io::Result<()>, tokio::task::JoinError>,
    ) -> bool {
        match write_result {
            Ok(Ok(())) => return true,
            Ok(Err(error)) => self.tasks.stop_for(&error),
            Err(panic) => self.tasks.stop_for(&panic),
        }
        false
    }

    /// Durably records that this node must set a floor at the current time before it signs as
    /// leader. Returns whether that succeeded.
    pub async fn make_floor_due(&self) -> bool {
        let Some(floor) = self.floor.floor_from_clock(1) else {
            tracing::error!(
                "the genesis time of the network is not known: set genesis-time, or start the other members"
            );
            return false;
        };
        self.store_due_floor(floor).await
    }

    async fn store_due_floor(&self, floor: Floor) -> bool {
        let due_floor = Arc::clone(&self.floor);
        let result = tokio::task::spawn_blocking(move || due_floor.make_due(floor)).await;
        self.check_floor_write(result)
    }

    /// Accepts the due floor that another member announced, and returns whether it was accepted.
    /// Older releases announce no value; the floor is then computed from the local clock.
    pub async fn accept_announced_floor(&self, floor: Option<Floor>) -> bool {
        let Some(floor) = floor else {
            return self.make_floor_due().await;
        };
        if self.is_floor_set(floor) {
            return true;
        }

        if self.floor.is_in_future(floor) {
            let slot = floor.slot;
            tracing::error!(
                slot,
                "rejected a member's floor because it is in the future; synchronize the clocks, and \
                 replace that member if it stays not ready"
            );
            return false;
        }

        self.store_due_floor(floor).await
    }

    /// Announces the due floor and returns whether the member accepts it. A member that runs commit
    /// `3fdeff2` never does.
    pub async fn announce_floor(&self, node: u64, member: &Member) -> bool {
        let Some(floor) = self.floor.get() else {
            return true;
        };

        let response = self
            .peers
            .links
            .call(
                (node, member),
                wire::FLOOR_DUE,
                &Some(floor),
                ANNOUNCE_TIMEOUT,
            )
            .await;

        let is_accepted = response.unwrap_or(false);
        if is_accepted {
            self.floor.announced.lock().insert(node, floor);
        }
        is_accepted
    }

    /// Whether a candidate has accepted the due floor, and so would set it before signing. A
    /// candidate that never restarted may not know of the floor. It is notified in the background,
    /// because a vote request cannot wait for a call, and it gets this node's vote when it asks
    /// again.
    pub fn ensure_candidate_has_floor(&self, candidate: u64) -> bool {
        let Some(floor) = self.floor.get() else {
            return true;
        };
        let accepted_floor = self.floor.announced.lock().get(&candidate).copied();
        if accepted_floor.is_some_and(|accepted| accepted.reaches(&floor)) {
            return true;
        }

        let member = self.consensus.members().remove(&candidate);
        if let Some(member) =
            member.or_else(|| self.peers.guard.gossiped_members().remove(&candidate))
        {
            let keeper = self.clone();
            tokio::spawn(async move { keeper.announce_floor(candidate, &member).await });
        }

        false
    }
}

/// See [`crate::Cluster::lacks_records`].
pub fn lacks_records(
    local: &LocalNode,
    consensus: &Consensus,
    floor: &DueFloor,
) -> Option<&'static str> {
    if consensus.read(State::awaits_first_resume) {
        return Some(
            "this cluster was restored, and has no record of what was signed after its backup: \
             first set the floor (consigner cluster resume)",
        );
    }
    if floor.is_due() {
        return Some(FLOOR_IS_DUE);
    }
    possible_gap_reason(local, consensus)
}
