//! The hand-back: moves validators from the cluster to Web3Signer. A key is enabled there only after the
//! cluster has deleted it, and together with the history that the deletion returns.

use super::report::{ERROR, LEFT, MOVES, MoveReport, UNCHANGED, move_all};
use super::sides::{Sides, fetch_cluster_history};
use super::signers::MoveDecision;
use super::{MoveRequest, preflight};
use crate::console::{Console, Event, MoveOutcome, Question, Stage};
use crate::import::BATCH;
use consigner_base::bail;
use consigner_base::error::{Context as _, Result, one_line};
use consigner_client::job::JobResult;
use consigner_client::{CallError, RETRY_TIMEOUT, keys, retry};
use consigner_postgres::web3signer::Web3SignerError;
use consigner_postgres::web3signer::moves::{self, Way};
use consigner_rules::PublicKey;
use consigner_rules::interchange::Interchange;
use consigner_wire::{Deletion, Held};

const BLOCKED: &str = "it is blocked, because another signer was seen with it or with a key of its group, and \
     Web3Signer would sign beside that one. Stop that signer, run `consigner cluster resume`, and repeat \
     this command";

pub async fn hand_back(
    request: MoveRequest,
    selected: Vec<PublicKey>,
    console: &dyn Console,
) -> JobResult<MoveReport> {
    let dry_run = request.dry_run;
    let sides = Sides::read(request.database, request.client, Way::Back).await?;
    let mut report = MoveReport {
        dry_run,
        ..MoveReport::default()
    };

    let mut leaving = Vec::new();
    let mut already_moved = Vec::new();
    for key in selected {
        match sides.signers.decide_hand_back(&key) {
            MoveDecision::Moves if has_third_signer(&sides, &key) => {
                report.add(
                    MoveOutcome::new(key, LEFT, Some(BLOCKED.to_owned())),
                    console,
                );
            }
            MoveDecision::Moves => leaving.push(key),
            MoveDecision::Unchanged => already_moved.push(key),
            MoveDecision::Left(reason) => {
                let dispute = sides.view.dispute(&key);
                report.add(
                    MoveOutcome::new(key, LEFT, dispute.or(Some(reason))),
                    console,
                );
            }
        }
    }

    let preflight_result = preflight::check(
        &sides,
        Way::Back,
        &leaving,
        &already_moved,
        &mut report,
        console,
    )
    .await;
    let refused = preflight_result.context("nothing was changed")?.refused;
    leaving.retain(|key| !refused.contains_key(key));
    refused
        .into_iter()
        .for_each(|(key, reason)| report.add(MoveOutcome::new(key, LEFT, Some(reason)), console));

    if !leaving.is_empty() {
        // Deleting an empty list checks whether this operator may delete keys.
        keys::delete(&sides.client, &[])
            .await
            .context("nothing was changed")?;
    }

    if dry_run {
        already_moved
            .into_iter()
            .for_each(|key| report.add(MoveOutcome::new(key, UNCHANGED, None), console));
        leaving
            .into_iter()
            .for_each(|key| report.add(MoveOutcome::new(key, MOVES, None), console));
        return Ok(report);
    }

    if !leaving.is_empty() {
        console.confirm(Question::HandBack(&leaving))?;
    }

    for batch in already_moved.chunks(BATCH) {
        let merged = merge_history(&sides, batch, console).await.context(
            "could not merge the cluster's history into Web3Signer's database, so Web3Signer \
                 may sign without it; repeat the command",
        );
        for key in batch {
            report.add(
                match &merged {
                    Ok(()) => MoveOutcome::new(*key, UNCHANGED, None),
                    Err(error) => MoveOutcome::new(*key, LEFT, Some(error.to_string())),
                },
                console,
            );
        }
    }

    let move_or_report = async |batch: &[PublicKey]| match move_batch(&sides, batch, console).await
    {
        Ok(outcomes) => outcomes,
        Err((status, reason)) => batch
            .iter()
            .map(|key| MoveOutcome::new(*key, status, Some(reason.clone())))
            .collect(),
    };
    move_all(&mut report, console, &leaving, |key| *key, move_or_report).await;
    Ok(report)
}

/// Whether doppelganger protection has seen a signer for the key that is neither the cluster nor
/// Web3Signer. If Web3Signer has the key enabled, it is taken to be the signer that was seen.
fn has_third_signer(sides: &Sides, key: &PublicKey) -> bool {
    matches!(sides.hold_of(key), Some(Held::Blocked | Held::Seen))
        && !sides.signers.is_enabled_in_web3signer(key)
}

