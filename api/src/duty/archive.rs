//! Searches the archive for a duty: first this node's own rows, then the database for rows that the
//! node no longer has.

use super::question::{Period, Question};
use crate::app::App;
use crate::archive::ArchiveAccess;
use crate::error::ApiError;
use crate::offload::run_blocking;
use consigner_base::error::one_line;
use consigner_base::time::{format_ms, format_with_millis};
use consigner_raft::{Cluster, Recorded, RecordedError};
use consigner_rules::{AgreedDuty, Change, HistoryImport, State, Violation};
use consigner_wire::DutyEvent;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::SemaphorePermit;

/// Entries that are read at one time; each has at most 256 KiB.
const ENTRIES_AT_ONCE: usize = 128;

/// The most items in each list. A client that keeps retrying adds a refusal each time.
const ITEMS_MAX: usize = 64;

const DATABASE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct ArchiveEvidence {
    pub is_key_held: bool,
    /// Whether it is a threshold key, whose holders may refuse what the cluster agreed to.
    pub is_key_shared: bool,
    /// When the cluster was formed, if this node still has that row.
    pub formed_ms: Option<u64>,
    /// The decisions about the duty, oldest first.
    pub records: Vec<Record>,
    /// Changes of the key and its floors.
    pub events: Vec<DutyEvent>,
    /// The seconds in which the cluster signed for any validator, each with the node that received
    /// the request.
    pub activity: BTreeSet<(u64, Option<u64>)>,
    /// Blocks and attestations of other validators while the duty was due.
    pub signed_for_others: u64,
    /// Why a signature may be missing here, as a clause.
    pub gap: Option<String>,
    /// The validator's signatures so far, which a refusal may be based on.
    pub signed: Vec<Record>,
    /// The newest duties in the validator's imported histories, with the time of the import.
    pub imported: Vec<(u64, AgreedDuty)>,
}

/// A message that the cluster agreed to sign, or refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Record {
    pub time_ms: u64,
    pub log_index: u64,
    pub node: Option<u64>,
    pub client: String,
    pub duty: AgreedDuty,
    pub violation: Option<Violation>,
    /// The signature that it conflicts with, in words.
    pub conflicts_with: Option<String>,
}

/// Searches this node's archive, then the database. `permit` is held until the disk has been read,
/// even if the request is dropped.
pub(super) async fn search(
    app: &Arc<App>,
    question: Question,
    permit: SemaphorePermit<'static>,
) -> Result<ArchiveEvidence, ApiError> {
    let cluster = app.cluster.clone();
    let (mut evidence, _permit) =
        run_blocking(move || (search_this_node(&cluster, &question), permit)).await?;

    if let Some(database) = app.archive.as_deref().filter(|_| evidence.gap.is_some()) {
        let search = tokio::time::timeout(
            DATABASE_TIMEOUT,
            search_database(database, &question, &mut evidence),
        )
        .await;
        evidence.gap = match search {
            Ok(Ok(())) => None,
            Ok(Err(gap)) => Some(gap),
            Err(_elapsed) => Some("the archive's database does not answer".to_owned()),
        };
    }

    let (is_key_held, is_key_shared, may_be_signed) = app.cluster.read(|state| {
        (
            state.holds(&question.pubkey),
            state.holds_shared(&question.pubkey),
            watermarks_reach_duty(state, &question),
        )
    });
    Ok(ArchiveEvidence {
        is_key_held,
        is_key_shared,
        gap: evidence.gap.take().filter(|_| may_be_signed),
        ..evidence
    })
}

/// Whether the validator's watermarks have reached the duty. If not, it was never signed, whatever
/// rows are missing.
fn watermarks_reach_duty(state: &State, question: &Question) -> bool {
    state
        .validators()
        .find(|(key, _)| **key == question.pubkey)
        .is_some_and(|(_, validator)| {
            let history = &validator.history;
            let reached_epoch = history
                .attestation
                .is_some_and(|mark| mark.max_target >= question.epoch);
            let reached_slot = history
                .block
                .is_some_and(|mark| mark.max_slot >= question.first_slot);
            reached_epoch || reached_slot
        })
}

fn search_this_node(cluster: &Cluster, question: &Question) -> ArchiveEvidence {
    let mut evidence = ArchiveEvidence::default();
    if let Err(error) = read_rows(cluster, question, &mut evidence) {
        evidence.gap = Some(format!(
            "the archive of this node cannot be read: {}",
            one_line(&error)
        ));
    }
    evidence
}

