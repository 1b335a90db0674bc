//! Pins the sidecar to one cluster. Several clusters may hold the same keys by mistake, and each
//! would sign, so two conflicting requests must not reach different ones.
//!
//! Nodes name their cluster's *instance* in each response: a random id that every `cluster init`
//! and every restore generates anew.
//!
//! No request is sent until every endpoint has been probed once. The instance that most endpoints
//! name is then pinned for the life of the process, provided that at least half of all endpoints
//! name it: the silent ones may be another cluster that another sidecar uses. A tie pins nothing. A
//! cluster without an instance id is served until an instance reaches that threshold.

use consigner_net::wire::INSTANCE_HEADER;
use consigner_rules::primitives::InstanceId;
use http::{HeaderMap, HeaderName, HeaderValue};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use tokio::sync::futures::Notified;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout_at};

/// The instance that a node named in its last response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SeenInstance {
    /// Not probed yet.
    Pending,
    /// The node has never answered.
    Silent,
    /// The node's answer names no instance.
    Unnamed,
    Instance(InstanceId),
}

impl SeenInstance {
    /// Reads the instance from the headers of a response.
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        let instance = headers
            .get(INSTANCE_HEADER)
            .and_then(|instance| instance.to_str().ok()?.parse().ok());
        instance.map_or(Self::Unnamed, Self::Instance)
    }
}

#[derive(Debug)]
pub(crate) struct InstancePin {
    state: Mutex<PinState>,
    /// Whether every endpoint has been probed.
    settled: watch::Sender<bool>,
    newly_pinned: Notify,
}

#[derive(Debug)]
struct PinState {
    pinned: Option<InstanceId>,
    seen: Vec<SeenInstance>,
}

/// An endpoint of another cluster, and an endpoint that disagrees with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ForeignEndpoint {
    pub(crate) node: usize,
    pub(crate) instance: InstanceId,
    pub(crate) other: Option<usize>,
    /// `None` if no instance has enough endpoints; then no node is asked.
    pub(crate) pinned: Option<InstanceId>,
}

impl InstancePin {
    pub(crate) fn new(nodes: usize) -> Self {
        let state = PinState {
            pinned: None,
            seen: vec![SeenInstance::Pending; nodes],
        };
        Self {
            state: Mutex::new(state),
            settled: watch::Sender::new(nodes == 0),
            newly_pinned: Notify::new(),
        }
    }

    /// Keeps to the cluster that `former` has pinned, if any.
    pub(crate) fn inherit(&self, former: &Self) {
        let pinned = former.state.lock().pinned;
        self.state.lock().pinned = pinned;
    }

    /// Records the cluster instance id that a node reported, and pins an id once enough endpoints
    /// agree on it. Returns the endpoints that are newly found to belong to another cluster.
    pub(crate) fn record_instance(&self, node: usize, seen: SeenInstance) -> Vec<ForeignEndpoint> {
        let mut state = self.state.lock();
        let Some(previous) = state.seen.get_mut(node) else {
            return Vec::new();
        };

        // A node that is down for a while keeps its instance.
        let has_fallen_silent = seen == SeenInstance::Silent && *previous != SeenInstance::Pending;
        if *previous == seen || has_fallen_silent {
            return Vec::new();
        }

        *previous = seen;
        if state.seen.contains(&SeenInstance::Pending) {
            return Vec::new();
        }

        if state.pinned.is_none()
            && let Some(instance) = state.instance_to_pin()
        {
            state.pinned = Some(instance);
            self.newly_pinned.notify_waiters();
        }

        // When the last endpoint has just been probed, check all endpoints. After that, check only
        // the one that changed.
        let is_newly_settled = !self.settled.send_replace(true);
        let nodes_to_check = if is_newly_settled {
            0..state.seen.len()
        } else {
            node..node + 1
        };
        nodes_to_check
            .filter_map(|node| state.foreign_endpoint(node))
            .collect()
    }

    /// Waits until every endpoint has been probed; `false` if the deadline comes first.
    pub(crate) async fn wait_until_all_probed(&self, deadline: Instant) -> bool {
        let mut settled = self.settled.subscribe();
        timeout_at(deadline, settled.wait_for(|settled| *settled))
            .await
            .is_ok_and(|settled| settled.is_ok())
    }

