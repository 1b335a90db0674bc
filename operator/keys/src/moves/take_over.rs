//! The take-over: moves validators from Web3Signer to the cluster. A key is imported only after it is
//! disabled in Web3Signer's database, so that the history read from there is complete.

use super::MoveRequest;
use super::database::{database_warnings, describe_validators};
use super::preflight::{self, Preflight};
use super::report::{ERROR, LEFT, MOVED, MOVES, MoveReport, UNCHANGED, move_all};
use super::sides::Sides;
use super::signers::{MoveDecision, Signers};
use super::transfer::{REFUSED, Transfer};
use crate::console::{Console, MoveOutcome, Question};
use crate::import::{BATCH, Importer, OpenedKey, Supply, decrypt_next};
use consigner_base::error::{Context as _, Result, one_line};
use consigner_client::job::JobResult;
use consigner_client::keys::ImportTerms;
use consigner_key_services::fetcher;
use consigner_keys::DecryptPool;
use consigner_keys::source::{Loading, LoosePermissions};
use consigner_node::source::{self, Gathered};
use consigner_postgres::web3signer::SignerRecords;
use consigner_postgres::web3signer::moves::Way;
use consigner_rules::PublicKey;
use consigner_wire::{Held, KeyStatus};
use std::sync::Arc;

/// A database that is in use has an attestation within this many epochs (about an hour on mainnet);
/// an older one triggers a warning.
const AGE_EPOCHS_MAX: u64 = 10;

/// Moves the keys of `supply` from Web3Signer to the cluster. `accept` names the keys to move although the
/// cluster has deleted them.
pub async fn take_over(
    request: MoveRequest,
    supply: &Supply,
    accept: &[PublicKey],
    console: &dyn Console,
) -> JobResult<MoveReport> {
    let dry_run = request.dry_run;
    let sides = Sides::read(request.database, request.client, Way::Over).await?;
    let Sides {
        database,
        web3signer_records,
        client,
        cluster,
        signers,
        ..
    } = &sides;

    let mut importer = supply.importer(client).await?;
    importer
        .check_and_rank_nodes(console)
        .await
        .context("nothing was changed")?;

    let mut report = MoveReport {
        dry_run,
        ..MoveReport::default()
    };
    database_warnings(web3signer_records, AGE_EPOCHS_MAX)
        .into_iter()
        .for_each(|warning| report.warn(warning, console));

    // Decrypt before anything is disabled: a key that fails to decrypt could not be imported
    // afterwards.
    let gathered = source::gather(&supply.sources, LoosePermissions::Warn).await;
    gathered
        .leftovers
        .iter()
        .for_each(|leftover| report.warn(leftover.to_string(), console));

    let (mut opened, outcomes) =
        decrypt_moving_keys(gathered, supply.pool.clone(), signers, console).await;
    let (mut unchanged, skipped): (Vec<_>, Vec<_>) = outcomes
        .into_iter()
        .partition(|outcome| outcome.status == UNCHANGED);
    skipped
        .into_iter()
        .for_each(|outcome| report.add(outcome, console));

    // Keys of an interrupted move come first: they may be without a signer.
    opened.sort_by_key(|opened| signers.is_enabled_in_web3signer(&opened.public_key));

    let mut keys: Vec<PublicKey> = opened.iter().map(|opened| opened.public_key).collect();
    let preflight_result =
        run_preflight(&sides, &importer, &keys, accept, &mut report, console).await;
    let Preflight {
        root,
        refused,
        behind,
        ..
    } = preflight_result.context("nothing was changed")?;

    keys.retain(|key| !refused.contains_key(key));
    opened.retain(|opened| !refused.contains_key(&opened.public_key));
    unchanged.retain(|outcome| outcome.pubkey.is_none_or(|key| !refused.contains_key(&key)));
    refused
        .into_iter()
        .for_each(|(key, reason)| report.add(refusal_outcome(signers, key, &reason), console));
    report.warn_of_keys_left_behind(web3signer_records, &keys, console);

    if !dry_run && !keys.is_empty() {
        console.confirm(Question::TakeOver {
            keys: &keys,
            has_shares: client.has_threshold_keys(),
        })?;
    }

    if dry_run {
        keys.into_iter()
            .for_each(|key| report.add(MoveOutcome::new(key, MOVES, None), console));
    } else {
        for batch in behind.chunks(BATCH) {
            let merged = importer
                .merge(&sides.web3signer_history_of(batch, root).to_json())
                .await;
            if let Err(error) = merged.context(
                "could not merge Web3Signer's history, so the cluster signs without it; \
                     repeat the command",
            ) {
                unchanged.retain(|outcome| outcome.pubkey.is_none_or(|key| !batch.contains(&key)));
                batch.iter().for_each(|key| {
                    report.add(
                        MoveOutcome::new(*key, LEFT, Some(error.to_string())),
                        console,
                    )
                });
            }
        }

        let transfer = Transfer {
            database,
            importer: &importer,
            cluster,
            root,
            accept,
            console,
        };
        let public_key_of = |opened: &OpenedKey| opened.public_key;
        move_all(
            &mut report,
            console,
            &opened,
            public_key_of,
            async |batch: &[OpenedKey]| {
                let outcomes = transfer.move_batch(batch).await.into_iter();
                outcomes
                    .map(|outcome| check_hold(&sides, outcome))
                    .collect()
            },
        )
        .await;
        report.encryption = importer.weakest_encryption();
    }

    unchanged
        .into_iter()
        .for_each(|outcome| report.add(check_can_sign(&sides, outcome), console));
    Ok(report)
}

