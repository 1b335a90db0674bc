//! Reads the restore sources (backups, survivors' disks, interchange files and the archive) and
//! checks them against the new cluster's configuration.

use super::{Request, archive};
use crate::backup::Backup;
use crate::problem::{Notice, Notify};
use consigner_base::bail;
use consigner_base::error::{Context as _, Result};
use consigner_base::time::now_ms;
use consigner_client::job::JobError;
use consigner_directory::batch;
use consigner_directory::restore_record::PREDECESSORS_FILE;
use consigner_operator_keys::history::read_histories;
use consigner_raft::restore::{
    Combined, Records, RecordsKind, Source, check_ahead, combine, newest_epoch,
};
use consigner_rules::Network;
use consigner_rules::command::ClusterIdentity;
use consigner_rules::network::NetworkSpec;
use consigner_storage::backup::Predecessors;
use std::collections::BTreeMap;
use std::path::Path;

/// Reads and merges all sources. Fails at the first unusable one.
pub(super) async fn read_sources(
    request: &Request,
    chain: &Network,
    spec: &NetworkSpec,
    new: &ClusterIdentity,
    notify: Notify<'_>,
) -> Result<Combined> {
    let mut sources = Vec::new();
    for (file, passphrase_file) in &request.backups {
        sources.push(Backup::read(file, passphrase_file, notify)?.source);
    }
    for dir in &request.survivors {
        let is_accepted = request.accept_digest_of.contains(dir);
        let result = if is_accepted {
            Source::from_diverged_survivor(dir)
        } else {
            Source::from_survivor(dir)
        };
        sources.push(result.with_context(|| dir.display().to_string())?);
    }

    for source in &sources {
        check_source_identity(&source.name, &source.identity, spec, new)?;
    }

    for dir in &request.survivors {
        if let Ok(Some(recorded)) = consigner_storage::network::read(dir) {
            spec.check(&recorded, now_ms())
                .with_context(|| wrong_network_message(dir.display()))?;
        }
    }

    let mut records: Vec<Records> = request
        .interchanges
        .iter()
        .map(|file| read_interchange(file, new, notify))
        .collect::<Result<_>>()?;
    if !request.allow_future {
        check_not_ahead_of_clock(&records, &sources, chain)?;
    }

    if let Some(file) = &request.archive {
        let archived =
            archive::read(file, sources.first().map(|source| &source.identity), new).await?;
        if let Some(identity) = &archived.identity {
            check_source_identity(&archived.name, identity, spec, new)?;
        }
        records.push(archived);
    }

    combine(sources, records)
}

/// Reads the old clusters and peer addresses that `consigner restore` has saved beside `config`. The new
/// cluster watches for these predecessors, in addition to those that the sources name.
pub(super) fn read_predecessors(config: &Path) -> Result<Predecessors> {
    let file = config.with_file_name(PREDECESSORS_FILE);
    if !file.exists() {
        return Ok(Predecessors::default());
    }
    serde_json::from_str(&batch::read(&file)?)
        .with_context(|| format!("{} is damaged; delete it", file.display()))
}

fn check_source_identity(
    name: &str,
    old: &ClusterIdentity,
    spec: &NetworkSpec,
    new: &ClusterIdentity,
) -> Result<()> {
    spec.check_identity(old)
        .with_context(|| wrong_network_message(name))?;
    if old.cluster_id == new.cluster_id {
        bail!("{}", archive::reused_id_message(new));
    }
    Ok(())
}

fn wrong_network_message(name: impl std::fmt::Display) -> String {
    format!("{name} belongs to another network than the one in the configuration")
}

/// Refuses a file with a record far ahead of the clock, unless a backup or a survivor already has
/// that record.
fn check_not_ahead_of_clock(files: &[Records], sources: &[Source], chain: &Network) -> Result<()> {
    let mut newest_known_epochs = BTreeMap::new();
    for history in sources.iter().flat_map(|source| source.state.histories()) {
        let newest = newest_known_epochs.entry(history.public_key).or_default();
        *newest = newest_epoch(chain, &history).max(*newest);
    }

    for Records {
        name, histories, ..
    } in files
    {
        let newer_histories = histories.iter().filter(|history| {
            let newest_known = newest_known_epochs
                .get(&history.public_key)
                .copied()
                .flatten();
            newest_epoch(chain, history) > newest_known
        });
        check_ahead(
            chain,
            chain.genesis_time().unwrap_or_default(),
            now_ms(),
            newer_histories,
        )
        .with_context(|| {
            format!(
                "{name} has records in the future and is accepted only with --allow-future; use \
                 that flag only if this machine's clock is correct"
            )
        })?;
    }
    Ok(())
}

fn read_interchange(file: &Path, new: &ClusterIdentity, notify: Notify<'_>) -> Result<Records> {
    let name = file.display().to_string();
    let parsed = read_histories(&[file.to_owned()], &|path| {
        notify(Notice::SkippedDatabase(path.to_owned()))
    })
    .map_err(JobError::into_error)?;
    parsed
        .check_genesis(&new.genesis_validators_root)
        .context(&name)?;

    let histories = parsed.reduce();
    let kind = RecordsKind::Interchange;
    Ok(Records {
        name,
        kind,
        histories,
        identity: None,
        newest_ms: 0,
        removed: Vec::new(),
        held: Vec::new(),
    })
}