    /// Completes when the cluster's instance id is pinned, if that happens after this call.
    pub(crate) fn newly_pinned(&self) -> Notified<'_> {
        self.newly_pinned.notified()
    }

    /// The header that names the pinned instance in a request. A node of another instance refuses
    /// before it signs.
    pub(crate) fn header(&self) -> Option<(HeaderName, HeaderValue)> {
        let state = self.state.lock();
        let value = state.pinned?.to_string().parse().ok()?;
        Some((INSTANCE_HEADER, value))
    }

    /// Whether a response from this instance may be passed on.
    pub(crate) fn accepts(&self, seen: SeenInstance) -> bool {
        self.state.lock().accepts(seen)
    }

    /// Whether a node must not be asked, because it may belong to another cluster. A node that has
    /// never responded may be asked once an instance id is pinned: it either refuses the request,
    /// or reports its id in the response.
    pub(crate) fn is_foreign(&self, node: usize) -> bool {
        let state = self.state.lock();
        if state.seen.contains(&SeenInstance::Pending) {
            return false;
        }

        match state.seen.get(node).copied() {
            None | Some(SeenInstance::Pending) => false,
            Some(SeenInstance::Silent) => {
                state.pinned.is_none() && state.reported_instances().next().is_some()
            }
            Some(seen @ (SeenInstance::Unnamed | SeenInstance::Instance(_))) => {
                !state.accepts(seen)
            }
        }
    }
}

impl PinState {
    fn accepts(&self, seen: SeenInstance) -> bool {
        match self.pinned {
            Some(pinned) => seen == SeenInstance::Instance(pinned),
            None => seen == SeenInstance::Unnamed && self.serves_unnamed(),
        }
    }

    /// Whether responses without an instance id are accepted. A single endpoint that names an
    /// instance does not outweigh a majority without one.
    fn serves_unnamed(&self) -> bool {
        let unnamed_count = self
            .seen
            .iter()
            .filter(|seen| **seen == SeenInstance::Unnamed)
            .count();
        let is_majority_unnamed = unnamed_count * 2 > self.seen.len();
        let has_no_instance = self.reported_instances().next().is_none();
        self.pinned.is_none() && (is_majority_unnamed || has_no_instance)
    }

    fn reported_instances(&self) -> impl Iterator<Item = (usize, InstanceId)> {
        self.seen
            .iter()
            .enumerate()
            .filter_map(|(node, seen)| match seen {
                SeenInstance::Instance(instance) => Some((node, *instance)),
                SeenInstance::Pending | SeenInstance::Silent | SeenInstance::Unnamed => None,
            })
    }

    /// The instance to pin: the one that most endpoints report, provided that at least half of all
    /// endpoints do and there is no tie. The choice is deterministic, so sidecars that see the same
    /// endpoints always choose the same instance.
    fn instance_to_pin(&self) -> Option<InstanceId> {
        let mut counts = BTreeMap::<InstanceId, usize>::new();
        for (_, instance) in self.reported_instances() {
            *counts.entry(instance).or_default() += 1;
        }

        let highest_count = counts.values().copied().max()?;
        if highest_count * 2 < self.seen.len() {
            return None;
        }

        let mut winners = counts
            .into_iter()
            .filter(|(_, count)| *count == highest_count)
            .map(|(instance, _)| instance);
        let winner = winners.next()?;
        let is_tie = winners.next().is_some();
        (!is_tie).then_some(winner)
    }

