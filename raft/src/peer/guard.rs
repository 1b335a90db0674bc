//! Checks who may call, and what an append must satisfy before openraft sees it.
//!
//! A caller can stop this node in only a few cases, and only if it has proved to be a member: see
//! [`Refusal::is_fatal_here`]. The one exception is its cluster's successor ([`crate::restore::fence`]).

use crate::consensus::raft_types::{self, InstallRequest};
use crate::consensus::state_machine::SharedState;
use crate::peer::headers::LocalIdentity;
use crate::peer::moved::Moved;
use crate::peer::refusal::Refusal;
use crate::peer::wire;
use crate::rejoin::incarnations::PeerIncarnations;
use consigner_rules::State;
use consigner_safety::append::{Append, Conflict, FollowerLog, snapshot_keeps_committed};
use consigner_status::Member;
use consigner_storage::log::{Wal, WalError};
use consigner_storage::{Boot, LogPosition, snapshot_body};
use http::HeaderMap;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Checks callers and their appends.
pub struct PeerGuard {
    me: LocalIdentity,
    wal: Arc<Wal>,
    shared: Arc<SharedState>,
    incarnations: Arc<PeerIncarnations>,
    moved: Arc<Moved>,
    appends: Appends,
    /// The membership that each member last reported. It may include nodes that joined while this
    /// one was down.
    gossip: Mutex<BTreeMap<u64, BTreeMap<u64, Member>>>,
    /// Whether this process started without a membership, and none has included it since.
    is_joining: AtomicBool,
}

/// An admitted caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Admitted {
    /// Its node id.
    pub node: u64,
    /// The caller's boot.
    pub boot: Boot,
    /// Number of the call within its process.
    pub sequence: u64,
    /// Whether this node's membership names it. A fresh node has none.
    pub is_member: bool,
}

impl PeerGuard {
    pub fn new(
        me: LocalIdentity,
        wal: Arc<Wal>,
        shared: Arc<SharedState>,
        incarnations: Arc<PeerIncarnations>,
        moved: Arc<Moved>,
    ) -> Self {
        let is_joining = AtomicBool::new(false);
        Self {
            me,
            wal,
            shared,
            incarnations,
            moved,
            appends: Appends::default(),
            gossip: Mutex::default(),
            is_joining,
        }
    }

    /// Records the membership that a member reports. It applies only to nodes that this node does
    /// not know yet: after being down, it must be able to follow a leader that joined meanwhile.
    pub fn learn_members(&self, from: u64, members: BTreeMap<u64, Member>) {
        let mut gossip = self.gossip.lock();
        gossip.insert(from, members);
    }

    /// Drops the gossip once the log has the current membership.
    pub fn forget_gossip(&self) {
        self.gossip.lock().clear();
    }

    /// The members known from gossip, without retired ids.
    pub fn gossiped_members(&self) -> BTreeMap<u64, Member> {
        let gossip = self.gossip.lock().clone();
        let is_retired = |node: u64| {
            self.shared
                .read(|state| state.node_record(node).is_some_and(|record| record.retired))
        };

        gossip
            .into_values()
            .flatten()
            .filter(|(node, _)| !is_retired(*node))
            .collect()
    }

    /// A member known from gossip.
    fn gossiped_member(&self, node: u64) -> Option<Member> {
        let gossip = self.gossip.lock();
        gossip
            .values()
            .find_map(|members| members.get(&node).cloned())
    }

