//! `consigner cluster restore`: builds a new one-node cluster from backups, survivors' disks, the
//! archive and interchange files.
//!
//! Everything is read and checked before the first byte is written. The network is only used to
//! read the archive's database, and to ask whether old members still run.

mod archive;
mod keys;
mod owner;
mod policy;
mod read;
mod report;

pub use policy::Administrators;
pub use report::RestoreReport;

use crate::problem::Notify;
use consigner_base::error::Context as _;
use consigner_base::time::now_ms;
use consigner_client::job::{JobResult, failed, usage};
use consigner_directory::retired::Retired;
use consigner_keys::backup::{ClusterSealers, Resealed, reseal_for};
use consigner_net::ReloadableClientTls;
use consigner_net::tls::ALPN_PEER;
use consigner_node::config::Config;
use consigner_node::config::sealer::SealerKind;
use consigner_node::serve::{doppelganger, network, sealers};
use consigner_raft::restore::{
    Combined, FloorError, NewNode, check_clock, check_vacant, resume_floor, write,
};
use consigner_raft::{Listeners, ask_old_members};
use consigner_rules::command::{ClusterIdentity, Floor, RULES_WITH_HOLDS};
use consigner_rules::hold::protection::{Wish, turns_on};
use consigner_rules::state::RestoreInput;
use consigner_rules::timeline::Correction;
use consigner_rules::{Command, CommandBatch, Outcome, PublicKey, State};
use consigner_status::{Member, ResumeAt};
use consigner_storage::backup::Restored;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::sync::Arc;

/// The sources and options of a restore. The flags of `consigner cluster restore` explain the fields.
#[derive(Debug, Default)]
pub struct Request {
    /// The new node's configuration file. Further files of the restore lie beside it.
    pub config: PathBuf,
    /// The backup files, each with the file of its passphrase.
    pub backups: Vec<(PathBuf, PathBuf)>,
    pub survivors: Vec<PathBuf>,
    pub accept_digest_of: Vec<PathBuf>,
    pub interchanges: Vec<PathBuf>,
    pub archive: Option<PathBuf>,
    pub resume_at_epoch: Option<ResumeAt>,
    pub allow_future: bool,
    pub deleted: Vec<PublicKey>,
    pub policy: Option<PathBuf>,
}

/// Reads, checks and merges the sources, lets `approve` look at the result, and reseals the keys. Nothing
/// is written until all of that has succeeded.
pub async fn restore(
    request: &Request,
    config: &Config,
    approve: impl FnOnce(&Combined) -> JobResult<()>,
    notify: Notify<'_>,
) -> JobResult<RestoreReport> {
    check_master_key(request, config)?;
    check_vacant(&config.node.data_dir)?;
    let (chain, genesis_validators_root) = network::load(&config.network)?;
    let chain = Arc::new(chain);
    let clock = network::clock(&config.network, &chain);
    let identity = ClusterIdentity {
        cluster_id: config.cluster_id,
        network: chain.name().to_owned(),
        genesis_validators_root,
    };

    let spec = network::spec(&config.network, &chain);
    let mut combined = read::read_sources(request, &chain, &spec, &identity, notify).await?;
    check_clock(&combined.restored, now_ms())?;
    combined.check_nothing_is_lost(
        &request.deleted.iter().copied().collect(),
        request.policy.is_some(),
        "leave out their --survivor",
    )?;
    keys::exclude_deleted(&mut combined, &request.deleted, notify);

    let floor_at = |at, allow_future| {
        resume_floor(
            clock.as_deref(),
            at,
            now_ms(),
            &combined.state,
            allow_future,
        )
    };
    let floor = request
        .resume_at_epoch
        .map(|at| floor_at(at, request.allow_future))
        .transpose()
        .context("--resume-at-epoch")?;
    let ahead = floor
        .clone()
        .or_else(|| floor_at(ResumeAt::Now, true).ok())
        .map(|floor| floor.ahead);
    let earliest_epoch = match floor_at(ResumeAt::Now, false) {
        Ok(floor) => Some(floor.epoch),
        Err(FloorError::SlowClock { least, .. }) => least,
        Err(
            FloorError::NoGenesisTime | FloorError::TooEarly { .. } | FloorError::TooLate { .. },
        ) => None,
    };

    let wish = doppelganger::wish(config, &chain);
    if floor.is_some() {
        let has_rules = combined.state.rules_version() >= RULES_WITH_HOLDS;
        let listeners = if has_rules && wish == Wish::On {
            Listeners::Ignore
        } else {
            Listeners::Refuse
        };
        let tls = ReloadableClientTls::load(config.peer.outgoing.clone(), ALPN_PEER)
            .context("the certificate of this node (peer.tls)")?;
        ask_old_members(
            &combined.restored.old_members,
            config.cluster_id,
            &tls.config(),
            listeners,
        )
        .await
        .context("--resume-at-epoch")?;
    }

    approve(&combined)?;

    let resealed = reseal(config, &combined).await?;
    let keys = resealed.keys.len() as u64;
    let Combined {
        identity: old,
        state,
        reports,
        maxima,
        mut restored,
        removed,
        missing,
        ..
    } = combined;

    restored.merge(Restored {
        newest_ms: now_ms(),
        newest_of: "the restore".to_owned(),
        further: read::read_predecessors(&request.config)?,
        ..Restored::default()
    });

    let input = RestoreInput {
        identity,
        data_keys: resealed.data_keys,
        keys: resealed.keys,
        rules_max: config.rules_max.map_or(u32::MAX, NonZeroU32::get),
    };
    let mut state = state.into_restored(input);
    let retired = Retired::beside(&request.config)?;
    let administrators =
        policy::replace_and_check(&mut state, request.policy.as_deref(), &retired, notify)?;
    if let Some(resumption) = &floor {
        apply_floor(&mut state, resumption.floor, wish)?;
    }

    state.restore_key_sources_on(config.node.id);
    write(&new_node(config), &state, &restored)?;
    // If this fails, the node records the network on its first boot.
    let _best_effort = consigner_storage::network::write(&config.node.data_dir, &spec);

    Ok(RestoreReport {
        old_cluster: old.map(|old| old.cluster_id),
        new_cluster: config.cluster_id,
        node: config.node.id,
        data_dir: config.node.data_dir.clone(),
        config: request.config.clone(),
        keys,
        shared_keys: state.shared_key_count().try_into().ok(),
        deleted_keys: removed,
        missing_keys: missing,
        sealer: config.keys.sealer.in_use.word(),
        maxima,
        sources: reports,
        signs_from_epoch: floor.as_ref().map(|floor| floor.epoch),
        wait: floor.map(|floor| floor.wait),
        ahead: ahead.unwrap_or_default(),
        earliest_epoch,
        administrators,
        owner_warning: owner::chown_restored(&config.node.data_dir),
        digest: state.digest(),
    })
}

