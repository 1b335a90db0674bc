//! Reads one source of a restore, a backup or a surviving node's disk, without writing to it.
//!
//! A survivor contributes its newest snapshot and **every** log entry after it, committed or not:
//! other nodes may have known that the last entries were committed, and signed accordingly.

use crate::consensus::digests::{Divergence, RecentDigests};
use crate::consensus::raft_types::{self, SnapshotMeta};
use crate::restore::backup::{BackupSummary, Maxima, read_backup};
use consigner_base::bail;
use consigner_base::error::{Context as _, Error};
use consigner_rules::command::ClusterIdentity;
use consigner_rules::primitives::ClusterId;
use consigner_rules::{CommandBatch, State, codec};
use consigner_status::Member;
use consigner_storage::backup::{OldMember, Restored, Superseded, Survivor};
use consigner_storage::{LogPosition, snapshot_body};
use openraft::{EntryPayload, Membership};
use std::collections::BTreeMap;
use std::path::Path;

/// The kind of a source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum SourceKind {
    /// A file written by `cluster backup`.
    Backup,
    /// The data directory of a node.
    Survivor,
}

/// One source, read and checked by itself.
#[derive(Debug, Clone)]
pub struct Source {
    /// The file or directory, for display.
    pub name: String,
    /// The kind of source.
    pub kind: SourceKind,
    /// The cluster that it belongs to.
    pub identity: ClusterIdentity,
    /// Its last log position.
    pub position: Option<LogPosition>,
    /// Trailing entries that it does not know to be committed.
    pub uncommitted: u64,
    /// Its state.
    pub state: State,
    /// Its newest timestamp and the members that it names. These are written to the file `restored`
    /// in the new data directory.
    pub restored: Restored,
    /// Set if its entries produce a different state than their leader had.
    pub diverged: Option<Divergence>,
    /// The node whose disk it is.
    pub node: Option<u64>,
    /// The successor that this node has met.
    pub superseded: Option<Superseded>,
}

impl Source {
    /// The content of a backup, decrypted.
    pub fn from_backup(name: &str, content: &[u8]) -> Result<(Self, BackupSummary), Error> {
        let (summary, state) = read_backup(content)?;
        let identity = summary.identity.clone();
        let name = name.to_owned();
        let position = summary.position;
        let members = summary
            .members
            .iter()
            .map(|(node, member)| (*node, member.peer_addr.clone()));
        let restored = describe_origin(&name, identity.cluster_id, summary.taken_at_ms, members);
        let kind = SourceKind::Backup;

        Ok((
            Self {
                name,
                kind,
                identity,
                position,
                uncommitted: 0,
                state,
                restored,
                diverged: None,
                node: None,
                superseded: None,
            },
            summary,
        ))
    }

    /// The data directory of a node that is stopped. Reads only.
    pub fn from_survivor(dir: &Path) -> Result<Self, Error> {
        let source = Self::from_diverged_survivor(dir)?;
        let Some(diverged) = source.diverged else {
            return Ok(source);
        };

        bail!(
            "{diverged}: the snapshot or log was altered, or that leader's state was wrong. If \
             no other source has this survivor's last records, also pass the survivor's directory \
             to --accept-digest-of to use its histories"
        )
    }

    /// Like [`Source::from_survivor`], but also accepts a log that carries a different digest.
    pub fn from_diverged_survivor(dir: &Path) -> Result<Self, Error> {
        let survivor = Survivor::open(dir)?;
        let Replayed {
            state,
            position,
            members,
            newest_ms,
            diverged,
        } = replay(&survivor)?;

        let identity = state
            .identity()
            .cloned()
            .context("it holds no cluster: its node was never initialised, or its log is empty")?;
        let marker_cluster = ClusterId(survivor.identity.cluster_id);
        if identity.cluster_id != marker_cluster {
            bail!(
                "its marker file belongs to cluster {marker_cluster}, but its state belongs to \
                 cluster {}",
                identity.cluster_id
            );
        }

        let committed = survivor
            .wal
            .committed()
            .map_or(0, |committed| committed.index);
        let uncommitted = position.map_or(0, |last| last.index.saturating_sub(committed));
        let name = dir.display().to_string();

        let timeline = state.timeline();
        let replicated_ms = timeline.rules().and(timeline.newest_ms());
        let newest_ms = match replicated_ms {
            // Prefer the replicated time: unlike the timestamps of entries and files, it is reset
            // when the operator corrects a wrong clock.
            Some(agreed_ms) => agreed_ms,
            // The timestamps of purged entries are lost, but the remaining files were written after
            // them, so use the files' times too.
            None => newest_ms.max(survivor.last_written_ms()?),
        };

        let mut restored = describe_origin(&name, marker_cluster, newest_ms, members);
        if state.awaits_first_resume() {
            // This cluster came from a restore and was never resumed, so nobody has checked that
            // its predecessor is gone. Carry that restore's record over.
            let earlier = Restored::read(dir)
                .context("the file `restored`, left by an earlier restore, cannot be read")?;
            restored.merge(earlier.unwrap_or_default());
        } else if let Ok(Some(earlier)) = Restored::read(dir) {
            restored.further = earlier.predecessors();
        }

        let superseded = Superseded::read(dir).context("the file `superseded` cannot be read")?;
        restored
            .further
            .clusters
            .extend(superseded.as_ref().map(|successor| successor.by));

        Ok(Self {
            name,
            kind: SourceKind::Survivor,
            identity,
            position,
            uncommitted,
            state,
            restored,
            diverged,
            node: Some(survivor.identity.node_id),
            superseded,
        })
    }

