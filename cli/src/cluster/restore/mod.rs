//! `consigner cluster restore`: a new cluster of one node out of backups, survivors' disks, the archive and interchange
//! files.
//!
//! In: the configuration of the first node of the new cluster, sources. Out: its data directory, and a report of what
//! each source brought. Everything is read and checked before the first byte is written. The network is used for the
//! archive's database, and to ask the old members whether they still run before anything may be signed.

mod archive;
mod error;
mod keys;
mod owner;
mod policy;
mod report;
mod sources;

use super::super::run::load;
use super::super::{Exit, confirm::confirmed, fail, output};
use clap::Args;
use consigner_base::error::Context as _;
use consigner_keys::backup::{Resealed, Side, reseal_for};
use consigner_net::ReloadableClientTls;
use consigner_net::tls::ALPN_PEER;
use consigner_node::config::Config;
use consigner_node::serve::{network, sealers};
use consigner_raft::restore::{
    Combined, FloorError, NewNode, ResumeAt, check_clock, check_vacant, resume_floor, write,
};
use consigner_raft::{Member, ask_old_members};
use consigner_rules::command::{ClusterIdentity, Floor};
use consigner_rules::state::Rebirth;
use consigner_rules::{Command, CommandBatch, Outcome, PublicKey, State};
use consigner_storage::backup::Restored;
use error::RestoreError;
use report::Report;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct RestoreArgs {
    /// Configuration of the first node of the new cluster: a new cluster.id, an empty node.data-dir
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// A file of `cluster backup`; as many as there are
    #[arg(long = "backup", value_name = "FILE", requires = "passphrase_files")]
    backups: Vec<PathBuf>,
    /// Its passphrase: one file for all backups, or one for each in their order
    #[arg(long = "passphrase-file", value_name = "FILE")]
    passphrase_files: Vec<PathBuf>,
    /// Data directory of a node of the old cluster, stopped for good; as many as there are. Only read
    #[arg(long = "survivor", value_name = "DATA_DIR")]
    survivors: Vec<PathBuf>,
    /// A --survivor whose log carries another digest than its entries make: its histories count, and it gives keys and
    /// policy only if no other source does
    #[arg(long, value_name = "DATA_DIR", requires = "survivors")]
    accept_digest_of: Vec<PathBuf>,
    /// An interchange file (EIP-3076), or a directory of them, with what was signed elsewhere since
    #[arg(long = "interchange", value_name = "FILE|DIR")]
    interchanges: Vec<PathBuf>,
    /// A configuration file whose archive.postgres is read for what the old cluster signed; may be that of --config
    #[arg(long, value_name = "FILE")]
    archive: Option<PathBuf>,
    /// Sign from this epoch on, or `now`: the current epoch and two more. Without it `cluster resume` says so later
    #[arg(long, value_name = "EPOCH")]
    resume_at_epoch: Option<ResumeAt>,
    /// The clock is right: take an --interchange that lies far ahead of it, and resume although most validators do a little
    #[arg(long)]
    allow_future: bool,
    /// Keys that were deleted after the backup, with commas: they sign elsewhere, and stay out
    #[arg(long, value_name = "PUBKEY", value_delimiter = ',')]
    deleted: Vec<PublicKey>,
    /// A policy in place of the old cluster's, whose clients, hosts and addresses may be those of a site that is gone
    #[arg(long, value_name = "FILE")]
    policy: Option<PathBuf>,
    /// Restore the keys of a backup or an old disk without asking: none that is not named was deleted since
    #[arg(long)]
    yes: bool,
    /// Print JSON for scripts
    #[arg(long)]
    json: bool,
}

const EXAMPLES: &str = "Examples:
  consigner cluster restore --config new/consigner.yaml --backup backup.consigner --passphrase-file backup.pass
  consigner cluster restore --config new/consigner.yaml --survivor /mnt/node3/data --resume-at-epoch now
  consigner cluster restore --config new/consigner.yaml --survivor /mnt/node2/data --survivor /mnt/node3/data \\
    --backup monday.consigner --backup tuesday.consigner --passphrase-file backup.pass --interchange since.json
  consigner cluster restore --config new/consigner.yaml --backup backup.consigner --passphrase-file backup.pass \\
    --archive new/consigner.yaml
  consigner cluster restore --config new/consigner.yaml --archive new/consigner.yaml

Name everything that is left: the most advanced source gives keys and policy, every source raises histories, none lowers
one. Without a backup or a survivor no key is restored. A key that was deleted after the backup was made signs elsewhere by
now: name it with --deleted. docs/OPERATIONS.md goes through a whole restore.
Exit codes: 0 restored, 1 refused and nothing written, 2 usage.";

pub(super) async fn main(args: &RestoreArgs) -> Exit {
    let passphrases = args.passphrase_files.len();
    if !args.backups.is_empty() && passphrases != 1 && passphrases != args.backups.len() {
        output::complain("name one --passphrase-file for all backups, or one for each in their order");
        return Exit::Usage;
    }
    if let Some(dir) = args.accept_digest_of.iter().find(|dir| !args.survivors.contains(dir)) {
        output::complain(&format!("--accept-digest-of {0}: name it with --survivor {0}, too", dir.display()));
        return Exit::Usage;
    }
    let loaded = match load(&args.config, &[]) {
        Ok(loaded) => loaded,
        Err(exit) => return exit,
    };
    for remark in &loaded.remarks {
        output::complain(remark);
    }
    // Before the first key is in the clear.
    let hardening = consigner_keys::harden_process();
    if !hardening.complete() {
        output::complain(&format!("warning: {hardening}"));
    }
    match restore(args, &loaded.config).await {
        Ok(report) => {
            report.tell(args.json);
            Exit::Done
        }
        Err(RestoreError::NotConfirmed(exit)) => exit,
        Err(error) => fail(&error),
    }
}