    /// Admits or refuses a caller of `path`. `certificate` is the name in its certificate. The
    /// first boot seen of a member is stored, which blocks for a disk write.
    pub fn admit(
        &self,
        certificate: &str,
        headers: &HeaderMap,
        path: &str,
    ) -> Result<Admitted, Refusal> {
        let claimed = header_text(headers, wire::HEADER_PROTOCOL)?;
        if claimed != wire::PROTOCOL {
            return Err(Refusal::Protocol {
                theirs: claimed.to_owned(),
            });
        }

        let claimed = header_text(headers, wire::HEADER_CLUSTER)?;
        let own_cluster = self.me.cluster_id.to_string();
        if claimed != own_cluster {
            return Err(Refusal::OtherCluster {
                here: own_cluster,
                theirs: claimed.to_owned(),
            });
        }

        let addressee = header_number(headers, wire::HEADER_TO)?;
        if addressee != self.me.node_id {
            return Err(Refusal::Misdirected {
                here: self.me.node_id,
                meant: addressee,
            });
        }

        let node = header_number(headers, wire::HEADER_FROM)?;
        // A node calls its own id only to see which boot of this disk serves at its address.
        if node == self.me.node_id && path != wire::SERVING_BOOT {
            return Err(Refusal::OwnId(node));
        }

        let names_this_disk = headers
            .get(wire::HEADER_TO_INCARNATION)
            .is_some_and(|addressee| {
                addressee.as_bytes() == self.me.boot.incarnation_hex().as_bytes()
            });
        let incarnation = self.check_member(node, certificate, path, names_this_disk)?;
        self.check_disk(headers)?;
        if incarnation.is_none() && wire::is_raft(path) && !names_this_disk {
            // The leader that admitted this node knows its disk.
            return Err(Refusal::Header(wire::HEADER_TO_INCARNATION));
        }

        let boot = Boot::parse(
            header_text(headers, wire::HEADER_INCARNATION)?,
            header_text(headers, wire::HEADER_BOOT)?,
        );
        let boot = boot.ok_or(Refusal::Header(wire::HEADER_BOOT))?;
        let sequence = header_number(headers, wire::HEADER_SEQUENCE)?;

        let is_member = incarnation.is_some();
        if let Some(incarnation) = incarnation {
            if wire::requires_admitted_boot(path) {
                self.incarnations
                    .check_admitted(node, &boot, &incarnation)?;
            } else {
                self.incarnations.compare_boot(node, &boot, &incarnation)?;
            }
        }

        Ok(Admitted {
            node,
            boot,
            sequence,
            is_member,
        })
    }

    /// Refuses a caller that expects this node to have a different disk. If this node's own
    /// membership confirms that, the disk was wiped and the refusal is fatal here. A fresh node has
    /// no membership to check against, so it only refuses the caller.
    fn check_disk(&self, headers: &HeaderMap) -> Result<(), Refusal> {
        let Some(expected_disk) = headers.get(wire::HEADER_TO_INCARNATION) else {
            return Ok(());
        };

        let expected_disk = expected_disk
            .to_str()
            .map_err(|_| Refusal::Header(wire::HEADER_TO_INCARNATION))?;
        let disk = self.me.boot.incarnation_hex();
        if expected_disk == disk {
            return Ok(());
        }

        let own_id = self.me.node_id;
        let is_confirmed_here = self
            .member(own_id)
            .is_some_and(|member| !member.incarnation.is_empty() && member.incarnation != disk);
        Err(Refusal::OtherDisk {
            here: own_id,
            meant: expected_disk.to_owned(),
            is_ours: is_confirmed_here,
        })
    }

