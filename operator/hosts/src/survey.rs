//! Gathers the facts that the planner needs, from each machine and from the cluster. A survey changes nothing.

use crate::cluster::Cluster;
use crate::facts::{Facts, ServiceFacts, State, facts_in};
use crate::options::{Options, Scope};
use crate::remote::{ANSWER_TIMEOUT, Login};
use crate::tools::Tools;
use consigner_base::error::{Error, Result};
use consigner_base::{bail, time};
use consigner_directory::goal::{BALANCER_SETTINGS, Goal, Node, PROFILE, Service, Target};
use consigner_net::tls::last_issued;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How often to ask the cluster while it settles.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long a survey waits for a running node to serve. An interrupted run may have just restarted it.
pub const SETTLE_TIME: Duration = Duration::from_secs(20);

/// Looks at every service of the goal, and asks the cluster unless the scope is only files.
///
/// The services that have `failed` earlier in this run are not asked again. Running nodes get `settle_time` to
/// begin serving.
pub async fn survey(
    tools: &Tools,
    goal: &Goal,
    options: &Options,
    failed: &BTreeMap<Service, Error>,
    settle_time: Duration,
) -> Facts {
    let mut answers: BTreeMap<_, Result<ServiceFacts>> = BTreeMap::new();
    let mut services = BTreeMap::new();
    // The machines are asked one at a time, because `ssh` may ask the operator about a host key.
    for (service, target) in &goal.targets {
        let place = (&target.host, service.unit());
        let found = match (failed.get(service), answers.get(&place)) {
            (Some(error), _) => Err(error.clone()),
            (None, Some(answer)) => answer.clone(),
            (None, None) => look_at(&tools.login, goal, &target.host, service).await,
        };
        answers.insert(place, found.clone());
        let found = found.and_then(|mut found| {
            check_clock(target, &found)?;
            let both = options.package_content().zip(found.build.as_ref());
            found.has_newer_package =
                both.is_some_and(|(content, installed)| content.is_older_than(installed));
            Ok(found)
        });
        services.insert(service.clone(), found);
    }

    let mut facts = Facts {
        services,
        cluster: Cluster::default(),
    };
    if options.scope != Scope::Files {
        let deadline = Instant::now() + settle_time;
        facts.cluster = Cluster::ask(&tools.client).await;
        while !is_settled(goal, &facts) && Instant::now() < deadline {
            // Nodes do not announce that they are ready.
            sleep(POLL_INTERVAL).await;
            facts.cluster = Cluster::ask(&tools.client).await;
        }
    }

    for (service, found) in &mut facts.services {
        let (
            Service::Sidecar(_),
            Ok(
                found @ ServiceFacts {
                    state: State::Running,
                    ..
                },
            ),
        ) = (service, found)
        else {
            continue;
        };
        // A new profile needs an open path, also if the cluster has not said which nodes serve.
        let tries_all = facts.cluster.leader.is_none() && may_lose_nodes(goal, service, found);
        let nodes = goal
            .nodes
            .iter()
            .filter(|node| tries_all || facts.cluster.is_ready(node.id));
        found.paths = try_paths(&tools.login, goal, service, &nodes.collect::<Vec<_>>()).await;
    }
    facts
}

/// Fails if the machine would get a certificate or a revocation list that is not yet valid by its clock. It would
/// go on with the old one, and fail at its next start.
fn check_clock(target: &Target, found: &ServiceFacts) -> Result<()> {
    let now = time::now_secs()
        .cast_signed()
        .saturating_add(found.clock_ahead_s);
    for (name, file) in &target.files {
        if let Some(issued) = last_issued(&file.content).filter(|issued| *issued > now)
            && !found.has_content(name, &file.content)
        {
            bail!(
                "its clock shows {}, but {name} is valid only from {}. Correct the wrong clock. If that is this \
                 machine's, then run `consigner init renew`, or write a new directory if there is no cluster yet",
                time::format_secs(now),
                time::format_secs(issued)
            );
        }
    }
    Ok(())
}

/// Whether the directory has a new list of nodes for a running sidecar or balancer of this cluster, while a node that
/// the list leaves out may still serve.
pub(crate) fn may_lose_nodes(goal: &Goal, client: &Service, found: &ServiceFacts) -> bool {
    let is_new = |name| {
        goal.targets[client]
            .files
            .get(name)
            .is_some_and(|file| !found.has_content(name, &file.content))
    };
    found.state == State::Running
        && goal.dismissed.values().any(Option::is_some)
        && found.cluster_of_client(client).as_ref() == Some(&goal.cluster)
        && match client {
            Service::Sidecar(_) => is_new(PROFILE),
            Service::Balancer => is_new(BALANCER_SETTINGS),
            Service::Node(_) | Service::BackupTimer(_) => false,
        }
}

/// Calls each of `nodes` from the machine of `sidecar`. A node has no entry if the call could not be made.
async fn try_paths(
    login: &Login,
    goal: &Goal,
    sidecar: &Service,
    nodes: &[&Node],
) -> BTreeMap<u64, Result<()>> {
    if nodes.is_empty() {
        return BTreeMap::new();
    }
    let mut task = vec!["survey-paths"];
    task.extend(nodes.iter().map(|node| node.url.as_str()));
    let host = &goal.targets[sidecar].host;
    let output = login.task(host, sidecar, &task, &[], ANSWER_TIMEOUT).await;

    let result_of = |(name, value): (&str, &str)| {
        let (url, error) = value.split_once(' ').unwrap_or((value, ""));
        let node = nodes.iter().find(|node| node.url == url)?;
        Some((
            node.id,
            if name == "reaches" {
                Ok(())
            } else {
                Err(Error::new(error))
            },
        ))
    };
    facts_in(&output.unwrap_or_default())
        .filter_map(result_of)
        .collect()
}

pub async fn look_at(
    login: &Login,
    goal: &Goal,
    host: &str,
    service: &Service,
) -> Result<ServiceFacts> {
    let task = ["survey", &goal.data_dir];
    ServiceFacts::parse(
        &login
            .task(host, service, &task, &[], ANSWER_TIMEOUT)
            .await?,
    )
}

fn is_settled(goal: &Goal, Facts { services, cluster }: &Facts) -> bool {
    goal.nodes.iter().all(|node| {
        let runs = services[&Service::Node(node.id)]
            .as_ref()
            .is_ok_and(|found| {
                found.state == State::Running
                    && found.node() == Some((goal.cluster.clone(), node.id))
            });
        let serves = cluster.is_ready(node.id) && cluster.leader.is_some();
        !runs || serves || cluster.waiting.contains(&node.id)
    })
}
