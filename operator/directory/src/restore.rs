//! Writes the directory of a cluster that takes the place of a lost one.
//!
//! The new cluster has a new ID, but the same certificates and master key.
//! The old directory is only read.

use crate::batch::{self, Batch};
use crate::certificates::{Issuers, enroll, random_hex};
use crate::create::check_empty;
use crate::extend::extend_allowlist;
use crate::goal::{BACKUP_PASSPHRASE, NO_MEMBER, REPAIR_BATCH};
use crate::host::Host;
use crate::plan::{FormerCluster, Node, Plan};
use crate::principal::Principal;
use crate::protection::{self, ProtectionChoice};
use crate::read::record_revision;
use crate::restore_record::{RECORD_FILE, Record};
use crate::warning::{Warn, Warning};
use crate::{derive, lockout, master_key, pending, revoke, shared, threshold};
use consigner_base::durable::{PUBLIC, SECRET};
use consigner_base::error::Result;
use consigner_client::job::{JobResult, usage};
use consigner_node::config;
use consigner_node::serve::sources::register;
use consigner_raft::VOTERS_MAX;
use consigner_storage::backup::OldMember;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;

pub struct Successor {
    pub plan: Plan,
    /// The principals of the nodes on new hosts.
    pub added: Vec<Principal>,
}

/// Writes the directory `to` from the lost cluster's `dir`. If `hosts` is empty, the old hosts are kept.
pub fn write_successor(
    dir: &Path,
    to: &Path,
    hosts: &[Host],
    choice: &ProtectionChoice,
    warn: Warn<'_>,
) -> JobResult<Successor> {
    let (old, _lock) = Plan::open(dir)?;
    check_empty(to)?;
    if is_inside(to, dir)? {
        return Err(usage(format!(
            "--to is inside {}, which you will delete after the restore: choose a directory \
             outside it",
            dir.display()
        )));
    }

    if hosts.is_empty() && old.has_mixed_places() {
        return Err(usage(
            "only some of these nodes are installed on hosts, as when a stand-in has grown, and \
             `consigner restore` cannot reach the others. Name all hosts of the new cluster with --host",
        ));
    }

    let mut plan = old.clone();
    plan.cluster_id = random_hex::<16>()?.to_string();
    shared::read_settings(&mut plan, dir)?;
    choice.apply_to(&mut plan)?;
    protection::check_is_chosen(&plan, &old.load_network(dir)?)?;
    if !hosts.is_empty() {
        change_hosts(&mut plan, hosts, warn)?;
    }
    for (index, node) in plan.nodes.iter_mut().enumerate() {
        node.joins = index > 0;
        node.replaces = None;
    }
    plan.removed.clear();
    plan.restores = Some(former_cluster(&old, dir)?);
    master_key::readd_former_keys(&mut plan, dir)?;

    let source = Batch::new(dir);
    let generated = derive::Generated::new(&old, &source)?;
    generated.check_same_meaning(&plan, &source)?;

    let mut batch = Batch::new(to);
    for file in files_to_copy(&plan, &source)? {
        // Do not keep the old mode: removable media often show every file as world-readable.
        batch.create(&file, batch::read_bytes(&source.path(&file))?, SECRET);
    }
    let added = Principal::only_in(&plan, &old);
    let issuers = plan
        .days
        .map(|days| Issuers::open(&added, days, &source, warn))
        .transpose()?;
    enroll(&added, issuers.as_ref(), &mut batch)?;
    revoke::save_replaced_from(dir, &Principal::only_in(&old, &plan), &mut batch);
    for node in &plan.nodes {
        derive::add_common_files(&plan, node, &mut batch)?;
    }
    derive::regenerate_files(None, &plan, &mut batch, warn)?;
    derive::add_shared_files(&plan, dir, &mut batch)?;
    let record = next_record(&old, &plan, dir)?;
    batch.create(RECORD_FILE, record.to_json()?, PUBLIC);
    batch.write()?;

    warn_of_edits(&generated, &source, warn);
    record_revision(to, warn);
    Ok(Successor { plan, added })
}

/// Makes `hosts` the plan's hosts. A host that had a node keeps it, and each other host gets a new node.
fn change_hosts(plan: &mut Plan, hosts: &[Host], warn: Warn<'_>) -> JobResult<()> {
    if hosts.len() > VOTERS_MAX {
        return Err(usage(format!(
            "--host: a cluster has at most {VOTERS_MAX} nodes, so name fewer"
        )));
    }

    plan.last_removed_id = plan.last_id();
    let former = std::mem::take(&mut plan.nodes);
    for host in hosts {
        let kept = former
            .iter()
            .find(|node| node.host.authority() == host.authority());
        let neighbours = hosts.iter().filter(|other| other.shares_machine_with(host));
        let listen = host.listen.or(kept.and_then(|node| node.host.listen));
        plan.nodes.push(Node {
            id: kept.map_or(plan.last_id().saturating_add(1), |node| node.id),
            host: Host {
                listen,
                ..host.clone()
            },
            runs_in_folder: neighbours.count() > 1 || kept.is_some_and(|node| node.runs_in_folder),
            joins: true,
            replaces: None,
        });
        extend_allowlist(plan, host)?;
    }
    plan.nodes.sort_by_key(|node| node.id);

    plan.check().map_err(usage)?;
    threshold::check_size(plan)?;
    threshold::warn_if_two_of_three(plan, warn);
    lockout::check_shared_lists(plan)
}

