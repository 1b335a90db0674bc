//! `consigner keys take-over`: validators leave Web3Signer and sign in the cluster.

use super::preflight::{self, Preflight};
use super::report::{ERROR, LEFT, MOVES, MoveOutcome, MoveReport, UNCHANGED, move_all};
use super::sides::{Sides, SidesArgs};
use super::signers::{MoveDecision, Signers};
use super::transfer::{REFUSED, Transfer};
use crate::confirm::confirmed;
use crate::enclave::EnclaveArgs;
use crate::exit::{CommandResult, usage};
use crate::history::{database_warnings, validators};
use crate::keys::harden;
use crate::keys::import::{BATCH, Importer, OpenedKey, SourceArgs, open_next};
use crate::output;
use crate::progress::Progress;
use clap::Args;
use consigner_api::wire::KeyStatus;
use consigner_base::error::{Context as _, Result, one_line};
use consigner_keys::DecryptPool;
use consigner_keys::source::{Loading, LoosePermissions, fetcher};
use consigner_node::source::{self, Gathered};
use consigner_rules::PublicKey;
use consigner_storage::web3signer::SignerRecords;
use consigner_storage::web3signer::moves::Way;
use std::sync::Arc;

/// A database that is in use has an attestation within this many epochs (about an hour on mainnet);
/// an older one triggers a warning.
const AGE_MAX: u64 = 10;

const EXAMPLES: &str = "Examples:
  consigner keys take-over --dir cluster --web3signer-config ./key-configs --dry-run \\
      --web3signer-db postgres://web3signer@db.example:5432/web3signer --db-ca ca.pem --db-password-file password
  consigner keys take-over --endpoint https://node1:9000,https://node2:9000 --ca ca.pem --cert admin.pem \\
      --key admin-key.pem --from ./keystores --password-file ./password --yes \\
      --web3signer-db postgres://web3signer@db.example:5432/web3signer --db-ca ca.pem --db-password-file password

Web3Signer keeps running. Each validator is first disabled in Web3Signer's database, which stops
every instance that uses that database. Only then, about a second later, does the cluster start
signing with the key, and only above the slots and epochs that Web3Signer signed. The first key
is moved on its own; if that fails, the others are not moved. A Web3Signer without slashing
protection, or with another database, would keep signing: make sure that there is none.

The command may be stopped and repeated at any time; `consigner keys hand-back` reverses it.
Exit codes: 0 every key signs in the cluster, 1 none does, 2 usage, 3 some do not (each is
reported with the reason).";

/// `consigner keys take-over`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, mut_arg("web3signer_db", |database| database.required(true)))]
pub(in crate::keys) struct TakeOverArgs {
    #[command(flatten)]
    sides: SidesArgs,
    /// Move these keys (comma-separated) even if the cluster deleted them and does not know what
    /// they have signed since
    #[arg(long, value_name = "PUBKEY", value_delimiter = ',')]
    accept: Vec<PublicKey>,
    /// Highest epoch that your beacon nodes have justified; needed if the chain is stalled and a
    /// key has no recent history
    #[arg(long, value_name = "EPOCH")]
    justified_epoch: Option<u64>,
    #[command(flatten)]
    enclave: EnclaveArgs,
    #[command(flatten)]
    source: SourceArgs,
}

pub(in crate::keys) async fn main(mut args: TakeOverArgs) -> CommandResult {
    harden();
    args.source.take_aws_profile(&mut args.sides.access);
    let config = args.source.config().map_err(usage)?;
    let SidesArgs { dry_run, yes, .. } = &args.sides;

    let sides = args.sides.read(Way::Over).await?;
    let Sides {
        database,
        found,
        client,
        cluster,
        signers,
    } = &sides;

    let mut importer = Importer::new(
        client,
        args.enclave.trust(&args.sides.access)?,
        args.justified_epoch,
    );
    importer.survey().await.context("nothing was changed")?;

    let mut report = args.sides.report();
    database_warnings(found, AGE_MAX)
        .into_iter()
        .for_each(|warning| report.warn(warning));

    // Decrypt before anything is disabled: a key that fails to decrypt could not be imported
    // afterwards.
    let gathered = source::gather(&config, LoosePermissions::Warn).await;
    gathered
        .leftovers
        .iter()
        .for_each(|leftover| report.warn(leftover.to_string()));

    let (mut ready, lines) = open(gathered, args.source.pool(), signers).await;
    let (mut unchanged, left): (Vec<_>, Vec<_>) =
        lines.into_iter().partition(|line| line.status == UNCHANGED);
    left.into_iter().for_each(|line| report.add(line));

    // Keys of an interrupted move come first: they may be without a signer.
    ready.sort_by_key(|ready| signers.is_enabled_in_web3signer(&ready.public_key));

    let mut keys: Vec<PublicKey> = ready.iter().map(|ready| ready.public_key).collect();
    let preflight_result = check(&sides, &importer, &keys, &args.accept, &mut report).await;
    let Preflight {
        root,
        refused,
        behind,
    } = preflight_result.context("nothing was changed")?;

    keys.retain(|key| !refused.contains_key(key));
    ready.retain(|ready| !refused.contains_key(&ready.public_key));
    unchanged.retain(|line| line.pubkey.is_none_or(|key| !refused.contains_key(&key)));
    refused
        .into_iter()
        .for_each(|(key, reason)| report.add(refusal(signers, key, &reason)));
    report.warn_of_keys_left_behind(found, &keys);

    if !*dry_run && !keys.is_empty() {
        let question = format!(
            "{} will leave Web3Signer, have no signer for about a second, and then sign in the \
             cluster. Every Web3Signer that has these keys must use this database.",
            validators(&keys)
        );
        confirmed(*yes, &question)?;
    }

    if *dry_run {
        keys.into_iter()
            .for_each(|key| report.add(MoveOutcome::new(key, MOVES, None)));
    } else {
        for batch in behind.chunks(BATCH) {
            let merged = importer
                .merge(&sides.web3signer_history_of(batch, root).to_json())
                .await;
            if let Err(error) =
                merged.context("the cluster signs without Web3Signer's history; repeat the command")
            {
                unchanged.retain(|line| line.pubkey.is_none_or(|key| !batch.contains(&key)));
                batch.iter().for_each(|key| {
                    report.add(MoveOutcome::new(*key, LEFT, Some(error.to_string())))
                });
            }
        }

        let transfer = Transfer {
            database,
            importer: &importer,
            cluster,
            root,
            accept: &args.accept,
        };
        let public_key_of = |ready: &OpenedKey| ready.public_key;
        move_all(
            &mut report,
            &ready,
            public_key_of,
            async |batch: &[OpenedKey]| transfer.batch(batch).await,
        )
        .await;
        report.encryption = importer.encryption();
    }

    unchanged.into_iter().for_each(|line| report.add(line));
    if report.data.is_empty() {
        output::complain(&format!(
            "no key found in {}",
            args.source.places().join(", ")
        ));
    }
    Ok(report.end())
}