    /// Checks that the caller is a member, and returns its incarnation in the membership. Returns
    /// `None` for a caller that is accepted without being a known member. For example, a fresh node
    /// has no membership yet, and accepts any certificate from the peer CA.
    fn check_member(
        &self,
        node: u64,
        certificate: &str,
        path: &str,
        names_this_disk: bool,
    ) -> Result<Option<String>, Refusal> {
        let own_id = self.me.node_id;

        let check_certificate = |member: &Member| {
            if member.name == certificate {
                return Ok(Some(member.incarnation.clone()));
            }
            Err(Refusal::Certificate {
                node,
                member: member.name.clone(),
                certificate: certificate.to_owned(),
            })
        };

        self.shared.read_with_meta(|state, applied_meta| {
            let membership = applied_meta.membership.membership();
            if membership.nodes().next().is_none() {
                self.is_joining.store(true, Ordering::Relaxed);
                return Ok(None);
            }

            if membership.get_node(&own_id).is_some() {
                self.is_joining.store(false, Ordering::Relaxed);
            }

            if let Some(member) = membership.get_node(&node) {
                return check_certificate(
                    self.moved.current(node, member).as_ref().unwrap_or(member),
                );
            }

            let record = state.node_record(node);
            if record.is_none_or(|record| !record.retired)
                && let Some(member) = self.gossiped_member(node)
            {
                return check_certificate(&member);
            }

            // Only a leader sends appends and snapshots, and only members know this disk's
            // incarnation. A removed member may know it too, but does not lead.
            let caller_is_leader = matches!(path, wire::APPEND | wire::SNAPSHOT) && names_this_disk;
            // A joining node replays old memberships, which may not include its current leader yet.
            if caller_is_leader
                && self.is_joining.load(Ordering::Relaxed)
                && record.is_none_or(|record| !record.retired)
            {
                return Ok(None);
            }

            let is_sole_voter = membership.voter_ids().eq([own_id]);
            if caller_is_leader && is_sole_voter && record.is_none() {
                return Err(Refusal::Outgrown {
                    leader: node,
                    here: own_id,
                });
            }

            // The caller may have joined while this node was down, and be announcing that.
            if path == wire::MEMBERS
                && names_this_disk
                && !is_sole_voter
                && record.is_none_or(|record| !record.retired)
            {
                return Ok(None);
            }

            Err(Refusal::NotMember(node))
        })
    }

    /// A member of the applied membership; `None` also before one is known.
    pub fn member(&self, node: u64) -> Option<Member> {
        self.shared.read_with_meta(|_, applied_meta| {
            applied_meta
                .membership
                .membership()
                .get_node(&node)
                .cloned()
        })
    }

    /// Checks an append before openraft sees it.
    ///
    /// # Errors
    /// The inner [`Refusal`] when this append must not be followed; the outer error when the log
    /// cannot be read.
    pub fn check_append(
        &self,
        from: Admitted,
        append: &wire::Append,
    ) -> Result<Result<(), Refusal>, WalError> {
        // Read before the append is sequenced, so that a later append written meanwhile does not
        // count against this one.
        let last = self.wal.last();
        let committed = self.wal.committed();

        self.appends.check(
            self.me.node_id,
            from,
            append,
            (last, committed),
            |indexes| self.stored_entries(indexes),
        )
    }

    /// Refuses a snapshot from another branch of the log. openraft would install it over committed
    /// records.
    pub fn check_snapshot(&self, chunk: &InstallRequest) -> Result<(), Refusal> {
        // Read the lineage before the commit position, so that everything it covers is committed.
        let own_lineage = self.shared.read(|state| state.timeline().lineage().clone());
        let snapshot_end = chunk.meta.last_log_id.as_ref().map(raft_types::position);
        let Some((snapshot_end, committed)) = snapshot_end.zip(self.wal.committed()) else {
            return Ok(());
        };

        if chunk.offset > 0 {
            // Only the first chunk needs checking.
            return Ok(());
        }

        // A record that cannot be read stops the installation later, with a better message.
        let Ok(snapshot_state) = State::from_records(snapshot_body::first_record(&chunk.data))
        else {
            return Ok(());
        };

        if snapshot_keeps_committed(
            (snapshot_end, snapshot_state.timeline().lineage()),
            (committed, &own_lineage),
        ) {
            return Ok(());
        }
        Err(Refusal::AgreedIsLost { committed })
    }

