//! Merges several sources into one state: the most advanced is the base, and every source raises
//! the histories.
//!
//! No watermark ends below that of any source (S3), and a slot or target on which two sources
//! disagree cannot be signed again. Keys, policy and tokens come from the base alone, and the
//! operator must decide on any that it lacks. A key that any source saw deleted stays deleted.

use super::losses::{Loss, choose_base, losses};
use super::source::{Source, SourceKind};
use crate::restore::backup::Maxima;
use consigner_base::bail;
use consigner_base::error::Error;
use consigner_rules::command::{ClusterIdentity, DataKey, SealedKey};
use consigner_rules::primitives::ClusterId;
use consigner_rules::{Command, CommandBatch, HistoryImport, Outcome, PublicKey, Root, State};
use consigner_safety::restore::knows_all_deletions;
use consigner_storage::LogPosition;
use consigner_storage::backup::{Restored, Superseded};
use serde::Serialize;
use std::collections::BTreeSet;

/// The merged content of all sources.
#[derive(Debug, Clone)]
pub struct Combined {
    /// The old cluster; `None` if no source names it.
    pub identity: Option<ClusterIdentity>,
    /// Its state.
    pub state: State,
    /// Each source's contribution, the base first.
    pub reports: Vec<SourceReport>,
    /// The highest watermarks of all sources.
    pub maxima: Maxima,
    /// The newest time and all old members that any source knows.
    pub restored: Restored,
    /// Keys in the base that were deleted after the base was made. The merged state omits them.
    pub removed: Vec<PublicKey>,
    /// Keys that the old cluster held at its end, but that no source contains.
    pub missing: Vec<PublicKey>,
    /// The nodes whose disks are among the sources.
    pub disks: BTreeSet<u64>,
    /// A successor that one of them has met.
    pub superseded: Option<Superseded>,
    /// What other sources have, and the base lacks.
    losses: Vec<Loss>,
}

impl Combined {
    /// Refuses to lose a key that is not among `deleted`, or a policy unless the operator gives one.
    /// `how_to_ignore` says how the calling command leaves out a source.
    pub fn check_nothing_is_lost(
        &self,
        deleted: &BTreeSet<PublicKey>,
        is_policy_replaced: bool,
        how_to_ignore: &str,
    ) -> Result<(), Error> {
        let lost: Vec<String> = self
            .losses
            .iter()
            .filter_map(|loss| loss.undecided(deleted, is_policy_replaced))
            .collect();
        let Some(base) = self.reports.first().filter(|_| !lost.is_empty()) else {
            return Ok(());
        };

        bail!(
            "keys and policy would come from {}, which lacks what other sources have: {}. If disks \
             have gone back in time, {how_to_ignore}, and name with --deleted any key that was \
             deleted on them since. Otherwise give up those keys with --deleted, and choose the \
             policy with --policy",
            base.name,
            lost.join("; ")
        )
    }

    /// Every member of the old cluster that a source names, unless the base has seen it leave.
    pub fn members(&self) -> BTreeSet<u64> {
        let cluster = self.identity.as_ref().map(|identity| identity.cluster_id);
        let named = self.restored.old_members.iter();
        named
            .filter(|member| Some(member.cluster) == cluster)
            .map(|member| member.node)
            .filter(|node| {
                self.state
                    .node_record(*node)
                    .is_none_or(|record| !record.retired)
            })
            .collect()
    }

    /// Whether no key of the state can have been deleted, or have got another signer.
    pub fn knows_all_deletions(&self, now_ms: u64) -> bool {
        let mut reports = self.reports.iter();
        let base = reports
            .find(|report| report.base && report.kind == "survivor" && self.superseded.is_none());
        base.is_some_and(|base| {
            knows_all_deletions(
                &self.members(),
                &self.disks,
                now_ms.saturating_sub(base.newest_ms),
            )
        })
    }
}

/// A source that contains only histories, and no keys.
#[derive(Debug, Clone)]
pub struct Records {
    /// The file or the database's location, for display.
    pub name: String,
    /// The kind of source.
    pub kind: RecordsKind,
    /// Its histories.
    pub histories: Vec<HistoryImport>,
    /// The cluster that they belong to, if the source names it.
    pub identity: Option<ClusterIdentity>,
    /// When its newest record was written, milliseconds since the Unix epoch; 0 if it does not say.
    pub newest_ms: u64,
    /// Key deletions that the source recorded.
    pub removed: Vec<Removal>,
    /// Keys that the cluster held at the end of these records.
    pub held: Vec<PublicKey>,
}

/// A key that was deleted, as an archive has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Removal {
    /// The validator.
    pub public_key: PublicKey,
    /// The index of the deletion in the log of the base's cluster; `None` if a later cluster
    /// deleted the key.
    pub index: Option<u64>,
}