fn read_rows(
    cluster: &Cluster,
    question: &Question,
    evidence: &mut ArchiveEvidence,
) -> Result<(), RecordedError> {
    let started = Instant::now();
    let last_index = cluster.applied_index();

    let complete_after = cluster.recorded_since()?.min(last_index);
    let oldest_entry = cluster.recorded_after(complete_after, 1)?.pop();
    let is_cluster_init =
        |entry: &&Recorded| matches!(entry.changes.first(), Some(Change::ClusterInitialised(_)));
    evidence.formed_ms = oldest_entry
        .as_ref()
        .filter(is_cluster_init)
        .map(|entry| entry.proposed_at_ms);

    let oldest_entry_ms = oldest_entry.map_or(question.now_ms, |entry| entry.proposed_at_ms);
    if evidence.formed_ms.is_none() && oldest_entry_ms > question.searched.from_ms {
        evidence.gap = Some(format!(
            "the archive of this node begins at {}",
            format_ms(oldest_entry_ms)
        ));
    }

    let mut after = last_index_before(cluster, question.searched.from_ms, last_index)?;
    while after < last_index {
        let entries = cluster.recorded_after(after, ENTRIES_AT_ONCE)?;
        let Some(&Recorded {
            index,
            proposed_at_ms,
            ..
        }) = entries.last()
        else {
            break;
        };

        entries
            .iter()
            .for_each(|entry| evidence.add(entry, question));
        after = index;

        if question.is_out_of_time(started, proposed_at_ms) {
            if proposed_at_ms < question.searched.to_ms {
                evidence.gap = Some(format!(
                    "the search of the archive ran out of time at {}",
                    format_ms(proposed_at_ms)
                ));
            }
            break;
        }
    }
    Ok(())
}

/// Finds by binary search the last log index whose entry is older than `time_ms`. Timestamps rise
/// with the index, except for a few seconds of clock skew.
fn last_index_before(
    cluster: &Cluster,
    time_ms: u64,
    last_index: u64,
) -> Result<u64, RecordedError> {
    let mut low = 0;
    let mut high = last_index;

    while low < high {
        let middle = low + (high - low) / 2;
        match cluster.recorded_after(middle, 1)?.pop() {
            Some(entry) if entry.proposed_at_ms < time_ms => low = entry.index,
            Some(_) | None => high = middle,
        }
    }
    Ok(low)
}

/// Adds the database's rows. The error says why some may still be missing.
async fn search_database(
    database: &dyn ArchiveAccess,
    question: &Question,
    evidence: &mut ArchiveEvidence,
) -> Result<(), String> {
    let entries = database
        .of_duty(question.pubkey, question.slots(), question.epoch)
        .await;
    for entry in entries.map_err(|error| error.to_string())? {
        evidence.add(&entry, question);
    }
    evidence.records.sort_by_key(|record| record.time_ms);

    let last_gap_end = database
        .complete_after()
        .await
        .map_err(|error| error.to_string())?;
    match last_gap_end {
        0 => Ok(()),
        _ => Err(
            "the archive's database has gaps, which `consigner archive status` lists".to_owned(),
        ),
    }
}

impl ArchiveEvidence {
    pub fn add(&mut self, entry: &Recorded, question: &Question) {
        let time_ms = entry.proposed_at_ms;
        let new_record = |duty, client: &str, node, violation| Record {
            time_ms,
            log_index: entry.index,
            node,
            client: client.to_owned(),
            duty,
            violation,
            conflicts_with: None,
        };

        for change in &entry.changes {
            if let Change::HistoryMerged(history) = change
                && history.public_key == question.pubkey
            {
                self.imported
                    .extend(newest_duties(history).map(|duty| (time_ms, duty)));
            }

            if let Some(signed) = change.signed() {
                self.activity.insert((time_ms / 1000, signed.node));
                if signed.public_key == question.pubkey {
                    self.add_signed(
                        new_record(signed.duty, signed.peer, signed.node, None),
                        question,
                    );
                } else if question.is_due_at(time_ms) {
                    self.signed_for_others += 1;
                }
            } else if let Some(refused) = change.refused() {
                if refused.public_key == question.pubkey && question.is_about(refused.duty) {
                    self.add_refused(new_record(
                        refused.duty,
                        refused.peer,
                        refused.node,
                        Some(refused.violation),
                    ));
                }
            } else if let Some(text) =
                describe_change(change, question).filter(|_| self.events.len() < ITEMS_MAX)
            {
                self.events.push(DutyEvent { time_ms, text });
            }
        }
    }

