//! The facts that a survey has gathered from the hosts of the old and the new cluster, and from the new cluster itself.

use crate::job::Job;
use consigner_base::error::Result;
use consigner_base::host;
use consigner_directory::goal::LOCALHOST;
use consigner_hosts::SharePlace;
use consigner_raft::restore::Source;
use consigner_rules::PublicKey;
use consigner_rules::primitives::{ClusterId, UNKNOWN_NODE};
use consigner_safety::restore::{Proof, Traces};
use consigner_storage::backup::OldMember;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use zeroize::Zeroizing;

/// The content of files, by their paths within some folder.
pub(crate) type Files = BTreeMap<String, Zeroizing<Vec<u8>>>;

#[derive(Default)]
pub(crate) struct Facts {
    /// What was found on each machine, or the error that kept the survey from looking. A machine with several
    /// names is listed once, under the first.
    pub hosts: BTreeMap<String, Result<Host>>,
    /// The further names of those machines.
    pub aliases: BTreeSet<String>,
    /// The hosts that answer, but could not be looked at, as when the login or `sudo` is refused.
    pub answering_but_unread: BTreeSet<String>,
    /// For each host that is said to be switched off, the cluster whose API answers there nevertheless.
    pub answering: BTreeMap<String, ClusterId>,
    /// The sidecars, by the name of their machine.
    pub sidecars: BTreeMap<String, Sidecar>,
    /// The keys of the new cluster, if it answers.
    pub keys: Option<BTreeSet<PublicKey>>,
    /// How far the new cluster has come, or `None` unless it answers and has a leader.
    pub progress: Option<Progress>,
    /// Whether this copy of the directory has restored the first node.
    pub has_started: bool,
    /// The deleted keys that earlier surveys of this run have found. The disk that recorded a deletion may have
    /// been moved since, or be out of reach.
    pub deleted: BTreeSet<PublicKey>,
}

/// The cluster and the nodes that a sidecar's profile names.
pub(crate) struct Sidecar {
    pub cluster: ClusterId,
    /// The peer addresses of the nodes that the profile names as endpoints.
    nodes: Vec<String>,
}

#[derive(Clone, Default)]
pub(crate) struct Host {
    pub has_program: bool,
    /// The version of the host's program, if it differs from that of this program.
    pub other_version: Option<String>,
    /// Whether the host's program is too old for doppelganger protection.
    pub predates_protection: bool,
    pub is_running: bool,
    /// The name of a revocation list or a master key that the host's node has, and the directory lacks.
    pub newer_file: Option<String>,
    pub installed: Folder,
    /// The nodes that were moved away, the latest first.
    pub set_aside: Vec<Folder>,
    /// The nodes that were replaced here earlier. They are no sources, but have shares if their repair has failed.
    pub replaced: Vec<Folder>,
}