/// The kind of a source of histories.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordsKind {
    /// An interchange file (EIP-3076).
    Interchange,
    /// The archive in a database.
    Archive,
}

/// The contribution of one source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct SourceReport {
    /// The file or directory, or where the database is.
    pub name: String,
    /// `backup`, `survivor`, `interchange` or `archive`.
    pub kind: &'static str,
    /// Whether keys and policy were taken from it.
    pub base: bool,
    /// Whether its log carries a different digest than its entries produce; the operator accepted
    /// that.
    pub diverged: bool,
    /// Its last log position.
    pub position: Option<LogPosition>,
    /// Its newest time, in milliseconds since the Unix epoch; 0 if it has none.
    pub newest_ms: u64,
    /// Entries at the end of its log that were not known to be committed. They are applied anyway.
    pub uncommitted: u64,
    /// Its highest watermarks.
    pub maxima: Maxima,
    /// Validators whose history it raised above what the sources before it knew.
    pub raised: u64,
}

/// Puts all sources together. Without a backup or a survivor there are histories, and no keys.
pub fn combine(mut sources: Vec<Source>, records: Vec<Records>) -> Result<Combined, Error> {
    check_same_cluster(&sources)?;

    // Put the best base first: the source with the highest log position. Diverged sources come
    // last, and at the same position a survivor comes before a backup.
    sources.sort_by_key(|source| {
        std::cmp::Reverse((
            source.diverged.is_none(),
            source.position,
            source.kind == SourceKind::Survivor,
        ))
    });
    let base = choose_base(&sources);
    if base > 0 {
        sources[..=base].rotate_right(1);
    }
    let base_index = sources
        .first()
        .and_then(|base| base.position)
        .map(|position| position.index);

    let disks = sources.iter().filter_map(|source| source.node).collect();
    let superseded = sources.iter().find_map(|source| source.superseded.clone());

    let mut restored = Restored::default();
    let (mut state, identity, mut reports) = match sources.first() {
        Some(base) => {
            let report = source_report(base, true, Maxima::of(&base.state).validators);
            restored.merge(base.restored.clone());
            (
                base.state.clone(),
                Some(base.identity.clone()),
                vec![report],
            )
        }
        None if records.is_empty() => {
            bail!(
                "no backup, survivor, archive or interchange file was given: specify every \
                 source that you still have"
            )
        }
        None => {
            let identity = records.iter().find_map(|records| records.identity.clone());
            (empty_state(identity.clone()), identity, Vec::new())
        }
    };

    let mut removed = Vec::new();
    for source in sources.iter().skip(1) {
        let deleted = deleted_since(&source.state, &state);

        removed.extend(deleted.iter().filter(|key| state.holds(key)));
        delete_keys(&mut state, &deleted);
        let raised = merge_histories(&mut state, &source.name, source.state.histories().collect())?;
        reports.push(source_report(source, false, raised));
        restored.merge(source.restored.clone());
    }
    let losses = losses(&state, &sources);

    let mut missing = Vec::new();
    for Records {
        name,
        kind,
        histories,
        newest_ms,
        removed: removals,
        held,
        ..
    } in records
    {
        removed.extend(apply_removals(&mut state, base_index, &removals));
        missing.extend(held.into_iter().filter(|key| !state.holds(key)));
        let maxima = maxima_of(&histories);
        let raised = merge_histories(&mut state, &name, histories)?;

        restored.merge(Restored {
            newest_ms,
            newest_of: name.clone(),
            ..Restored::default()
        });

        let kind = match kind {
            RecordsKind::Interchange => "interchange",
            RecordsKind::Archive => "archive",
        };
        reports.push(SourceReport {
            name,
            kind,
            base: false,
            diverged: false,
            position: None,
            newest_ms,
            uncommitted: 0,
            maxima,
            raised,
        });
    }

    // The archive names its cluster, but no members.
    restored
        .further
        .clusters
        .extend(identity.as_ref().map(|identity| identity.cluster_id));

    let maxima = Maxima::of(&state);
    Ok(Combined {
        identity,
        state,
        reports,
        maxima,
        restored,
        removed,
        missing,
        disks,
        superseded,
        losses,
    })
}

/// The keys that stay deleted in `state`, by a deletion that `base` has not seen.
pub fn deleted_since(state: &State, base: &State) -> Vec<PublicKey> {
    let keys = state.validators().map(|(key, _)| *key);
    keys.filter(|key| state.deletions(key) > base.deletions(key) && !state.holds(key))
        .collect()
}

/// An empty state that accepts histories. Its identity does not matter: it is replaced by the new
/// cluster's.
fn empty_state(identity: Option<ClusterIdentity>) -> State {
    let placeholder = || ClusterIdentity {
        cluster_id: ClusterId([0; 16]),
        network: String::new(),
        genesis_validators_root: Root([0; 32]),
    };
    let commands = vec![Command::Initialise(identity.unwrap_or_else(placeholder))];

    let mut state = State::default();
    state.apply(&CommandBatch {
        proposed_at_ms: 0,
        checkpoint: None,
        commands,
    });
    state
}