fn former_cluster(old: &Plan, dir: &Path) -> Result<FormerCluster> {
    let mut ids = vec![old.cluster_id.clone()];
    let mut hosts: Vec<_> = old.nodes.iter().map(|node| node.host.clone()).collect();
    hosts.extend(nodes_of_folders(dir)?.into_values().flatten());
    // If the lost cluster was itself an unfinished restore, the nodes of its predecessors may still run.
    if let Some(earlier) = &old.restores
        && !Record::read(dir)?.is_complete(dir)
    {
        ids.extend_from_slice(&earlier.ids);
        hosts.extend_from_slice(&earlier.hosts);
    }

    hosts.sort_by_key(|host| host.name.clone());
    hosts.dedup_by(|host, other| host.shares_machine_with(other));
    Ok(FormerCluster { ids, hosts })
}

fn next_record(old: &Plan, new: &Plan, dir: &Path) -> Result<Record> {
    let cluster = old.cluster_id.parse()?;
    let mut nodes = nodes_of_folders(dir)?;
    nodes.extend(
        old.nodes
            .iter()
            .map(|node| (node.id, Some(node.host.clone()))),
    );

    let mut members = Vec::new();
    let mut left = BTreeSet::new();
    for (node, host) in nodes {
        let Some(host) = host else {
            left.insert(node);
            continue;
        };
        let hosts = left_behind(&host, new).into_iter().chain([host]);
        members.extend(hosts.map(|host| OldMember {
            cluster,
            node,
            peer_addr: host.peer_addr(),
        }));
    }

    let mut record = Record::for_successor(dir, cluster, members, left)?;
    record.flags.deleted.extend(register::withheld_keys(dir)?);
    Ok(record)
}

/// If the new plan uses an old node's host name for another address, returns the old machine by its
/// address. The name would lead to the new machine, while the old node may still run.
fn left_behind(host: &Host, new: &Plan) -> Option<Host> {
    let address = host
        .source_ip()
        .filter(|address| !address.is_unspecified())?;
    let mut namesakes = new.nodes.iter().filter(|node| node.host.name == host.name);
    namesakes
        .any(|node| node.host.source_ip() != Some(address))
        .then(|| Host {
            name: address.to_string(),
            ..host.clone()
        })
}

/// The host of each node that has a folder, or `None` if it has left the cluster. A node that was
/// replaced or removed only in the directory is still a member.
fn nodes_of_folders(dir: &Path) -> Result<BTreeMap<u64, Option<Host>>> {
    let mut nodes = BTreeMap::new();
    for name in batch::list(dir)? {
        let Some(Ok(id)) = name.strip_prefix("node").map(str::parse) else {
            continue;
        };
        let folder = dir.join(name);
        let file = folder.join("consigner.yaml");
        if folder.join(NO_MEMBER).exists() {
            nodes.insert(id, None);
        } else if file.exists() {
            let settings = config::gather(&file, [], &[]);
            let listeners = settings.texts("api.listen");
            let addresses = listeners
                .iter()
                .flat_map(|listener| listener.parse::<SocketAddr>());
            let listen = addresses
                .map(|address| address.ip())
                .find(|address| !address.is_unspecified());
            let urls = settings.texts("api.advertise-url");
            let hosts = urls.iter().flat_map(|url| Host::parse(url));
            nodes.extend(hosts.map(|host| (id, Some(Host { listen, ..host }))));
        }
    }
    Ok(nodes)
}

/// Whether a path, which need not exist yet, is inside of a directory.
fn is_inside(path: &Path, dir: &Path) -> Result<bool> {
    let existing = std::path::absolute(path)?
        .ancestors()
        .find_map(|folder| folder.canonicalize().ok());
    let dir = dir.canonicalize()?;
    Ok(existing.is_some_and(|folder| folder.starts_with(dir)))
}

/// The files to copy to the new directory because they cannot be regenerated. Data directories and
/// join tokens belong to the old cluster and are not copied.
fn files_to_copy(plan: &Plan, source: &Batch) -> Result<BTreeSet<String>> {
    let mut files =
        BTreeSet::from([shared::SETTINGS_FILE, BACKUP_PASSPHRASE, REPAIR_BATCH].map(str::to_owned));
    files.extend(plan.common_files().into_iter().map(str::to_owned));
    files.extend(Principal::all(plan).iter().flat_map(Principal::files));
    files.extend(shared::list_files(source.dir())?);

    for folder in ["ca", revoke::REPLACED, revoke::REVOKED, "requests"]
        .into_iter()
        .filter(|folder| source.path(folder).exists())
    {
        files.extend(
            batch::list(&source.path(folder))?
                .into_iter()
                .map(|name| format!("{folder}/{name}")),
        );
    }

    files.retain(|file| file != pending::CERTIFICATES && source.path(file).is_file());
    Ok(files)
}

fn warn_of_edits(generated: &derive::Generated, source: &Batch, warn: Warn<'_>) {
    for file in generated.files() {
        if source
            .read(file)
            .is_ok_and(|text| !generated.has(file, &text))
        {
            warn(Warning::EditNotCopied(source.path(file)));
        }
    }
}
