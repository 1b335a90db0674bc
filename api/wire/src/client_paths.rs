//! Which members each sidecar and balancer reaches, by the health checks that the members have had from it.

use crate::{Finding, Level};
use consigner_status::{NodeStatus, Prober};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// For this long after a health check, its sender counts as reaching the node. A sidecar sends one every 2 s.
pub const PROBE_LIFE: Duration = Duration::from_secs(10);

/// The paths from one sidecar or balancer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientPaths {
    pub name: String,
    /// The members that it reaches, and those that cannot tell.
    pub reached: BTreeSet<u64>,
    /// The members that serve, and that it should have found by now.
    pub missed: BTreeSet<u64>,
}

impl ClientPaths {
    /// The paths of each sidecar and balancer that runs.
    #[must_use]
    pub fn all(reports: &[&NodeStatus]) -> Vec<Self> {
        // The members do not all forget a stopped prober at the same moment. So it counts as stopped well before
        // the first of them does.
        let probers = reports
            .iter()
            .flat_map(|node| &node.description.probes)
            .flat_map(|probes| &probes.probers);
        let running: BTreeMap<_, _> = probers
            .filter(|prober| Duration::from_millis(prober.age_ms) <= PROBE_LIFE / 2)
            .map(|prober| (&prober.id, prober))
            .collect();

        let mut all: Vec<_> = running
            .values()
            .map(|prober| Self::of(prober, reports))
            .collect();
        all.sort_by(|one, other| one.name.cmp(&other.name));
        all
    }

    fn of(prober: &Prober, reports: &[&NodeStatus]) -> Self {
        let mut paths = Self {
            name: prober
                .name
                .as_deref()
                .unwrap_or("a sidecar or balancer")
                .to_owned(),
            reached: BTreeSet::new(),
            missed: BTreeSet::new(),
        };
        for node in reports {
            let probes = node.description.probes.as_ref();
            if probes.is_none_or(|probes| probes.probers.iter().any(|other| other.id == prober.id))
            {
                paths.reached.insert(node.id);
            } else if node.ready && probes.is_some_and(|probes| !probes.is_early) {
                paths.missed.insert(node.id);
            }
        }
        paths
    }

    /// One failure is enough to cut off a client that has a single path.
    #[must_use]
    pub fn level(&self) -> Level {
        match (self.missed.len(), self.reached.len()) {
            (0, _) => Level::Ok,
            (_, 1) => Level::Warning,
            _ => Level::Notice,
        }
    }

    #[must_use]
    pub fn describe(&self) -> String {
        let list = |ids: &BTreeSet<u64>| {
            ids.iter()
                .map(|id| format!("node {id}"))
                .collect::<Vec<_>>()
                .join(", ")
        };
        let reaches = format!("{} reaches {}", self.name, list(&self.reached));
        if self.missed.is_empty() {
            return reaches;
        }
        format!("{reaches}, but not {}", list(&self.missed))
    }
}

/// Names the sidecars and balancers that miss a member.
#[must_use]
pub fn finding(all: &[ClientPaths]) -> Option<Finding> {
    let level = all
        .iter()
        .map(ClientPaths::level)
        .max()
        .filter(|level| *level > Level::Ok)?;
    let worst: Vec<_> = all
        .iter()
        .filter(|paths| paths.level() == level)
        .map(ClientPaths::describe)
        .collect();
    let extent = if level == Level::Warning {
        "reaches only one node"
    } else {
        "does not reach every node"
    };
    Some(Finding {
        level,
        what: format!("a sidecar or balancer {extent}"),
        why: worst.join("; "),
        cure: "Let its machine through each host's firewall and `api.ip-allowlist`, and give it every node's \
               address, as `consigner apply` does."
            .to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster_health::tests::cluster;
    use consigner_status::Probes;

    /// Three serving members, each with the age of the last health check that it has had, if any.
    fn members(ages_ms: [Option<u64>; 3]) -> Vec<NodeStatus> {
        let member = |(node, age_ms): (&NodeStatus, Option<u64>)| {
            let prober = |age_ms| Prober {
                id: "7".to_owned(),
                name: Some("vc".to_owned()),
                age_ms,
            };
            let probes = Probes {
                is_early: false,
                probers: age_ms.map(prober).into_iter().collect(),
            };
            let mut node = node.clone();
            node.description.probes = Some(probes);
            node
        };
        cluster(3).reports().zip(ages_ms).map(member).collect()
    }

    fn judged(members: &[NodeStatus]) -> Option<(Level, String)> {
        let all = ClientPaths::all(&members.iter().collect::<Vec<_>>());
        finding(&all).map(|finding| (finding.level, finding.why))
    }

    #[test]
    fn a_closed_path_is_named() {
        assert_eq!(judged(&members([Some(0), Some(9_000), Some(0)])), None);
        assert_eq!(
            judged(&members([Some(0), None, Some(0)])),
            Some((
                Level::Notice,
                "vc reaches node 1, node 3, but not node 2".to_owned()
            ))
        );
        assert_eq!(
            judged(&members([Some(0), None, None])),
            Some((
                Level::Warning,
                "vc reaches node 1, but not node 2, node 3".to_owned()
            ))
        );
    }

    #[test]
    fn what_is_unknown_is_no_closed_path() {
        assert_eq!(
            judged(&members([Some(8_000), None, None])),
            None,
            "the sidecar has stopped"
        );

        let mut members = members([Some(0), None, None]);
        members[1].description.probes = None;
        members[2].description.probes = Some(Probes {
            is_early: true,
            probers: Vec::new(),
        });
        assert_eq!(judged(&members), None);
        // The member that has just started must not be counted on yet.
        assert_eq!(
            ClientPaths::all(&members.iter().collect::<Vec<_>>())[0].reached,
            [1, 2].into()
        );
    }
}