/// Runs the preflight, and adds the keys and histories that the cluster would refuse.
async fn check(
    sides: &Sides,
    importer: &Importer,
    moving: &[PublicKey],
    accept: &[PublicKey],
    report: &mut MoveReport,
) -> Result<Preflight> {
    // These keys are already in the cluster, so they need their history even if their keystores
    // were not found.
    let arrived: Vec<PublicKey> = sides
        .signers
        .held_and_known()
        .filter(|key| !moving.contains(key))
        .collect();
    let mut checked = preflight::check(sides, Way::Over, moving, &arrived, report).await?;

    for batch in [moving, &checked.behind].concat().chunks(BATCH) {
        let history = sides.web3signer_history_of(batch, checked.root).to_json();
        for KeyStatus {
            pubkey, message, ..
        } in importer.objections(batch, &history, accept).await?
        {
            let key = pubkey
                .and_then(|key| key.parse().ok())
                .context("the cluster rejected a key but did not report which one")?;
            checked.refused.insert(key, message.unwrap_or_default());
        }
    }

    checked
        .behind
        .retain(|key| !checked.refused.contains_key(key));
    Ok(checked)
}

fn refusal(signers: &Signers, key: PublicKey, reason: &str) -> MoveOutcome {
    if signers.is_held(&key) || signers.is_enabled_in_web3signer(&key) {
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
    fn warn_of_keys_left_behind(&mut self, found: &SignerRecords, moving: &[PublicKey]) {
        let is_covered = |key: &PublicKey| {
            moving.contains(key) || self.data.iter().any(|line| line.pubkey == Some(*key))
        };

        let enabled = found
            .validators
            .iter()
            .filter(|validator| validator.enabled)
            .map(|validator_row| validator_row.public_key);
        let rest: Vec<PublicKey> = enabled.filter(|key| !is_covered(key)).collect();
        if !rest.is_empty() {
            self.warn(format!(
                "{} stay in Web3Signer, because their keystores were not found",
                validators(&rest)
            ));
        }
    }
}

/// Decrypts the keys that move, and returns the outcomes of all others.
async fn open(
    gathered: Gathered,
    pool: DecryptPool,
    signers: &Arc<Signers>,
) -> (Vec<OpenedKey>, Vec<MoveOutcome>) {
    let mut lines: Vec<MoveOutcome> = gathered
        .failures()
        .map(|(source, error)| load_failure(None, source, &one_line(error)))
        .collect();
    let mut ready: Vec<OpenedKey> = Vec::new();

    let shared_signers = Arc::clone(signers);
    let stays = move |key: &PublicKey| shared_signers.to_cluster(key) != MoveDecision::Moves;
    let mut loading = Loading::new(gathered.candidates, pool, Some(fetcher()), stays);
    let mut progress = Progress::new("opened", "keys", 0);

    while let Some(opened) = open_next(&mut loading, &mut progress).await {
        match opened {
            // The public key of a wallet or vault entry is known only after decryption.
            Ok(key) => {
                match MoveOutcome::from_decision(
                    key.public_key,
                    signers.to_cluster(&key.public_key),
                ) {
                    Some(line) => lines.push(line),
                    None => ready.push(key),
                }
            }
            Err(line) if line.status == ERROR => {
                lines.push(load_failure(
                    line.pubkey,
                    &line.origin,
                    line.message.as_deref().unwrap_or_default(),
                ));
            }
            // Not decrypted, because it does not move or is a second copy of a key that does.
            Err(line) => {
                let outcome = line
                    .pubkey
                    .and_then(|key| MoveOutcome::from_decision(key, signers.to_cluster(&key)));
                lines.extend(outcome);
            }
        }
    }

    (ready, lines)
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