/// The files of one node.
#[derive(Clone, Default)]
pub(crate) struct Folder {
    pub path: String,
    /// The node that the folder's configuration names.
    pub node: Option<NodeName>,
    pub disk: Option<Disk>,
    /// The cluster whose restore has moved these files away.
    pub successor: Option<ClusterId>,
    /// Whether the node had been stopped and disabled before the restore moved its files.
    pub was_disabled: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct NodeName {
    pub cluster: ClusterId,
    pub id: u64,
}

/// A data directory in which a node has voted or stored entries.
#[derive(Clone)]
pub(crate) struct Disk {
    pub path: String,
    pub owner: NodeName,
    /// The disk as a source of the restore, or `None` if it has not been read.
    pub content: Option<Result<Source>>,
    /// A copy of the disk's files, if the disk is on another machine.
    pub files: Files,
}

/// How far the new cluster has come.
#[derive(Debug, Clone, Default)]
pub(crate) struct Progress {
    pub voters: Vec<u64>,
    pub learners: Vec<u64>,
    pub is_resumed: bool,
    /// Whether a node has just met another cluster with the same keys.
    pub meets_others: bool,
}

impl Sidecar {
    pub fn new(cluster: ClusterId, profile: &str) -> Self {
        let words = profile.lines().filter(|line| !line.starts_with('#'));
        let words = words.flat_map(|word| word.split([' ', '"', '\'', ',']));
        // `init` puts the peers on the port after that of the API.
        let peer_addr = |word: &str| {
            let (name, port) = host::split(word.strip_prefix("https://")?)?;
            Some(format!(
                "{}:{}",
                host::bracketed(name),
                port.checked_add(1)?
            ))
        };
        Self {
            cluster,
            nodes: words.filter_map(peer_addr).collect(),
        }
    }
}

impl Progress {
    pub fn has_member(&self, id: u64) -> bool {
        self.voters.contains(&id) || self.learners.contains(&id)
    }
}

impl Folder {
    /// Describes a node's files. `config` is the text of its configuration, and `read` returns the text of a
    /// file in `data_dir`.
    pub fn new(config: &str, data_dir: &str, read: impl Fn(&str) -> String) -> Self {
        let node = consigner_directory::settings::identity(config).and_then(|(cluster, id)| {
            let cluster = cluster.parse().ok()?;
            Some(NodeName { cluster, id })
        });

        let marker = read("initialized");
        let value = |name| marker.lines().find_map(|line| line.strip_prefix(name));
        let marked = || {
            Some(NodeName {
                cluster: value("cluster ")?.parse().ok()?,
                id: value("node ")?.parse().ok()?,
            })
        };
        let has_data = !marker.is_empty() && !read("past").is_empty();
        let disk = marked().or(node).filter(|_| has_data).map(|owner| Disk {
            path: data_dir.to_owned(),
            owner,
            content: None,
            files: Files::new(),
        });
        Self {
            node,
            disk,
            ..Self::default()
        }
    }

    pub fn owner(&self) -> Option<NodeName> {
        self.node.or(self.disk.as_ref().map(|disk| disk.owner))
    }
}

impl Disk {
    pub fn source(&self) -> Option<&Source> {
        self.content.as_ref()?.as_ref().ok()
    }
}

impl Host {
    pub fn folders(&self) -> impl Iterator<Item = &Folder> {
        [&self.installed].into_iter().chain(&self.set_aside)
    }

    pub fn disks(&self) -> impl Iterator<Item = &Disk> {
        self.folders().flat_map(|folder| &folder.disk)
    }

    pub fn traces(&self, job: &Job) -> Traces {
        let mut related = job.replaced();
        related.insert(job.cluster);
        // Ignore the folders of unrelated clusters: the machine may once have served a cluster with other keys.
        let is_related = |folder: &&Folder| {
            folder
                .owner()
                .is_none_or(|node| related.contains(&node.cluster))
        };
        let marks = self
            .set_aside
            .iter()
            .filter(is_related)
            .flat_map(|folder| folder.successor);
        let met = self
            .disks()
            .filter_map(|disk| Some(disk.source()?.superseded.as_ref()?.by));

        Traces {
            installed: self.installed.node.map(|node| node.cluster),
            is_running: self.is_running,
            remains: self
                .folders()
                .find_map(Folder::owner)
                .map(|node| node.cluster),
            successors: marks.chain(met).collect(),
        }
    }
}

impl Facts {
    pub fn reached(&self) -> impl Iterator<Item = (&String, &Host)> {
        self.hosts
            .iter()
            .filter_map(|(name, host)| Some((name, host.as_ref().ok()?)))
    }

    pub fn host(&self, name: &str) -> Option<&Host> {
        self.hosts.get(name)?.as_ref().ok()
    }

    /// The backup, and the old disks that could be read.
    pub fn sources<'a>(&'a self, job: &'a Job) -> impl Iterator<Item = &'a Source> {
        let disks = self.reached().flat_map(|(_, host)| host.disks());
        let disks = disks.filter(|disk| disk.owner.cluster != job.cluster);
        disks
            .filter_map(Disk::source)
            .chain(job.backup.iter().map(|backup| &backup.source))
    }