    /// Its highest watermarks.
    #[must_use]
    pub fn maxima(&self) -> Maxima {
        Maxima::of(&self.state)
    }
}

const UNREADABLE_ENTRY: &str = "the log holds an entry that this version cannot read";

/// Payload bytes read from the log at one time.
const READ_BYTES: usize = 8 << 20;

/// The result of replaying a survivor's disk.
#[derive(Default)]
struct Replayed {
    state: State,
    position: Option<LogPosition>,
    /// The newest members, and where they were reached.
    members: BTreeMap<u64, String>,
    /// When the newest entry was proposed.
    newest_ms: u64,
    diverged: Option<Divergence>,
}

impl Replayed {
    fn of_snapshot(survivor: &Survivor) -> Result<Self, Error> {
        let Some(snapshot) = survivor
            .snapshots
            .latest()
            .context("the snapshot cannot be read")?
        else {
            return Ok(Self::default());
        };

        let records =
            snapshot_body::decode(&snapshot.body).context("the snapshot cannot be decoded")?;
        let state = State::from_records(records)
            .context("the snapshot holds a record that this version cannot read")?;
        let meta: SnapshotMeta = codec::decode(&snapshot.meta).context(UNREADABLE_ENTRY)?;
        let members = addresses(meta.last_membership.membership());

        Ok(Self {
            state,
            position: snapshot.info.position,
            members,
            ..Self::default()
        })
    }

    fn apply(&mut self, batch: &CommandBatch, digests: &RecentDigests) -> Result<(), Error> {
        State::check_rules_supported(batch).context("the log requires a newer version")?;
        self.diverged = self.diverged.or_else(|| digests.divergence(batch));
        self.newest_ms = self.newest_ms.max(batch.proposed_at_ms);
        self.state.apply(batch);
        Ok(())
    }
}

/// Loads the snapshot, then applies the whole log.
fn replay(survivor: &Survivor) -> Result<Replayed, Error> {
    let mut replayed = Replayed::of_snapshot(survivor)?;
    let snapshot_position = replayed.position;
    let snapshot_index = snapshot_position.map(|position| position.index);

    if let Some(first) = survivor.wal.first().map(|first| first.index)
        && first > snapshot_index.map_or(0, |snapshot_index| snapshot_index.saturating_add(1))
    {
        return Err(gap_error(first, snapshot_index));
    }
    if survivor.wal.first().is_none()
        && let Some(purged) = survivor
            .wal
            .purged()
            .filter(|purged| Some(purged.index) > snapshot_index)
    {
        return Err(gap_error(purged.index.saturating_add(1), snapshot_index));
    }

    let mut digests = RecentDigests::default();
    let mut next_index =
        snapshot_index.map_or(0, |snapshot_index| snapshot_index.saturating_add(1));
    loop {
        let entries = survivor
            .wal
            .read(next_index.., READ_BYTES)
            .context("the log cannot be read")?;
        let Some((last, _)) = entries.last() else {
            return Ok(replayed);
        };
        next_index = last.index.saturating_add(1);

        // Entries that lost an election may remain after an installed snapshot. Their leader is
        // older than the committed position, so they never were and never will be committed.
        let is_superseded = |position_in_log: &LogPosition| {
            snapshot_position.is_some_and(|snapshot_position| {
                (position_in_log.term, position_in_log.node)
                    < (snapshot_position.term, snapshot_position.node)
            })
        };
        for (position_in_log, bytes) in entries
            .iter()
            .filter(|(position_in_log, _)| !is_superseded(position_in_log))
        {
            match raft_types::decode_entry(position_in_log, bytes)
                .context(UNREADABLE_ENTRY)?
                .payload
            {
                EntryPayload::Normal(proposal) => replayed.apply(&proposal.0, &digests)?,
                EntryPayload::Membership(membership) => replayed.members = addresses(&membership),
                EntryPayload::Blank => {}
            }
            digests.push(position_in_log.index, replayed.state.digest());
            replayed.position = Some(*position_in_log);
        }
    }
}

/// The error for entries that are missing between the snapshot and the log's `first` index.
fn gap_error(first: u64, snapshot_index: Option<u64>) -> Error {
    Error::new(format!(
        "the log begins at index {first}, and no valid snapshot reaches that index (the newest \
         ends at {snapshot_index:?})"
    ))
}

fn addresses(membership: &Membership<u64, Member>) -> BTreeMap<u64, String> {
    membership
        .nodes()
        .map(|(node, member)| (*node, member.peer_addr.clone()))
        .collect()
}

/// What a restored cluster remembers about its source: how recent it is, and who its members were.
fn describe_origin(
    name: &str,
    cluster: ClusterId,
    newest_ms: u64,
    members: impl IntoIterator<Item = (u64, String)>,
) -> Restored {
    let members = members.into_iter().map(|(node, peer_addr)| OldMember {
        cluster,
        node,
        peer_addr,
    });
    Restored {
        newest_ms,
        newest_of: name.to_owned(),
        old_members: members.collect(),
        ..Restored::default()
    }
}
