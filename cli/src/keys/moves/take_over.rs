//! `consigner keys take-over`: validators leave Web3Signer and sign in the cluster.

use super::report::{ERROR, LEFT, MOVES, MoveOutcome, MoveReport, move_all};
use super::sides::{Sides, SidesArgs, signed_here};
use super::signers::{Signers, Verdict};
use super::transfer::{REFUSED, Transfer};
use crate::confirm::confirmed;
use crate::enclave::EnclaveArgs;
use crate::exit::{CommandResult, usage};
use crate::history::{doubts, validators};
use crate::keys::harden;
use crate::keys::import::{BATCH, Importer, OpenedKey, SourceArgs, open_next};
use crate::output;
use crate::progress::Progress;
use clap::Args;
use consigner_api::client::ClusterClient;
use consigner_api::wire::KeyStatus;
use consigner_base::error::{Context as _, Result, one_line};
use consigner_keys::DecryptPool;
use consigner_keys::source::{Loading, LoosePermissions, fetcher};
use consigner_node::config::SourceConfig;
use consigner_node::source;
use consigner_rules::interchange::Interchange;
use consigner_rules::{PublicKey, Root};
use consigner_storage::web3signer::SignerRecords;
use consigner_storage::web3signer::moves::Way;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A database in use has an attestation within this many epochs: about an hour on mainnet.
const AGE_MAX: u64 = 10;

const EXAMPLES: &str = "Examples:
  consigner keys take-over --dir ./consigner-dev --web3signer-config ./key-configs --dry-run \\
      --web3signer-db postgres://web3signer@db.example:5432/web3signer --db-ca ca.pem --db-password-file password
  consigner keys take-over --endpoint https://node1:9000,https://node2:9000 --ca ca.pem --cert admin.pem \\
      --key admin-key.pem --from ./keystores --password-file ./password --yes \\
      --web3signer-db postgres://web3signer@db.example:5432/web3signer --db-ca ca.pem --db-password-file password

Web3Signer goes on running. Its database switches each validator off for every instance that uses it, and only then the
cluster signs with the key, above everything that was signed there: about a second later. The first key goes alone; if
it does not arrive, the others stay where they are. A Web3Signer without slashing protection, or with another database,
would sign on: there must be none.

The command may be stopped and repeated at any time; `consigner keys hand-back` is the way back. Exit codes: 0 every key
signs in the cluster, 1 none does, 2 usage, 3 some do not (each is reported with the reason).";

/// `consigner keys take-over`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, mut_arg("web3signer_db", |database| database.required(true)))]
pub(in crate::keys) struct TakeOverArgs {
    #[command(flatten)]
    sides: SidesArgs,
    /// Move these keys (comma-separated) although the cluster deleted them and does not know what they signed since
    #[arg(long, value_name = "PUBKEY", value_delimiter = ',')]
    accept: Vec<PublicKey>,
    /// Highest epoch that your beacon nodes have justified; needed without a recent history while the chain is stalled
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
    let Sides { database, found, client, cluster, signers } = args.sides.read(Way::Over).await?;
    let mut importer = Importer::new(&client, args.enclave.trust(&args.sides.access)?, args.justified_epoch);
    importer.survey().await.context("nothing was changed")?;
    let signers = Arc::new(signers);
    let mut report = args.sides.report();
    doubts(&found, AGE_MAX).into_iter().for_each(|doubt| report.warn(doubt));
    if found.other_sessions == 0 {
        let why = "nobody else is connected to this database: a Web3Signer that runs uses another one and signs on";
        report.warn(why.to_owned());
    }
    // Decrypt before anything is disabled: a key that fails to decrypt could not be imported afterwards.
    let (mut ready, lines) = open(&config, args.source.pool(), &signers).await;
    lines.into_iter().for_each(|line| report.add(line));
    // Keys of an interrupted move come first: they may be without a signer.
    ready.sort_by_key(|ready| signers.is_there(&ready.public_key));
    let keys: Vec<PublicKey> = ready.iter().map(|ready| ready.public_key).collect();
    report.warn_of_doubled(&signers, &keys);
    let (root, refused) =
        refused(&client, &importer, &found, &keys, &args.accept).await.context("nothing was changed")?;
    ready.retain(|ready| !refused.contains_key(&ready.public_key));
    let keys: Vec<PublicKey> = ready.iter().map(|ready| ready.public_key).collect();
    for (key, why) in refused {
        report.add(if signers.is_held(&key) || signers.is_there(&key) {
            MoveOutcome::new(key, LEFT, Some(format!("it stays as it is, because the cluster refuses it: {why}")))
        } else {
            // Left over from an interrupted move.
            MoveOutcome::new(key, ERROR, Some(format!("{REFUSED}: {why}")))
        });
    }
    report.warn_of_rest(&found, &keys);
    if let Some(limit) = found.high_watermark {
        report.warn(format!(
            "Web3Signer's high watermark (epoch {}, slot {}) stays behind; if it is meant for these validators, set it here: \
             consigner history watermark set-high",
            limit.epoch, limit.slot
        ));
    }
    if *dry_run {
        keys.into_iter().for_each(|key| report.add(MoveOutcome::new(key, MOVES, None)));
    } else if !keys.is_empty() {
        let question = format!(
            "{} leave Web3Signer, are without a signer for about a second, and sign in the cluster then. Every \
             Web3Signer that has these keys must use this database.",
            validators(&keys)
        );
        confirmed(*yes, &question)?;
        let transfer =
            Transfer { database: &database, importer: &importer, cluster: &cluster, root, accept: &args.accept };
        let name = |ready: &OpenedKey| ready.public_key;
        move_all(&mut report, &ready, name, async |batch: &[OpenedKey]| transfer.batch(batch).await).await;
        report.encryption = importer.encryption();
    }
    if report.data.is_empty() {
        output::complain(&format!("no key found in {}", args.source.places().join(", ")));
    }
    Ok(report.end())
}