/// Runs the preflight, and adds the keys and histories that the cluster would refuse.
async fn run_preflight(
    sides: &Sides,
    importer: &Importer,
    moving: &[PublicKey],
    accept: &[PublicKey],
    report: &mut MoveReport,
    console: &dyn Console,
) -> Result<Preflight> {
    // These keys are already in the cluster, so they need their history even if their keystores
    // were not found.
    let already_moved: Vec<PublicKey> = sides
        .signers
        .known_to_both()
        .filter(|key| !moving.contains(key))
        .collect();
    let mut result =
        preflight::check(sides, Way::Over, moving, &already_moved, report, console).await?;

    importer.refresh_justified().await?;
    for batch in [moving, &result.behind].concat().chunks(BATCH) {
        let history = sides.web3signer_history_of(batch, result.root).to_json();
        let terms = ImportTerms {
            is_signer_stopped: batch.iter().all(|key| {
                sides.signers.is_enabled_in_web3signer(key) || sides.signers.is_in_cluster(key)
            }),
            ..importer.terms(Some(&history), accept)
        };
        result
            .refused
            .extend(objections(importer, batch, terms).await?);
    }
    // These keys may have arrived and been deleted since. Web3Signer's history ends before such a deletion
    // and must not bring the key back, so check them without it.
    for batch in result.may_have_arrived.chunks(BATCH) {
        let terms = importer.terms(None, accept);
        result
            .refused
            .extend(objections(importer, batch, terms).await?);
    }

    result
        .behind
        .retain(|key| !result.refused.contains_key(key));
    Ok(result)
}

async fn objections(
    importer: &Importer,
    batch: &[PublicKey],
    terms: ImportTerms<'_>,
) -> Result<Vec<(PublicKey, String)>> {
    let parse = |KeyStatus {
                     pubkey, message, ..
                 }| {
        let key = pubkey
            .and_then(|key| key.parse().ok())
            .context("the cluster rejected a key but did not report which one")?;
        Ok((key, message.unwrap_or_default()))
    };
    importer
        .rejected_keys(batch, terms)
        .await?
        .into_iter()
        .map(parse)
        .collect()
}

/// Turns the outcome into an error if the cluster lists a threshold key but too few holders have a share,
/// as after a restore. Otherwise checks the key's hold.
fn check_can_sign(sides: &Sides, outcome: MoveOutcome) -> MoveOutcome {
    match outcome
        .pubkey
        .and_then(|key| sides.view.keys().get_key_value(&key))
    {
        Some((key, entry)) if entry.custody().is_logged() && entry.spare_holders(0).is_none() => {
            let reason = "it is in the cluster, but too few holders can sign with it: see `consigner cluster status`, and \
                 run `consigner keys repair`";
            MoveOutcome::new(*key, ERROR, Some(reason.to_owned()))
        }
        Some(_) | None => check_hold(sides, outcome),
    }
}

