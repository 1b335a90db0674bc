//! A cluster that goes on although records may be lost raises every history to the running epoch before it signs.
//!
//! That is so when a quorum came back of which nobody can know whether its disks are the newest: one member is gone and
//! another was away or put back. Whatever was signed is of the past by then, so that nothing at or below the floor can be
//! a rival, at the price of one epoch of duties.

use crate::clock;
use crate::cluster::Cluster;
use crate::peer::error::CallError;
use crate::peer::wire;
use crate::types::{Leadership, Member};
use consigner_base::error::one_line;
use consigner_base::time::now_ms;
use consigner_rules::command::Floor;
use consigner_rules::state::Validator;
use consigner_rules::{Command, State};
use consigner_storage::Note;
use http::StatusCode;
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::Duration;

/// The name of the file that remembers it through a restart.
pub const FLOOR_DUE: &str = "floor-due";

/// A floor lies so far ahead of the clock by which it is made. Among clocks that differ by more, none is made.
pub const CLOCKS_APART_MAX: Duration = Duration::from_secs(12);

/// How often a node looks whether it leads and has a floor to raise.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// For one chunk of histories, an election included.
const RAISE_DEADLINE: Duration = Duration::from_secs(20);

/// For a disk write of another member.
const TELL_DEADLINE: Duration = Duration::from_secs(2);

/// Histories in one proposal.
const CHUNK: usize = 1_000;

/// Why a request is answered "not now" meanwhile.
pub const FLOOR_IS_DUE: &str =
    "records may be lost: the histories of all validators are being raised to the running epoch";

/// The floor under which nothing may be signed by a time, milliseconds since the Unix epoch; `None` when the network's
/// genesis time is not known.
pub type FloorAt = Arc<dyn Fn(u64) -> Option<Floor> + Send + Sync>;

/// The floor that this node must see raised before it signs as a leader.
pub struct DueFloor {
    floor_at: FloorAt,
    note: Note,
    due: RwLock<Option<Floor>>,
    /// Held while the file changes.
    writing: Mutex<()>,
    /// The newest that each member has taken from this node.
    told: Mutex<BTreeMap<u64, Floor>>,
}

impl DueFloor {
    /// What an earlier start left undone.
    ///
    /// # Errors
    /// The file is there and cannot be read.
    pub fn open(note: Note, floor_at: FloorAt) -> io::Result<Self> {
        let due =
            note.read()?.map(|body| parse(&body).ok_or_else(|| io::Error::other("it holds no floor"))).transpose()?;
        Ok(Self { floor_at, note, due: RwLock::new(due), writing: Mutex::default(), told: Mutex::default() })
    }

    /// Whether this node must not sign as a leader yet.
    pub fn is_due(&self) -> bool {
        self.get().is_some()
    }

    /// The floor by this machine's clock, so many times [`CLOCKS_APART_MAX`] ahead of it.
    fn by_clock(&self, margins: u64) -> Option<Floor> {
        let margin = clock::millis(CLOCKS_APART_MAX);
        (self.floor_at)(now_ms().saturating_add(margin.saturating_mul(margins)))
    }

    /// From now on the histories must reach this, also after a restart. Blocks for a disk write.
    fn demand(&self, floor: Floor) -> io::Result<()> {
        let _one_at_a_time = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let due = self.get().map_or(floor, |held| higher(held, floor));
        if self.get() == Some(due) {
            return Ok(());
        }
        self.note.write(&format!("slot {}\nsource {}\ntarget {}\n", due.slot, due.source, due.target))?;
        *self.due.write().unwrap_or_else(PoisonError::into_inner) = Some(due);
        Ok(())
    }

