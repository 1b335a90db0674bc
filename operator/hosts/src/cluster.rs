//! Asks the nodes and the holders what the cluster can do at present.
//!
//! The answer decides whether a node may be stopped, so only members that are known to serve are counted. With
//! threshold keys, that takes the word of two listed nodes.

use consigner_base::error::{Error, Result, one_line};
use consigner_client::cross_check::{self, View};
use consigner_client::{CallError, CheckedClient, ClusterClient, admin};
use consigner_safety::hosts::{Capacity, Split};
use consigner_safety::threshold::threshold;
use consigner_safety::threshold::view::KeyView;
use consigner_wire::cluster_health::{ClusterHealth, MemberHealth, Readiness};
use consigner_wire::holder_health::HolderHealth;
use consigner_wire::{ClusterStatus, path};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The timeout of a status request. It allows for the time that a node waits for each silent member.
const STATUS_TIMEOUT: Duration = Duration::from_secs(8);

/// What the nodes and the holders report of the cluster. If none answers, it is empty, and so lets no node stop.
#[derive(Debug, Clone, Default)]
pub struct Cluster {
    /// The ids of the clusters that answer.
    pub ids: BTreeSet<String>,
    /// Whether the endpoints belong to more than one cluster.
    pub is_divided: bool,
    /// The nodes that answer this administrator themselves.
    pub answering: BTreeSet<u64>,
    /// The answering nodes that are in no cluster.
    pub waiting: BTreeSet<u64>,
    /// Each member, with the reason if it does not serve.
    pub members: BTreeMap<u64, Option<String>>,
    pub leader: Option<u64>,
    pub capacity: Capacity,
    /// Whether the shares of some key are not with exactly the directory's nodes.
    pub needs_repair: bool,
    /// Whether the cluster has threshold keys, and its holders have not all confirmed their shares.
    pub may_need_former_holders: bool,
    /// The problems that members have with their beacon nodes, each with its remedy.
    pub beacon_problems: Vec<String>,
    /// The error of a request to a node or to the holders, if one has failed.
    pub error: Option<String>,
}

impl Cluster {
    pub async fn ask(client: &CheckedClient) -> Self {
        let nodes = client.unchecked("a member counts as ready only if two listed nodes say so");
        let endpoints = admin::endpoints(&nodes).await;
        let ids = endpoints.iter().flat_map(|endpoint| &endpoint.cluster);
        let mut cluster = Self {
            ids: ids
                .map(|id| id.trim_start_matches("0x").to_owned())
                .collect(),
            is_divided: !admin::are_one_cluster(&endpoints),
            ..Self::default()
        };

        let mut statuses = Vec::new();
        let (answers, witnesses) = tokio::join!(nodes.ask_each(ask_node), ask_witnesses(client));
        for (url, answer) in answers {
            match answer {
                Ok((status, is_empty)) => {
                    cluster.answering.insert(status.node);
                    if is_empty {
                        cluster.waiting.insert(status.node);
                    } else {
                        statuses.push((url, status));
                    }
                }
                Err(error) => cluster.error = cluster.error.or(Some(one_line(&error))),
            }
        }

        // Use the status of the most up-to-date node. One that is cut off, or was removed, knows only an old
        // membership.
        let newest = statuses.iter().max_by_key(|(_, status)| {
            let own = status.reports().find(|node| node.id == status.node);
            own.map(|node| (node.ready, node.applied_index, node.leader == Some(node.id)))
        });
        if let Some((url, status)) = newest.filter(|_| !cluster.is_divided) {
            cluster
                .read_status(&client.only(url), status, witnesses)
                .await;
        }
        cluster
    }

    /// Fails with the reason unless the other members can sign with every key while `nodes` are stopped.
    pub fn may_stop(&self, nodes: &[u64]) -> Result<()> {
        self.capacity.may_stop(nodes).map_err(|shortfall| {
            let troubles = self
                .members
                .iter()
                .filter_map(|(id, trouble)| Some(format!("; node {id}: {}", trouble.as_ref()?)));
            let troubles: String = troubles.into_iter().collect();
            Error::new(format!(
                "{shortfall}{troubles}. See `consigner cluster status`"
            ))
        })
    }

    pub fn is_ready(&self, id: u64) -> bool {
        self.capacity.ready.contains(&id)
    }

    /// Whether node `id` is back after a restart, given the state of the cluster `before` it.
    ///
    /// If the cluster had no leader and still has none, the node only has to answer.
    pub fn is_back(&self, id: u64, before: &Self) -> bool {
        let answers = self.answering.contains(&id);
        if before.leader.is_none() && self.leader.is_none() {
            return answers;
        }
        // A node that answered before must answer again, because a new setting can lock the administrator out.
        self.is_ready(id) && (answers || !before.answering.contains(&id))
    }

    /// Why a node does not serve.
    pub fn trouble(&self, id: u64) -> &str {
        let reason = self.members.get(&id).and_then(Option::as_deref);
        reason
            .or(self.error.as_deref())
            .unwrap_or("it is in no cluster")
    }