/// Adds the key's doppelganger hold to its outcome, because a key that the cluster had before the move
/// keeps its hold. A blocked key becomes an error.
fn check_hold(sides: &Sides, outcome: MoveOutcome) -> MoveOutcome {
    let hold = outcome.pubkey.and_then(|key| sides.hold_of(&key));
    let (status, message) = match hold.filter(|_| [MOVED, UNCHANGED].contains(&outcome.status)) {
        None => return outcome,
        Some(Held::Waiting) => (
            outcome.status,
            "doppelganger protection still holds it; `consigner cluster status` says until when",
        ),
        Some(Held::Blocked | Held::Seen) => (
            ERROR,
            "it is in the cluster, but blocked, because another signer was seen. If that was Web3Signer, \
             run `consigner cluster resume` once all keys have moved",
        ),
    };
    MoveOutcome {
        status,
        message: Some(message.to_owned()),
        seconds_without_signer: None,
        ..outcome
    }
}

fn refusal_outcome(signers: &Signers, key: PublicKey, reason: &str) -> MoveOutcome {
    if signers.is_in_cluster(&key) || signers.is_enabled_in_web3signer(&key) {
        MoveOutcome::new(
            key,
            LEFT,
            Some(format!(
                "not moved, because the cluster refuses it: {reason}"
            )),
        )
    } else {
        // Left over from an interrupted move.
        MoveOutcome::new(key, ERROR, Some(format!("{REFUSED}: {reason}")))
    }
}

impl MoveReport {
    /// Warns about validators that stay in Web3Signer, so that the operator does not point their
    /// validator client at the cluster.
    fn warn_of_keys_left_behind(
        &mut self,
        web3signer_records: &SignerRecords,
        moving: &[PublicKey],
        console: &dyn Console,
    ) {
        let is_covered = |key: &PublicKey| {
            moving.contains(key) || self.data.iter().any(|outcome| outcome.pubkey == Some(*key))
        };

        let enabled = web3signer_records
            .validators
            .iter()
            .filter(|validator| validator.enabled)
            .map(|validator_row| validator_row.public_key);
        let left_behind: Vec<PublicKey> = enabled.filter(|key| !is_covered(key)).collect();
        if !left_behind.is_empty() {
            self.warn(
                format!(
                    "{} stay in Web3Signer, because their keystores were not found",
                    describe_validators(&left_behind)
                ),
                console,
            );
        }
    }
}

/// Decrypts the keys that move, and returns the outcomes of all others.
async fn decrypt_moving_keys(
    gathered: Gathered,
    pool: DecryptPool,
    signers: &Arc<Signers>,
    console: &dyn Console,
) -> (Vec<OpenedKey>, Vec<MoveOutcome>) {
    let mut outcomes: Vec<MoveOutcome> = gathered
        .failures()
        .map(|(source, error)| load_failure(None, source, &one_line(error)))
        .collect();
    let mut moving: Vec<OpenedKey> = Vec::new();

    let shared_signers = Arc::clone(signers);
    let stays = move |key: &PublicKey| shared_signers.decide_take_over(key) != MoveDecision::Moves;
    let mut loading = Loading::new(gathered.candidates, pool, Some(fetcher()), stays);

    while let Some(opened) = decrypt_next(&mut loading, console).await {
        match opened {
            // The public key of a wallet or vault entry is known only after decryption.
            Ok(key) => {
                match MoveOutcome::from_decision(
                    key.public_key,
                    signers.decide_take_over(&key.public_key),
                ) {
                    Some(key_outcome) => outcomes.push(key_outcome),
                    None => moving.push(key),
                }
            }
            Err(key_outcome) if key_outcome.status == ERROR => {
                outcomes.push(load_failure(
                    key_outcome.pubkey,
                    &key_outcome.origin,
                    key_outcome.message.as_deref().unwrap_or_default(),
                ));
            }
            // Not decrypted, because it does not move or is a second copy of a key that does.
            Err(key_outcome) => {
                let outcome = key_outcome.pubkey.and_then(|key| {
                    MoveOutcome::from_decision(key, signers.decide_take_over(&key))
                });
                outcomes.extend(outcome);
            }
        }
    }

    (moving, outcomes)
}

/// The outcome for a key or key source that could not be read or decrypted.
fn load_failure(pubkey: Option<PublicKey>, origin: &str, reason: &str) -> MoveOutcome {
    MoveOutcome {
        pubkey,
        status: LEFT,
        message: Some(format!("{origin}: {reason}")),
        seconds_without_signer: None,
    }
}