    /// The nodes whose keyholders may have shares of the cluster's keys, on the hosts that may be asked for them.
    ///
    /// Once the first node is restored, no further host can be ignored. So a wrong share must then not keep the
    /// cluster down.
    pub fn share_places(&self, job: &Job) -> Vec<SharePlace> {
        let mut clusters = job.replaced();
        clusters.insert(job.cluster);
        let is_related = |folder: &Folder| {
            folder
                .node
                .is_some_and(|node| clusters.contains(&node.cluster))
        };

        let mut places = Vec::new();
        for (name, host) in self
            .reached()
            .filter(|(name, _)| job.keeps_keyholder_file(name))
        {
            let installed = is_related(&host.installed).then_some(None);
            let set_aside = host.set_aside.iter().chain(&host.replaced);
            let set_aside = set_aside.filter(|folder| is_related(folder));
            let folders = installed
                .into_iter()
                .chain(set_aside.map(|folder| Some(folder.path.clone())));
            places.extend(folders.map(|folder| SharePlace {
                host: name.clone(),
                folder,
                is_distrusted: self.has_started || !job.reads_disk_of(name),
                is_dismissed: false,
            }));
        }
        places
    }

    pub fn hosts_with_sources(&self) -> BTreeSet<String> {
        let read = self
            .reached()
            .filter(|(_, host)| host.disks().any(|disk| disk.source().is_some()));
        read.map(|(name, _)| name.clone()).collect()
    }

    /// Every old member that the record, a source or a sidecar names.
    pub fn members(&self, job: &Job) -> BTreeSet<OldMember> {
        let replaced = job.replaced();
        let sources = self
            .sources(job)
            .filter(|source| replaced.contains(&source.identity.cluster_id));
        let named = sources.flat_map(|source| &source.restored.old_members);
        let mut members: BTreeSet<_> = named.chain(&job.record.members).cloned().collect();

        let unstopped = job.unstopped();
        for Sidecar { cluster, nodes } in self
            .sidecars
            .values()
            .filter(|sidecar| unstopped.contains(&sidecar.cluster))
        {
            for peer_addr in nodes {
                if members.iter().all(|member| member.peer_addr != *peer_addr) {
                    members.insert(OldMember {
                        cluster: *cluster,
                        node: UNKNOWN_NODE,
                        peer_addr: peer_addr.clone(),
                    });
                }
            }
        }
        members
    }

    /// The old members that may run again, and that were found on none of the hosts.
    pub fn missing_members(&self, job: &Job) -> BTreeSet<OldMember> {
        let unstopped = job.unstopped();
        // All nodes of a trial are on this machine.
        let may_lie = job.has_shares && !job.is_trial;
        let mut members = self.members(job);
        members.retain(|member| {
            unstopped.contains(&member.cluster) && !self.proof_for(member, job).is_enough(may_lie)
        });
        members
    }

    fn proof_for(&self, member: &OldMember, job: &Job) -> Proof {
        let cluster = member.cluster;
        let id = member.node;
        let mut directories = job.record.earlier.iter();
        if directories.any(|earlier| earlier.cluster == cluster && earlier.left.contains(&id)) {
            return Proof::FirstHand;
        }

        let has_files = |host: &Host| {
            let mut owners = host.folders().filter_map(Folder::owner);
            owners.any(|owner| owner == NodeName { cluster, id })
        };
        let is_found = self.reached().any(|(_, host)| has_files(host));
        let own = machine_of(member);
        if self.host(&own).is_some_and(has_files) || (is_found && self.aliases.contains(&own)) {
            return Proof::FirstHand;
        }

        let has_retired = |source: &Source| {
            let record = source.state.node_record(id);
            source.identity.cluster_id == cluster && record.is_some_and(|record| record.retired)
        };
        if is_found || self.sources(job).any(has_retired) {
            return Proof::OfAnyHost;
        }
        Proof::None
    }
}

/// The name of the machine at a member's address.
pub(crate) fn machine_of(member: &OldMember) -> String {
    let name = host::of(&member.peer_addr);
    let is_local = name
        .parse()
        .is_ok_and(|address: IpAddr| address.is_loopback());
    if is_local { LOCALHOST } else { name }.to_owned()
}