    fn foreign_endpoint(&self, node: usize) -> Option<ForeignEndpoint> {
        let (_, instance) = self
            .reported_instances()
            .find(|(endpoint, _)| *endpoint == node)?;
        if self.pinned == Some(instance) || self.serves_unnamed() {
            return None;
        }

        let disagreeing = self
            .reported_instances()
            .find(|(_, other)| match self.pinned {
                Some(pinned) => *other == pinned,
                None => *other != instance,
            });
        Some(ForeignEndpoint {
            node,
            instance,
            other: disagreeing.map(|(endpoint, _)| endpoint),
            pinned: self.pinned,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: SeenInstance = SeenInstance::Instance(InstanceId([0xa; 16]));
    const B: SeenInstance = SeenInstance::Instance(InstanceId([0xb; 16]));
    const C: SeenInstance = SeenInstance::Instance(InstanceId([0xc; 16]));

    /// The nodes that may be asked after these responses, and those newly reported as foreign by
    /// the last one.
    fn after(answers: &[(usize, SeenInstance)]) -> (Vec<usize>, Vec<usize>) {
        let pin = InstancePin::new(3);
        let mut foreign = Vec::new();
        for (node, seen) in answers {
            foreign = pin.record_instance(*node, *seen);
        }

        (
            (0..3).filter(|node| !pin.is_foreign(*node)).collect(),
            foreign
                .iter()
                .map(|foreign_endpoint| foreign_endpoint.node)
                .collect(),
        )
    }

    #[test]
    fn the_instance_of_most_endpoints_is_the_one() {
        use SeenInstance::{Silent, Unnamed};
        type Case<'c> = (&'c [(usize, SeenInstance)], &'c [usize], &'c [usize]);
        let cases: &[Case<'_>] = &[
            (&[(0, A), (1, A), (2, A)], &[0, 1, 2], &[]),
            (&[(0, B), (1, A), (2, A)], &[1, 2], &[0]),
            (&[(0, A), (1, B), (2, C)], &[], &[0, 1, 2]),
            (&[(0, A), (1, B), (2, Silent)], &[], &[0, 1]),
            (&[(0, A), (1, A), (2, Silent)], &[0, 1, 2], &[]),
            // The silent ones may be another cluster, which another sidecar has found.
            (&[(0, A), (1, Silent), (2, Silent)], &[], &[0]),
            // An upgrade, or a node that was made a cluster of its own meanwhile.
            (&[(0, Unnamed), (1, Unnamed), (2, Unnamed)], &[0, 1, 2], &[]),
            (
                &[(0, Unnamed), (1, Unnamed), (2, Unnamed), (1, A)],
                &[0, 2],
                &[],
            ),
            (
                &[
                    (0, Unnamed),
                    (1, Unnamed),
                    (2, Unnamed),
                    (1, A),
                    (0, A),
                    (2, B),
                ],
                &[0, 1],
                &[2],
            ),
            // The pin stays, whichever nodes go down or change their instance.
            (
                &[(0, A), (1, A), (2, B), (0, Silent), (1, Silent)],
                &[0, 1],
                &[],
            ),
            (&[(0, A), (1, A), (2, A), (0, B), (1, B), (2, B)], &[], &[2]),
        ];

        for (answers, asked, foreign) in cases {
            assert_eq!(
                after(answers),
                (asked.to_vec(), foreign.to_vec()),
                "{answers:?}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn nobody_is_asked_before_all_were_looked_at() {
        let pin = InstancePin::new(2);
        let soon = || Instant::now() + std::time::Duration::from_secs(1);
        pin.record_instance(0, A);
        assert!(!pin.wait_until_all_probed(soon()).await);
        pin.record_instance(1, SeenInstance::Silent);
        assert!(pin.wait_until_all_probed(soon()).await);
        assert_eq!(SeenInstance::of(&pin.header().into_iter().collect()), A);
    }

    #[test]
    fn only_answers_of_that_instance_pass() {
        let pin = InstancePin::new(1);
        pin.record_instance(0, SeenInstance::Unnamed);
        assert!(pin.accepts(SeenInstance::Unnamed) && !pin.accepts(A));
        pin.record_instance(0, A);
        assert!(pin.accepts(A) && !pin.accepts(B) && !pin.accepts(SeenInstance::Unnamed));

        let headers = [(
            INSTANCE_HEADER,
            "0x0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a".parse().unwrap(),
        )]
        .into_iter()
        .collect();
        assert_eq!(
            (
                SeenInstance::of(&headers),
                SeenInstance::of(&HeaderMap::new())
            ),
            (A, SeenInstance::Unnamed)
        );
    }
}