/// Reads, checks, merges, asks, seals anew; writes last.
async fn restore(args: &RestoreArgs, config: &Config) -> Result<Report, RestoreError> {
    check_vacant(&config.node.data_dir)?;
    let (chain, genesis_validators_root) = network::load(&config.network)?;
    let chain = Arc::new(chain);
    let clock = network::clock(&config.network, &chain);
    let identity =
        ClusterIdentity { cluster_id: config.cluster_id, network: chain.name().to_owned(), genesis_validators_root };
    let spec = network::spec(&config.network, &chain);
    let mut combined = sources::read(args, &chain, &spec, &identity).await?;
    check_clock(&combined.restored, now_ms())?;
    keys::leave_out(&mut combined, &args.deleted);
    let floor_at = |at, allow_future| resume_floor(clock.as_deref(), at, now_ms(), &combined.state, allow_future);
    let floor = args.resume_at_epoch.map(|at| floor_at(at, args.allow_future)).transpose()?;
    let ahead = floor.clone().or_else(|| floor_at(ResumeAt::Now, true).ok()).map(|floor| floor.ahead);
    let earliest = match floor_at(ResumeAt::Now, false) {
        Ok(floor) => Some(floor.epoch),
        Err(FloorError::SlowClock { least, .. }) => least,
        Err(FloorError::NoGenesisTime | FloorError::TooEarly { .. } | FloorError::TooLate { .. }) => None,
    };
    if floor.is_some() {
        let tls = ReloadableClientTls::load_outgoing(config.peer.outgoing.clone(), ALPN_PEER)?;
        ask_old_members(&combined.restored.old_members, config.cluster_id, &tls.config())
            .await
            .context("--resume-at-epoch")?;
    }
    if let Some(question) = keys::question(&combined, now_ms()) {
        confirmed(args.yes, &question).map_err(RestoreError::NotConfirmed)?;
    }
    let resealed = reseal(config, &combined).await?;
    let keys = resealed.keys.len() as u64;
    let Combined { identity: old, state, reports, maxima, mut restored, removed, missing } = combined;
    restored.merge(Restored { newest_ms: now_ms(), newest_of: "the restore".to_owned(), ..Restored::default() });
    let rebirth = Rebirth { identity, data_keys: resealed.data_keys, keys: resealed.keys };
    let mut state = state.reborn(rebirth);
    let administrators = policy::settle(&mut state, args.policy.as_deref())?;
    if let Some(resumption) = &floor {
        resume(&mut state, resumption.floor)?;
    }
    write(&new_node(config), &state, &restored)?;
    // The node notes it at its first start otherwise.
    let _best_effort = consigner_storage::network::write(&config.node.data_dir, &spec);
    Ok(Report {
        old_cluster: old.map(|old| old.cluster_id),
        new_cluster: config.cluster_id,
        node: config.node.id,
        data_dir: config.node.data_dir.clone(),
        config: args.config.clone(),
        keys,
        deleted_keys: removed,
        missing_keys: missing,
        sealer: config.keys.sealer.in_use.word(),
        maxima,
        sources: reports,
        signs_from_epoch: floor.as_ref().map(|floor| floor.epoch),
        wait: floor.map(|floor| floor.wait),
        ahead: ahead.unwrap_or_default(),
        earliest_epoch: earliest,
        administrators,
        owner_warning: owner::hand_over(&config.node.data_dir),
        digest: state.digest(),
    })
}

/// Opens the keys as the old cluster's and seals them for the new one. A passphrase is stretched with the cluster's id, so
/// the configured sealers are built for either.
async fn reseal(config: &Config, combined: &Combined) -> Result<Resealed, RestoreError> {
    let to = config.cluster_id;
    let from = combined.identity.as_ref().map_or(to, |old| old.cluster_id);
    let old = sealers::build(&config.keys.sealer, from).await?;
    let new = sealers::build(&config.keys.sealer, to).await?;
    let data_keys: Vec<_> = combined.state.data_keys().cloned().collect();
    let keys = combined.state.keys().cloned().collect();
    let (old, new) = (Side { sealers: &old, cluster: from }, Side { sealers: &new, cluster: to });
    Ok(reseal_for(old, new, &data_keys, keys).await?)
}

/// As the command of a running cluster does it, by the same rule.
fn resume(state: &mut State, floor: Floor) -> Result<(), RestoreError> {
    let commands = vec![Command::Resume(floor)];
    let applied = state.apply(&CommandBatch { proposed_at_ms: now_ms(), checkpoint: None, commands });
    if let Some(Outcome::Resumed { .. }) = applied.outcomes.first() {
        return Ok(());
    }
    Err(RestoreError::NotResumed(format!("{:?}", applied.outcomes)))
}

fn new_node(config: &Config) -> NewNode {
    NewNode {
        node_id: config.node.id,
        cluster_id: config.cluster_id,
        member: Member {
            name: config.node.name.clone(),
            peer_addr: config.peer.advertise.clone(),
            api_url: config.api.advertise_url.clone().unwrap_or_default(),
            ..Member::default()
        },
        data_dir: config.node.data_dir.clone(),
    }
}

fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}