    async fn read_status(
        &mut self,
        client: &CheckedClient,
        status: &ClusterStatus,
        witnesses: Result<Vec<Capacity>>,
    ) {
        let health = ClusterHealth::of(status);
        self.leader = health.leader;
        let findings = health.beacon_findings().into_iter();
        self.beacon_problems = findings
            .map(|finding| {
                let cure = finding.cure.trim_end_matches('.');
                format!("{}: {}. {cure}", finding.what, finding.why)
            })
            .collect();
        for member in &health.members {
            self.members
                .insert(member.id, trouble_of(member).map(str::to_owned));
        }
        self.capacity = reported_capacity(status);

        // The certificate decides whether the holders are asked, since a node could hide a needed repair by
        // reporting no holders.
        if !client.has_threshold_keys() {
            return;
        }
        self.confirm(status.node, witnesses);
        self.may_need_former_holders = true;

        let reported = self.capacity.splits.first().cloned();
        match View::fetch(client, &[]).await {
            Ok(view) => self.read_holders(
                &view,
                &reported.map(|split| split.holders).unwrap_or_default(),
            ),
            Err(error) if error.is_forbidden() => {}
            Err(error) => {
                self.error = Some(one_line(&error));
                self.capacity.splits.extend(reported.map(|split| Split {
                    holders: BTreeSet::new(),
                    ..split
                }));
            }
        }
    }

    /// Stops counting the members that serve only by the word of the node `source`.
    fn confirm(&mut self, source: u64, witnesses: Result<Vec<Capacity>>) {
        let doubt = witnesses.as_ref().err().map_or_else(
            || format!("node {source} says that it is ready, but two of the listed nodes do not confirm that report"),
            Error::to_string,
        );
        let confirmed = self.capacity.confirmed_by(&witnesses.unwrap_or_default());
        for id in &self.capacity.ready - &confirmed.ready {
            self.members.insert(id, Some(doubt.clone()));
        }
        self.capacity = confirmed;
    }

    /// Adds what the holders report of each key. The nodes only count shares, and cannot tell whether the
    /// shares of a key belong to the same dealing.
    fn read_holders(&mut self, view: &View, signers: &BTreeSet<u64>) {
        if view.is_forbidden() {
            return;
        }

        self.may_need_former_holders =
            !view.doubts().is_empty() || !view.select(KeyView::may_need_former_holders).is_empty();

        let hosts = view.hosts();
        // For a holder that has not answered, rely on the nodes' report. A holder accepts a new administrator
        // only after a restart, and the holder of a leaving node is no longer listed.
        let vouched_for = signers - &hosts.iter().filter_map(|host| host.node).collect();
        for key in view.keys().values() {
            self.needs_repair |= key.needs_repair();
            if key.custody().is_logged() {
                let (positions, needed) = key
                    .best_dealing()
                    .unwrap_or((vec![], threshold(hosts.len())));
                let mut holders = vouched_for.clone();
                holders.extend(
                    positions
                        .into_iter()
                        .filter_map(|position| hosts[position].node),
                );
                self.capacity.splits.insert(Split { holders, needed });
            }
        }
    }
}

/// What each listed node says that the cluster can do. There are no such nodes with whole keys.
async fn ask_witnesses(client: &CheckedClient) -> Result<Vec<Capacity>> {
    let statuses = cross_check::statuses(client, STATUS_TIMEOUT).await?;
    Ok(statuses.iter().map(reported_capacity).collect())
}

fn reported_capacity(status: &ClusterStatus) -> Capacity {
    let health = ClusterHealth::of(status);
    let members = || health.members.iter();
    Capacity {
        voters: members()
            .filter(|member| member.is_voter)
            .map(|member| member.id)
            .collect(),
        ready: members()
            .filter(|member| trouble_of(member).is_none())
            .map(|member| member.id)
            .collect(),
        splits: health
            .holders
            .iter()
            .map(|holders| reported_split(status, holders))
            .collect(),
        paths: health
            .clients
            .iter()
            .map(|paths| paths.reached.clone())
            .collect(),
    }
}

fn trouble_of<'a>(member: &MemberHealth<'a>) -> Option<&'a str> {
    match (member.readiness, member.report) {
        (Readiness::Ready, Some(report)) => report.why_not_running(),
        (readiness, _) => readiness.reason(),
    }
}

fn reported_split(status: &ClusterStatus, health: &HolderHealth) -> Split {
    let signers = status
        .reports()
        .filter(|node| health.signers.contains(&node.member.name));
    Split {
        holders: signers.map(|node| node.id).collect(),
        needed: health.needed,
    }
}

/// A node's status, and whether the node is in no cluster.
async fn ask_node(node: &ClusterClient) -> std::result::Result<(ClusterStatus, bool), CallError> {
    let answer = node.get_json(path::CLUSTER_STATUS, STATUS_TIMEOUT).await?;
    Ok((answer.json()?, answer.is_from_empty_node()))
}