/// Merges into Web3Signer's database the history of keys that left the cluster earlier, in case
/// they were moved without it.
async fn merge_history(sides: &Sides, keys: &[PublicKey], console: &dyn Console) -> Result<()> {
    let history = if sides.client.has_threshold_keys() {
        // Delete the keys again. Only the log says that they have left, and a deletion in the log does not
        // stop their holders.
        let deletion = keys::delete(&sides.client, keys).await?;
        for (key, result) in keys.iter().zip(deletion.data) {
            if result.status == "error" {
                bail!("{}", result.message.unwrap_or_default());
            }
            if let Some(remark) = result.message {
                console.tell(Event::Warning(&format!("{key}: {remark}")));
            }
        }
        Interchange::parse(deletion.slashing_protection)?
    } else {
        fetch_cluster_history(&sides.client, keys, None).await?
    };
    Ok(retry(RETRY_TIMEOUT, Web3SignerError::is_transient, || {
        moves::merge(&sides.database, &history)
    })
    .await?)
}

/// Moves one batch. The error is the status and message that apply to all its keys.
async fn move_batch(
    sides: &Sides,
    keys: &[PublicKey],
    console: &dyn Console,
) -> std::result::Result<Vec<MoveOutcome>, (&'static str, String)> {
    let Sides {
        database,
        client,
        cluster,
        signers,
        ..
    } = sides;
    let held: Vec<PublicKey> = keys
        .iter()
        .filter(|key| signers.is_in_cluster(key))
        .copied()
        .collect();

    // Keys that left the cluster earlier are already recorded in the database.
    if !held.is_empty() {
        let mut history = fetch_cluster_history(client, &held, None)
            .await
            .map_err(|error| not_moved_error(&error.to_string()))?;
        // With threshold keys, write no records yet; the deletion below returns them. Any member can forge
        // a record in the log, and the database keeps the first signing root that it gets. A forged root
        // would let Web3Signer sign a conflicting message as if it were a repeat.
        if client.has_threshold_keys() {
            history = Interchange::new(*history.genesis_validators_root());
        }
        moves::prepare_move_back(database, cluster, &held, &history)
            .await
            .map_err(|error| not_moved_error(&one_line(&error)))?;
    }

    console.tell(Event::Moving(keys.len(), Stage::Deleting));

    let deleted = retry(RETRY_TIMEOUT, CallError::is_transient, || {
        keys::delete(client, keys)
    })
    .await;

    let Deletion {
        data,
        slashing_protection,
    } = deleted.map_err(|error| unknown_outcome_error(&one_line(&error)))?;
    let history = Interchange::parse(slashing_protection)
        .map_err(|error| unknown_outcome_error(&one_line(&error)))?;
    let (failed, removed): (Vec<_>, Vec<_>) = keys
        .iter()
        .zip(data)
        .partition(|(_, result)| result.status == "error");
    let (removed, remarks): (Vec<PublicKey>, Vec<_>) = removed
        .into_iter()
        .map(|(key, result)| (*key, result.message))
        .unzip();

    console.tell(Event::Moving(removed.len(), Stage::EnablingInWeb3Signer));
    let times_without_signer = retry(RETRY_TIMEOUT, Web3SignerError::is_transient, || {
        moves::switch_on(database, &removed, &history)
    })
    .await
    .map_err(|error| unknown_outcome_error(&one_line(&error)))?;

    let mut outcomes = Vec::new();
    for (key, remark) in removed.iter().zip(remarks) {
        let without_signer = times_without_signer
            .get(key)
            .filter(|_| !signers.can_sign_on_both_sides(key))
            .copied();
        outcomes.push(MoveOutcome::moved(*key, without_signer, remark));
    }
    outcomes.extend(
        failed
            .into_iter()
            .map(|(key, result)| MoveOutcome::new(*key, ERROR, result.message)),
    );
    Ok(outcomes)
}

/// The status and message for a batch that failed before the cluster stopped signing.
fn not_moved_error(reason: &str) -> (&'static str, String) {
    (
        LEFT,
        format!("not moved, because it could not be handed over: {reason}"),
    )
}

/// The status and message for a batch that failed after the cluster may have stopped signing.
fn unknown_outcome_error(reason: &str) -> (&'static str, String) {
    (
        ERROR,
        format!("this validator may have no signer; repeat the command: {reason}"),
    )
}