fn check_master_key(request: &Request, config: &Config) -> JobResult<()> {
    let sealer = &config.keys.sealer;
    if sealer.in_use == SealerKind::Local && sealer.local.is_none() {
        return Err(usage(format!(
            "a restore needs the master key to re-encrypt the keys, but {} names no key file, \
             because normally only the keyholder receives that key. Set the key file for this \
             command only, on a machine that you trust with the master key: \
             CONSIGNER_KEYS_SEALER_LOCAL_KEY_FILE=FILE consigner cluster restore ..",
            request.config.display()
        )));
    }
    Ok(())
}

/// Unseals the old cluster's keys and seals them for the new one. Key derivation from a passphrase
/// depends on the cluster ID, so the configured sealers are built once for each cluster.
async fn reseal(config: &Config, combined: &Combined) -> JobResult<Resealed> {
    let new_cluster = config.cluster_id;
    let old_cluster = combined
        .identity
        .as_ref()
        .map_or(new_cluster, |old| old.cluster_id);
    let old = sealers::build(&config.keys.sealer, old_cluster, None).await?;
    let new = sealers::build(&config.keys.sealer, new_cluster, None).await?;

    let data_keys: Vec<_> = combined.state.data_keys().cloned().collect();
    let keys = combined.state.keys().cloned().collect();
    let old = ClusterSealers {
        sealers: &old,
        cluster: old_cluster,
    };
    let new = ClusterSealers {
        sealers: &new,
        cluster: new_cluster,
    };

    Ok(reseal_for(old, new, &data_keys, keys)
        .await
        .context("the keys cannot be sealed for the new cluster")?)
}

/// Sets the floor with the same state machine command as `cluster resume`, so that the same rules
/// apply.
fn apply_floor(state: &mut State, floor: Floor, wish: Wish) -> JobResult<()> {
    // Doppelganger protection is turned on first, so that the resume puts holds on the keys. Older rules reject
    // that command, as they would in a running cluster.
    let mut commands = Vec::new();
    commands.extend(turns_on(wish, false, false).then_some(Command::SetProtection(true)));
    commands.push(Command::CorrectFloors(Correction {
        asked_at_ms: now_ms(),
        limit: floor,
        justified: None,
    }));
    let applied = state.apply(&CommandBatch {
        proposed_at_ms: now_ms(),
        checkpoint: None,
        commands,
    });

    if let Some(Outcome::Resumed { .. }) = applied.outcomes.last() {
        return Ok(());
    }
    Err(failed(format!(
        "the floor was rejected: {:?}",
        applied.outcomes
    )))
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
