//! Probes the links to the other members. Warns when a member is unreachable, or when a link or the
//! disk is too slow or unreliable to serve on.

use crate::consensus::Consensus;
use crate::liveness::Liveness;
use crate::peer::Peers;
use crate::peer::error::CallError;
use crate::peer::latency::Work;
use crate::peer::presence::{Presence, PresenceChange};
use crate::peer::probe::Quality;
use crate::rejoin::Rejoin;
use crate::same_network::SameNetwork;
use consigner_base::time::Ticker;
use consigner_status::Member;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const PROBE_EVERY: Duration = Duration::from_millis(500);

/// The interval while the cluster is stable. A single late probe ends stability and restores the
/// shorter interval.
const PROBE_EVERY_WHILE_STABLE: Duration = Duration::from_millis(1_500);

/// Far beyond any usable latency, so that a warning shows the true figure.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// The longest round trip, and the longest write to a disk, that the default timers are made for.
const DELAY_MAX: Duration = Duration::from_millis(300);

/// How often the log repeats a warning.
const REPEAT_EVERY: Duration = Duration::from_secs(60);

/// The subject of a warning; a link is named by the node at its other end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum WarningKind {
    Far(u64),
    Lossy(u64),
    SlowDisk,
    OtherNetwork(u64),
    OtherTime(u64),
}

/// A probe that has ended.
struct Probe {
    node: u64,
    member: Member,
    began: Instant,
    round_trip: Result<Duration, CallError>,
}

fn warnings(
    links: &BTreeMap<u64, Quality>,
    write_latency: Option<Duration>,
) -> BTreeMap<WarningKind, String> {
    let describe_if_slow = |time: Option<Duration>| {
        let millis = time?.as_millis();
        let max = DELAY_MAX.as_millis();
        (millis > max).then(|| {
            format!("takes {millis} ms; requests may fail when it takes longer than {max} ms")
        })
    };

    let mut warnings = BTreeMap::new();
    for (node, link) in links {
        if let Some(slowness) = describe_if_slow(link.round_trip) {
            warnings.insert(
                WarningKind::Far(*node),
                format!("the round trip to node {node} {slowness}"),
            );
        }
        if link.is_lossy() {
            let causes = "look for packet loss, or a node that is down or overloaded";
            let warning = format!(
                "{} % of the probes to node {node} are lost or late: {causes}",
                link.loss_percent
            );
            warnings.insert(WarningKind::Lossy(*node), warning);
        }
    }

    if let Some(slowness) = describe_if_slow(write_latency) {
        warnings.insert(
            WarningKind::SlowDisk,
            format!("a write to the disk {slowness}"),
        );
    }

    warnings
}

/// Measures the links to the other members, and logs the warnings.
#[derive(Clone)]
pub struct LinkProber {
    pub consensus: Consensus,
    pub peers: Arc<Peers>,
    pub liveness: Arc<Liveness>,
    pub rejoin: Arc<Rejoin>,
    pub network: Arc<SameNetwork>,
}

impl LinkProber {
    /// Runs until it is cancelled.
    pub async fn probe_links(self) {
        let mut tick = Ticker::new(PROBE_EVERY);
        let mut probes = FuturesUnordered::new();
        let mut published = BTreeMap::new();
        let mut logged = BTreeMap::new();
        let mut presence = Presence::default();

        while !self.rejoin.guard.is_expelled() {
            let next_round = async {
                tick.tick().await;
                self.liveness
                    .stability
                    .sleep_while_stable(PROBE_EVERY_WHILE_STABLE)
                    .await;
            };
            tokio::select! {
                Some(probe) = probes.next() => {
                    self.record_probe(probe, &mut presence);
                    continue;
                }
                () = next_round => {}
            }

            let others = self
                .consensus
                .members()
                .into_iter()
                .filter(|(node, _)| *node != self.consensus.node_id);
            probes.extend(others.map(|(node, member)| self.probe_link(node, member)));

            // A gauge cannot be removed: those of a member that has left go to zero, so that its
            // alerts end.
            published
                .values_mut()
                .for_each(|quality| *quality = Quality::default());
            published.extend(self.peers.link_qualities(&self.consensus));
            crate::status::telemetry::publish_links(&published);

            // Suppress the warning about a lossy link while a peer is down, and for a while after
            // it returns: the outage has been logged already.
            let gone = published.keys().filter(|node| presence.is_gone(**node));
            logged.extend(gone.map(|node| (WarningKind::Lossy(*node), Instant::now())));
            self.log_warnings(&mut logged);
        }
    }