/// Returns the chain of both sides and the keys that the cluster would refuse, before any key is switched off.
async fn refused(
    client: &ClusterClient,
    importer: &Importer,
    found: &SignerRecords,
    keys: &[PublicKey],
    accept: &[PublicKey],
) -> Result<(Root, BTreeMap<PublicKey, String>)> {
    let mut root = found.genesis_validators_root;
    let mut refused = BTreeMap::new();
    for batch in keys.chunks(BATCH) {
        let ours = *signed_here(client, batch, found.genesis_validators_root).await?.genesis_validators_root();
        let theirs = found.validators.iter().filter(|validator| batch.contains(&validator.public_key));
        let history = Interchange::minimal(*root.get_or_insert(ours), theirs.filter_map(|one| one.history.clone()));
        let history = history.to_json();
        let objections = importer.objections(batch, &history, accept).await;
        for KeyStatus { pubkey, message, .. } in objections? {
            let key = pubkey.and_then(|key| key.parse().ok()).context("the cluster refuses a key without naming it")?;
            refused.insert(key, message.unwrap_or_default());
        }
    }
    Ok((root.unwrap_or(Root([0; 32])), refused))
}

impl MoveReport {
    /// Warns of validators that stay behind, before somebody points their validator client at the cluster.
    fn warn_of_rest(&mut self, found: &SignerRecords, moving: &[PublicKey]) {
        let named = |key: &PublicKey| moving.contains(key) || self.data.iter().any(|line| line.pubkey == Some(*key));
        let enabled = found.validators.iter().filter(|validator| validator.enabled).map(|one| one.public_key);
        let rest: Vec<PublicKey> = enabled.filter(|key| !named(key)).collect();
        if !rest.is_empty() {
            self.warn(format!("{} stay in Web3Signer, because no keystore of theirs was found", validators(&rest)));
        }
    }
}

/// Decrypts the keys that move, and returns the outcomes of all others.
async fn open(config: &SourceConfig, pool: DecryptPool, signers: &Arc<Signers>) -> (Vec<OpenedKey>, Vec<MoveOutcome>) {
    let gathered = source::gather(config, LoosePermissions::Warn).await;
    let failed = |pubkey, origin: &str, why: &str| {
        let message = Some(format!("{origin}: {why}"));
        MoveOutcome { pubkey, status: LEFT, message, seconds_without_signer: None }
    };
    let mut lines: Vec<MoveOutcome> =
        gathered.failures().map(|(source, error)| failed(None, source, &one_line(error))).collect();
    let mut ready: Vec<OpenedKey> = Vec::new();
    let known = Arc::clone(signers);
    let stays = move |key: &PublicKey| known.to_cluster(key) != Verdict::Moves;
    let mut loading = Loading::new(gathered.candidates, pool, Some(fetcher()), stays);
    let mut progress = Progress::new("opened", "keys", 0);
    while let Some(opened) = open_next(&mut loading, &mut progress).await {
        match opened {
            // The public key of a wallet or vault entry is known only after decryption.
            Ok(key) => match MoveOutcome::of_verdict(key.public_key, signers.to_cluster(&key.public_key)) {
                Some(line) => lines.push(line),
                None => ready.push(key),
            },
            Err(line) if line.status == ERROR => {
                lines.push(failed(line.pubkey, &line.origin, line.message.as_deref().unwrap_or_default()));
            }
            // Not decrypted, because it does not move or is a second copy of a key that does.
            Err(line) => {
                let stays = line.pubkey.and_then(|key| MoveOutcome::of_verdict(key, signers.to_cluster(&key)));
                lines.extend(stays);
            }
        }
    }
    (ready, lines)
}
