//! Gathers the facts that the planner needs, from each machine and from the cluster. A survey changes nothing.

use crate::cluster::Cluster;
use crate::facts::{Facts, ServiceFacts, State};
use crate::options::Scope;
use crate::remote::{ANSWER_TIMEOUT, Login};
use crate::tools::Tools;
use consigner_base::error::{Error, Result};
use consigner_directory::goal::{Goal, Service};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How often to ask the cluster while it settles. Nodes do not announce that they are ready.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long a survey waits for a running node to serve. An interrupted run may have just restarted it.
pub const SETTLE_TIME: Duration = Duration::from_secs(20);

/// Looks at every service of the goal, and asks the cluster unless the scope is only files.
///
/// The services that have `failed` earlier in this run are not asked again. Running nodes get `settle_time` to
/// begin serving.
pub async fn survey(
    tools: &Tools,
    goal: &Goal,
    scope: Scope,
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
        services.insert(service.clone(), found);
    }

    let mut facts = Facts {
        services,
        cluster: Cluster::default(),
    };
    if scope == Scope::Files {
        return facts;
    }

    let deadline = Instant::now() + settle_time;
    loop {
        facts.cluster = Cluster::ask(&tools.client).await;
        if is_settled(goal, &facts) || Instant::now() >= deadline {
            return facts;
        }
        sleep(POLL_INTERVAL).await;
    }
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