    fn get(&self) -> Option<Floor> {
        *self.due.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Unless a higher one became due meanwhile. Blocks for a disk write.
    fn done(&self, raised: Floor) -> io::Result<()> {
        let _one_at_a_time = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        if self.get() == Some(raised) {
            self.note.remove()?;
            *self.due.write().unwrap_or_else(PoisonError::into_inner) = None;
        }
        Ok(())
    }

    fn told(&self) -> MutexGuard<'_, BTreeMap<u64, Floor>> {
        self.told.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn higher(one: Floor, other: Floor) -> Floor {
    Floor { slot: one.slot.max(other.slot), source: one.source.max(other.source), target: one.target.max(other.target) }
}

fn parse(body: &str) -> Option<Floor> {
    let mut lines = body.lines();
    let mut number = |name: &str| lines.next()?.strip_prefix(name)?.trim().parse().ok();
    Some(Floor { slot: number("slot")?, source: number("source")?, target: number("target")? })
}

/// Raises histories while this node leads and a floor is due. Runs until it is cancelled.
pub async fn raise_due_floor(cluster: Cluster) {
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let due = cluster.inner.floor.get().filter(|_| cluster.inner.entry.is_open());
        let Some(floor) = due else { continue };
        if cluster.has_reached(floor) {
            cluster.floor_is_reached(floor).await;
            continue;
        }
        match cluster.leadership() {
            Leadership::This => cluster.raise(cluster.read(|state| below(state, floor))).await,
            // It may not know yet.
            Leadership::Other { id, member } => drop(cluster.tell_of_floor(id, &member).await),
            Leadership::Unknown => {}
        }
    }
}

fn is_below(validator: &Validator, floor: Floor) -> bool {
    let (block, vote) = (validator.history.block, validator.history.attestation);
    block.is_none_or(|mark| mark.max_slot < floor.slot)
        || vote.is_none_or(|mark| mark.max_source < floor.source || mark.max_target < floor.target)
}

/// What raises the validators whose history does not reach the floor.
fn below(state: &State, floor: Floor) -> Vec<Command> {
    let names = state.validators().filter(|(_, validator)| is_below(validator, floor)).map(|(name, _)| *name);
    names.map(|name| Command::ImportHistory(floor.as_import(name))).collect()
}

impl Cluster {
    /// Why this node cannot say what was signed last, if it cannot.
    #[must_use]
    pub fn lacks_records(&self) -> Option<&'static str> {
        if self.read(State::awaiting_floor) {
            return Some(
                "this cluster was restored, and does not know what was signed after its backup: first set the floor \
                 (consigner cluster resume)",
            );
        }
        self.inner.floor.is_due().then_some(FLOOR_IS_DUE)
    }

    /// Whether all histories do. The state says nothing while entries are still to be applied.
    fn has_reached(&self, floor: Floor) -> bool {
        self.lease_is_alive() && !self.read(|state| state.validators().any(|(_, validator)| is_below(validator, floor)))
    }

    async fn raise(&self, below: Vec<Command>) {
        tracing::warn!(validators = below.len(), "records may be lost: histories are raised before anything is signed");
        for chunk in below.chunks(CHUNK) {
            if let Err(error) = self.propose(chunk.to_vec(), RAISE_DEADLINE).await {
                tracing::warn!(error = one_line(&error), "histories are not raised yet");
                return;
            }
        }
    }

    async fn floor_is_reached(&self, floor: Floor) {
        let cluster = self.clone();
        if self.wrote_floor(tokio::task::spawn_blocking(move || cluster.inner.floor.done(floor)).await) {
            tracing::warn!(
                slot = floor.slot,
                epoch = floor.target,
                "all histories are raised: nothing is signed up to this slot and epoch"
            );
        }
    }

    /// A node that cannot remember what is due must not take part.
    fn wrote_floor(&self, written: Result<io::Result<()>, tokio::task::JoinError>) -> bool {
        match written {
            Ok(Ok(())) => return true,
            Ok(Err(error)) => self.stop_for(&error),
            Err(panic) => self.stop_for(&panic),
        }
        false
    }