    fn stored_entries(&self, indexes: RangeInclusive<u64>) -> Result<StoredEntries, WalError> {
        let (first, end) = indexes.into_inner();
        let Some(last) = self.wal.last().filter(|last| first <= last.index) else {
            return Ok(StoredEntries::new());
        };

        let entries = self.wal.read(first..=end.min(last.index), usize::MAX)?;
        Ok(entries
            .into_iter()
            .map(|(position, bytes)| (position, raft_types::decode_entry(&position, &bytes).ok()))
            .collect())
    }
}

/// Entries of this node's log; `None` for one that this binary cannot read.
type StoredEntries = Vec<(LogPosition, Option<raft_types::Entry>)>;

/// For each node, the boot that last sent an append, and the highest sequence number of its
/// appends.
#[derive(Default)]
pub struct Appends(Mutex<BTreeMap<u64, (Boot, u64)>>);

impl Appends {
    /// Like [`PeerGuard::check_append`], with the log passed in.
    pub fn check(
        &self,
        me: u64,
        from: Admitted,
        append: &wire::Append,
        (last, committed): (Option<LogPosition>, Option<LogPosition>),
        read_entries: impl FnOnce(RangeInclusive<u64>) -> Result<StoredEntries, WalError>,
    ) -> Result<Result<(), Refusal>, WalError> {
        let request = &append.request;
        let term = request.vote.leader_id().term;
        let node = request.vote.leader_id().node_id;

        // Entries are compared as values: another version may have written the same entry in other
        // bytes.
        let append = Append {
            leader: (term, node),
            leader_last: append.leader_last,
            previous: request.prev_log_id.as_ref().map(raft_types::position),
            entries: request
                .entries
                .iter()
                .map(|entry| (raft_types::position(&entry.log_id), entry))
                .collect(),
        };

        let log = FollowerLog { last, committed };
        if append.is_outdated(log) {
            return Ok(Ok(()));
        }

        let is_overtaken = !self.record_sequence_if_newest(from);
        let mut indexes = append
            .positions_to_compare(log)
            .map(|(position, _)| position.index);
        let stored = match indexes.next() {
            Some(first) => read_entries(first..=indexes.last().unwrap_or(first))?,
            None => StoredEntries::new(),
        };

        Ok(append
            .check(log, &stored, is_overtaken)
            .map_err(|conflict| match conflict {
                Conflict::Deposed(last) => Refusal::Deposed { term, node, last },
                Conflict::LostOwnEntry(committed) if is_overtaken => {
                    Refusal::LateAppend { committed }
                }
                Conflict::LostOwnEntry(here) => Refusal::LostLog {
                    term,
                    theirs: append.leader_last,
                    here,
                },
                Conflict::LacksCommitted(committed) => Refusal::AgreedIsLost { committed },
                Conflict::Rewritten(position) => Refusal::Rewritten {
                    position,
                    is_ours: position.node == me,
                },
            }))
    }

    /// Records the append's sequence number, and returns whether it is the highest from this boot.
    /// Only that append shows where the sender's log ends now. One that arrives out of order comes
    /// from the same process, and so from the same log; openraft handles it.
    fn record_sequence_if_newest(&self, from: Admitted) -> bool {
        let mut appends = self.0.lock();
        let (boot, highest_sequence) = appends.entry(from.node).or_insert((from.boot, 0));
        if *boot != from.boot {
            *boot = from.boot;
            *highest_sequence = 0;
        }

        let is_latest = from.sequence >= *highest_sequence;
        *highest_sequence = (*highest_sequence).max(from.sequence);
        is_latest
    }
}

fn header_text<'a>(headers: &'a HeaderMap, name: &'static str) -> Result<&'a str, Refusal> {
    headers
        .get(name)
        .and_then(|value| value.to_str().ok())
        .ok_or(Refusal::Header(name))
}

fn header_number(headers: &HeaderMap, name: &'static str) -> Result<u64, Refusal> {
    header_text(headers, name)?
        .parse()
        .map_err(|_| Refusal::Header(name))
}

#[cfg(test)]
mod tests;