    async fn probe_link(&self, node: u64, member: Member) -> Probe {
        let links = &self.peers.links;
        let began = Instant::now();
        let probe = async {
            if !links.is_connected(node) {
                // The handshakes are not part of the round trip.
                links.serving_boot((node, &member), PROBE_TIMEOUT).await?;
            }

            let sent = Instant::now();
            links.serving_boot((node, &member), PROBE_TIMEOUT).await?;
            Ok(sent.elapsed())
        };

        let round_trip = probe.await;
        Probe {
            node,
            member,
            began,
            round_trip,
        }
    }

    fn record_probe(&self, probe: Probe, presence: &mut Presence) {
        let Probe {
            node,
            member: Member { name, .. },
            began,
            round_trip,
        } = probe;
        self.peers
            .links
            .probes
            .record(node, round_trip.as_ref().ok().copied());

        match presence.record_probe(node, began, round_trip.as_ref().err()) {
            Some(PresenceChange::Gone(reason)) => {
                tracing::warn!(reason, "node {node} ({name}) does not answer")
            }
            Some(PresenceChange::Back(seconds)) => {
                tracing::info!("node {node} ({name}) answers again after {seconds} s")
            }
            None => {}
        }
    }

    fn log_warnings(&self, logged: &mut BTreeMap<WarningKind, Instant>) {
        logged.retain(|_, at| at.elapsed() < REPEAT_EVERY);
        for (kind, warning) in current_warnings(&self.consensus, &self.peers, &self.network) {
            logged.entry(kind).or_insert_with(|| {
                tracing::warn!("{warning}");
                Instant::now()
            });
        }
    }
}

/// The current warnings: long or lossy links, a slow disk, differing fork schedules or clocks.
pub fn current_warnings(
    consensus: &Consensus,
    peers: &Peers,
    network: &SameNetwork,
) -> BTreeMap<WarningKind, String> {
    let mut all = warnings(
        &peers.link_qualities(consensus),
        peers
            .links
            .latencies
            .mean_latency(consensus.node_id, Work::Write),
    );

    all.extend(
        network
            .differing()
            .iter()
            .map(|(node, warning)| (WarningKind::OtherNetwork(*node), warning.clone())),
    );

    let clocks = peers.links.clocks.disagreements();
    all.extend(
        clocks
            .into_iter()
            .map(|(node, warning)| (WarningKind::OtherTime(node), warning)),
    );
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_past_a_limit_is_named_with_its_figure() {
        let ms = |millis| Some(Duration::from_millis(millis));
        let link = |round_trip, loss_percent| Quality {
            round_trip,
            loss_percent,
        };

        assert_eq!(
            warnings(
                &[(2, link(ms(300), 25)), (3, link(None, 0))].into(),
                ms(300)
            ),
            BTreeMap::new()
        );

        let found = warnings(
            &[(2, link(ms(700), 0)), (3, link(ms(1), 60))].into(),
            ms(450),
        );
        assert_eq!(found.len(), 3, "{found:?}");
        assert!(
            found[&WarningKind::Far(2)].contains("node 2 takes 700 ms"),
            "{found:?}"
        );
        assert!(
            found[&WarningKind::Lossy(3)].contains("60 % of the probes to node 3"),
            "{found:?}"
        );
        assert!(
            found[&WarningKind::SlowDisk].contains("takes 450 ms"),
            "{found:?}"
        );
    }
}