fn check_same_cluster(sources: &[Source]) -> Result<(), Error> {
    let Some((first, others)) = sources.split_first() else {
        return Ok(());
    };

    let Source {
        name: first,
        identity: expected,
        ..
    } = first;
    for Source {
        name: other,
        identity: found,
        ..
    } in others
    {
        if found.cluster_id != expected.cluster_id {
            bail!(
                "{other} belongs to cluster {}, but {first} belongs to cluster {}; restore one \
                 cluster at a time",
                found.cluster_id,
                expected.cluster_id
            );
        }
        if found.genesis_validators_root != expected.genesis_validators_root {
            bail!(
                "{other} signs for the chain {}, but {first} signs for the chain {}",
                found.genesis_validators_root,
                expected.genesis_validators_root
            );
        }
    }

    Ok(())
}

/// Deletes the keys that were deleted after the base was made, and returns those that the state
/// held. Each deletion is recorded as in a running cluster, so that a key source that still offers
/// the key does not import it again.
fn apply_removals(
    state: &mut State,
    base_index: Option<u64>,
    removals: &[Removal],
) -> Vec<PublicKey> {
    let is_later = |removal: &&Removal| removal.index.is_none_or(|index| Some(index) > base_index);
    let removed_after_base = removals
        .iter()
        .filter(is_later)
        .map(|removal| removal.public_key);
    let deleted: Vec<PublicKey> = removed_after_base
        .filter(|key| state.holds(key) || state.deletions(key) == 0)
        .collect();

    let previously_held = deleted
        .iter()
        .filter(|key| state.holds(key))
        .copied()
        .collect();

    delete_keys(state, &deleted);
    previously_held
}

/// Deletes keys from a state that is being assembled. The deletion of a key that it does not hold
/// is recorded too, because a key source may still offer it.
pub fn delete_keys(state: &mut State, keys: &[PublicKey]) {
    // Only a held key can be deleted, so an empty placeholder is imported for a missing one.
    let data_key = DataKey {
        // Threshold keys name the id of all zeros.
        id: [0xff; 16],
        sealer: String::new(),
        wrapped: Vec::new(),
    };

    let mut commands = vec![Command::AddDataKey(data_key.clone())];
    for key in keys.iter().filter(|key| !state.holds(key)) {
        commands.push(Command::ImportKey {
            sealed: SealedKey {
                format: 1,
                public_key: *key,
                data_key: data_key.id,
                nonce: [0; 12],
                ciphertext: Vec::new(),
            },
            history: None,
            deletions_seen: state.deletions(key),
        });
    }
    for key in keys {
        commands.push(Command::DeleteKey {
            public_key: *key,
            deletions_seen: state.deletions(key),
        });
    }
    commands.push(Command::RemoveDataKey(data_key.id));
    state.apply(&CommandBatch {
        proposed_at_ms: 0,
        checkpoint: None,
        commands,
    });
}

/// Merges by the same rule as an import. Returns how many histories were raised.
fn merge_histories(
    state: &mut State,
    name: &str,
    histories: Vec<HistoryImport>,
) -> Result<u64, Error> {
    let commands: Vec<Command> = histories.into_iter().map(Command::ImportHistory).collect();
    let applied = state.apply(&CommandBatch {
        proposed_at_ms: 0,
        checkpoint: None,
        commands,
    });

    let mut raised = 0;
    for outcome in &applied.outcomes {
        let Outcome::HistoryMerged {
            raised: was_raised, ..
        } = outcome
        else {
            bail!("the history of {name} was not merged: {outcome:?}");
        };
        raised += u64::from(*was_raised);
    }

    Ok(raised)
}

fn source_report(source: &Source, base: bool, raised: u64) -> SourceReport {
    let kind = match source.kind {
        SourceKind::Backup => "backup",
        SourceKind::Survivor => "survivor",
    };
    SourceReport {
        name: source.name.clone(),
        kind,
        base,
        diverged: source.diverged.is_some(),
        position: source.position,
        newest_ms: source.restored.newest_ms,
        uncommitted: source.uncommitted,
        maxima: source.maxima(),
        raised,
    }
}

fn maxima_of(histories: &[HistoryImport]) -> Maxima {
    Maxima {
        validators: histories.len() as u64,
        slot: histories
            .iter()
            .filter_map(|history| Some(history.block?.slot))
            .max(),
        source: histories
            .iter()
            .filter_map(|history| Some(history.attestation?.max_source_epoch))
            .max(),
        target: histories
            .iter()
            .filter_map(|history| Some(history.attestation?.max_target_epoch))
            .max(),
    }
}