    /// From now on this node raises the histories to the present before it signs as a leader: durable before anybody relies
    /// on it. Whether it could.
    pub(crate) async fn demand_floor(&self) -> bool {
        let Some(floor) = self.inner.floor.by_clock(1) else {
            tracing::error!(
                "the genesis time of the network is not known: set genesis-time, or start the other members"
            );
            return false;
        };
        self.remember_floor(floor).await
    }

    async fn remember_floor(&self, floor: Floor) -> bool {
        let cluster = self.clone();
        self.wrote_floor(tokio::task::spawn_blocking(move || cluster.inner.floor.demand(floor)).await)
    }

    /// A member says what is due; an older version leaves it to each node's clock. Whether this node sees to it, too.
    pub(crate) async fn take_floor(&self, floor: Option<Floor>) -> bool {
        let Some(floor) = floor else { return self.demand_floor().await };
        if self.has_reached(floor) {
            return true;
        }
        if self.inner.floor.by_clock(3).is_some_and(|most| floor.slot > most.slot) {
            let slot = floor.slot;
            tracing::error!(slot, "a member wants histories raised into the future: the clocks differ; set them");
            return false;
        }
        self.remember_floor(floor).await
    }

    /// Tells a member what is due here. Whether it sees to it; one of an older version cannot, and lets in by its own rule.
    pub(crate) async fn tell_of_floor(&self, node: u64, member: &Member) -> bool {
        let Some(floor) = self.inner.floor.get() else { return true };
        let is_told = match self.inner.links.call((node, member), wire::FLOOR_DUE, &Some(floor), TELL_DEADLINE).await {
            Ok(is_taken) => is_taken,
            Err(CallError::Refused { status: StatusCode::NOT_FOUND | StatusCode::TOO_EARLY, .. }) => true,
            Err(_) => false,
        };
        if is_told {
            self.inner.floor.told().insert(node, floor);
        }
        is_told
    }

    /// Whether a candidate would see the histories raised before it signs. One that ran on may have heard nothing of it: it
    /// is told, and has this node's vote when it asks again. A vote has no time for a call.
    pub(crate) fn knows_of_floor(&self, candidate: u64) -> bool {
        let Some(floor) = self.inner.floor.get() else { return true };
        if self.inner.floor.told().get(&candidate).is_some_and(|told| higher(*told, floor) == *told) {
            return true;
        }
        let member = self.known_members().remove(&candidate);
        if let Some(member) = member.or_else(|| self.guard().told_members().remove(&candidate)) {
            let cluster = self.clone();
            tokio::spawn(async move { cluster.tell_of_floor(candidate, &member).await });
        }
        false
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use consigner_storage::{DataDir, NodeIdentity, RealDisk};

    fn floor(epoch: u64) -> Floor {
        Floor { slot: epoch * 32, source: epoch, target: epoch }
    }

    #[test]
    fn the_highest_is_due_until_it_is_done_also_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let identity = NodeIdentity { node_id: 1, cluster_id: [1; 16] };
        let data = DataDir::open(Arc::new(RealDisk), dir.path(), identity).unwrap();
        let start = || DueFloor::open(data.note(FLOOR_DUE), Arc::new(|_| None)).unwrap();
        let first = start();
        assert!(!first.is_due());
        for epoch in [7, 9, 8] {
            first.demand(floor(epoch)).unwrap();
        }
        let next = start();
        assert_eq!(next.get(), Some(floor(9)));
        next.done(floor(8)).unwrap();
        assert!(next.is_due(), "a higher one became due meanwhile");
        next.done(floor(9)).unwrap();
        assert!(!next.is_due() && !start().is_due());
    }

    #[test]
    fn a_member_of_before_names_no_floor() {
        use consigner_rules::codec;
        assert_eq!(codec::decode::<Option<Floor>>(&codec::encode(&())).unwrap(), None);
        assert_eq!(codec::decode::<Option<Floor>>(&codec::encode(&Some(floor(7)))).unwrap(), Some(floor(7)));
    }
}