    /// The end of the last whole second within `period` in which the cluster signed. If
    /// `node_filter` is given, only requests to that node count.
    pub fn last_signature_ms(&self, period: Period, node_filter: Option<u64>) -> Option<u64> {
        let seconds = self
            .activity
            .iter()
            .filter(|(_, node)| node_filter.is_none() || *node == node_filter);
        let mut starts_ms = seconds.map(|(second, _)| second * 1000);
        starts_ms
            .rfind(|start_ms| period.from_ms <= *start_ms && start_ms + 1000 <= period.to_ms)
            .map(|start_ms| start_ms + 1000)
    }

    fn add_signed(&mut self, record: Record, question: &Question) {
        if question.is_about(record.duty) && !self.records.contains(&record) {
            self.records.push(record.clone());
        }

        self.signed.push(record);
    }

    fn add_refused(&mut self, record: Record) {
        let is_duplicate = |existing: &Record| {
            (existing.duty, existing.violation, &existing.client)
                == (record.duty, record.violation, &record.client)
        };
        if self.records.len() >= ITEMS_MAX || self.records.iter().any(is_duplicate) {
            return;
        }

        let conflicts_with = record
            .violation
            .and_then(|violation| self.describe_rival(violation));

        self.records.push(Record {
            conflicts_with,
            ..record
        });
    }

    fn describe_rival(&self, violation: Violation) -> Option<String> {
        if let Some(signed) = self
            .signed
            .iter()
            .rfind(|signed| is_based_on(violation, signed.duty))
        {
            let time = format_with_millis(signed.time_ms);
            return Some(format!(
                "the {}, agreed at {time} for client {}",
                describe_duty(signed.duty),
                signed.client
            ));
        }

        let (time_ms, duty) = self
            .imported
            .iter()
            .rfind(|(_, duty)| is_based_on(violation, *duty))?;
        let time = format_with_millis(*time_ms);
        Some(format!(
            "the {}, from a history that was imported or raised at {time}",
            describe_duty(*duty)
        ))
    }
}

fn newest_duties(history: &HistoryImport) -> impl Iterator<Item = AgreedDuty> + use<> {
    let block = history
        .block
        .map(|block| AgreedDuty::Block { slot: block.slot });
    let attestation = history
        .attestation
        .map(|attestation| AgreedDuty::Attestation {
            source_epoch: attestation.max_source_epoch,
            target_epoch: attestation.max_target_epoch,
        });
    block.into_iter().chain(attestation)
}

/// Whether this signed duty set the watermark that the violation names.
const fn is_based_on(violation: Violation, signed: AgreedDuty) -> bool {
    match (violation, signed) {
        (
            Violation::DoubleBlock { slot: stored } | Violation::BlockBelow { stored, .. },
            AgreedDuty::Block { slot },
        ) => slot == stored,
        (
            Violation::DoubleVote {
                target_epoch: stored,
                ..
            }
            | Violation::TargetBelow { stored, .. },
            AgreedDuty::Attestation { target_epoch, .. },
        ) => target_epoch == stored,
        (Violation::SourceBelow { stored, .. }, AgreedDuty::Attestation { source_epoch, .. }) => {
            source_epoch == stored
        }
        _ => false,
    }
}

pub(super) fn describe_duty(duty: AgreedDuty) -> String {
    match duty {
        AgreedDuty::Block { slot } => format!("block at slot {slot}"),
        AgreedDuty::Attestation {
            source_epoch,
            target_epoch,
        } => format!("attestation {source_epoch}->{target_epoch}"),
        AgreedDuty::VoluntaryExit { epoch, .. } => format!("exit at epoch {epoch}"),
    }
}

/// `None` for a change that cannot have affected the duty.
fn describe_change(change: &Change, question: &Question) -> Option<String> {
    let key = &question.pubkey;

    if *change == Change::KeyAdded(*key) {
        Some("the key was imported".to_owned())
    } else if *change == Change::KeyRemoved(*key) {
        Some("the key was deleted".to_owned())
    } else if matches!(change, Change::HistoryMerged(history) if history.public_key == *key) {
        Some("a history of the key was imported, or its watermarks were raised".to_owned())
    } else if let Change::FloorSet { public_key, floor } = change {
        let applies =
            public_key.is_none_or(|only| only == *key) && floor.marks.target >= question.epoch;
        applies.then(|| {
            format!(
                "a floor was set at epoch {} {}",
                floor.marks.target, floor.cause
            )
        })
    } else {
        None
    }
}
