//! Connects the election driver to openraft, the peers and the clock, and watches who leads.

use super::driver::POLL_URGENT;
use super::messages::{Action, Input, Now, PreVote, RaftView};
use super::stall::{self, StallWatch};
use crate::clock;
use crate::consensus::Consensus;
use crate::election::transfer::say_goodbye;
use crate::liveness::Liveness;
use crate::liveness::stability_check::StabilityCheck;
use crate::peer::Peers;
use crate::peer::latency::Work;
use crate::peer::wire::{self, Pong};
use crate::rejoin::Rejoin;
use crate::types::Leadership;
use consigner_base::time::until_next_multiple;
use consigner_status::Member;
use consigner_storage::log::WalStats;
use http::{HeaderName, HeaderValue};
use openraft::ServerState;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// Minimum timeout for a pre-vote.
const PRE_VOTE_TIMEOUT_MIN: Duration = Duration::from_millis(60);

/// How long to keep probing the leader after its connection drops. One attempt is not enough: when
/// a process dies, the kernel closes its connections before its listener.
const PROBE_PERIOD: Duration = Duration::from_millis(100);

/// Timeout for one probe.
const PROBE_TIMEOUT: Duration = Duration::from_millis(40);

/// Pause between attempts.
const PROBE_PAUSE: Duration = Duration::from_millis(3);

/// While the cluster is not stable, the leader is checked this often even without a change
/// notification.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Feeds the election driver, and performs its actions.
#[derive(Clone)]
pub struct Elector {
    pub consensus: Consensus,
    pub peers: Arc<Peers>,
    pub liveness: Arc<Liveness>,
    pub rejoin: Arc<Rejoin>,
    pub stability_check: StabilityCheck,
}

impl Elector {
    /// Stands at once, at the request of a departing leader, even if that leader is still heard.
    pub fn stand_on_request(&self, is_operator_choice: bool) -> bool {
        let actions = self.liveness.elections.step(Input::Stand);
        let stands = actions.contains(&Action::Elect);
        tracing::info!(stands, "asked to stand for election");

        self.perform(actions);
        self.liveness
            .elections
            .is_operator_choice
            .store(is_operator_choice, Ordering::Relaxed);
        stands
    }

    /// Sets whether this node stands for election. It votes either way.
    pub fn set_may_stand(&self, may_stand: bool) {
        if self.liveness.elections.is_leaving.load(Ordering::Relaxed) {
            return;
        }

        self.liveness.elections.record_input(if may_stand {
            Input::Return
        } else {
            Input::Retire
        });
    }

    /// Handles a peer's notice that it is stopping.
    pub fn peer_said_goodbye(&self, node: u64) {
        tracing::info!(node, "a peer is stopping or has lost its quorum");
        self.liveness.elections.record_peer_gone(node);
    }

    /// Runs the election driver until it is cancelled.
    pub async fn drive_elections(self) {
        let mut server_metrics = self.consensus.raft.server_metrics();
        let mut connected_leader = None;
        let mut wal_stats = self.consensus.wal.stats();
        let mut stalls = StallWatch::default();

        loop {
            wal_stats = self.record_disk_latency(wal_stats);
            let (view, leader) = self.view();
            let leads = view.leads;
            self.perform(self.liveness.elections.step(Input::Look(view)));
            self.watch_own_write(leads, &mut stalls);
            connected_leader = self.watch_leader_connection(connected_leader, leader);

            let link_closed = async {
                match connected_leader {
                    Some(leader) => self.peers.links.closed(leader).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                // The driver's timeouts expire without an event.
                () = tokio::time::sleep(self.until_next_poll()) => {}
                () = link_closed => {}
                () = self.liveness.elections.wake.notified() => {}
                changed = server_metrics.changed() => if changed.is_err() { return },
            }
        }
    }

    fn watch_own_write(&self, leads: bool, stalls: &mut StallWatch) {
        let write_began = self.consensus.writing.since();
        self.liveness.elections.update_sidelined(write_began);
        if let Some(began) = write_began.filter(|_| leads)
            && stalls.is_due(began, self.liveness.lease.length(), Instant::now())
        {
            tokio::spawn(stall::step_aside(
                self.consensus.clone(),
                Arc::clone(&self.peers),
                Arc::clone(&self.liveness),
                began,
            ));
        }
    }

    fn until_next_poll(&self) -> Duration {
        let driver = self.liveness.elections.lock();
        let now = self.liveness.elections.now();
        // Idle polls come often enough to see a write before it counts as stalled.
        let longest = if driver.is_idle(now) && self.consensus.writing.since().is_none() {
            until_next_multiple(driver.poll_interval())
        } else {
            POLL_URGENT
        };
        driver.until_wake(now, longest)
    }

    /// Records the mean fsync time since `previous_stats` as this node's own write latency.
    fn record_disk_latency(&self, previous_stats: WalStats) -> WalStats {
        let stats = self.consensus.wal.stats();
        let writes = stats.fsyncs - previous_stats.fsyncs;
        let fsync_us = stats.fsync_total_us - previous_stats.fsync_total_us;

        if let Some(mean_us) = fsync_us.checked_div(writes) {
            self.peers.links.latencies.record(
                self.consensus.node_id,
                Work::Write,
                Duration::from_micros(mean_us),
            );
        }

        stats
    }

    fn view(&self) -> (RaftView, Option<(u64, Member)>) {
        // These borrow the metrics too, and two borrows must not overlap.
        let pace = self.peers.quorum_latency(&self.consensus);
        let is_stable = self.stability_check.check_stability();

        let metrics = self.consensus.raft.metrics();
        let current = metrics.borrow();
        let leads = current.state == ServerState::Leader;
        let membership = current.membership_config.membership();
        let vote = current.vote;
        let view = RaftView {
            term: vote.leader_id().term,
            voted_for: vote.leader_id().node_id,
            leader: current.current_leader,
            leads,
            voters: membership.get_joint_config().clone(),
            last: self.consensus.wal.last(),
            may_vote: self.rejoin.guard.is_admitted() && !self.liveness.elections.has_resigned(),
            lags: self
                .rejoin
                .guard
                .lacks_required_entries(self.consensus.wal.last()),
            quorum_silence: leads.then(|| self.liveness.elections.quorum_silence()),
            pace,
            leader_round_trip: current.current_leader.map_or(Duration::ZERO, |id| {
                self.peers.links.latencies.expected(id, Work::None)
            }),
            is_stable,
        };

        let other_leader = match current.current_leader {
            Some(id) if !leads => membership.get_node(&id).map(|member| (id, member.clone())),
            Some(_) | None => None,
        };
        (view, other_leader)
    }

    fn perform(&self, actions: Vec<Action>) {
        for action in actions {
            match action {
                Action::Ask {
                    asked,
                    to,
                    has_duty,
                } => self.ask_voters(asked, &to, has_duty),
                Action::Ping(leader) => drop(tokio::spawn(self.clone().ping(leader))),
                Action::Elect => {
                    self.liveness
                        .elections
                        .is_operator_choice
                        .store(false, Ordering::Relaxed);
                    *self.liveness.elections.stood_at() = Some(clock::Instant::now());
                    metrics::counter!("consigner_elections_total").increment(1);
                    tracing::info!("standing for election");

                    let raft = self.consensus.raft.clone();
                    tokio::spawn(async move {
                        if let Err(error) = raft.trigger().elect().await {
                            tracing::warn!(%error, "could not stand for election");
                        }
                    });
                }
                Action::Heartbeats(are_sent) => {
                    self.liveness
                        .elections
                        .without_quorum
                        .store(!are_sent, Ordering::Relaxed);
                    if !self.liveness.elections.is_handing_over() {
                        self.consensus.raft.runtime_config().heartbeat(are_sent);
                    }

                    if !are_sent {
                        tracing::warn!(
                            "this leader has lost contact with its quorum; refusing requests \
                             until contact is restored"
                        );
                        // Peers that still hear this leader must not wait for it or block an
                        // election.
                        let consensus = self.consensus.clone();
                        let peers = Arc::clone(&self.peers);
                        tokio::spawn(async move { say_goodbye(&consensus, &peers).await });
                    }
                }
            }
        }
    }

    async fn ping(self, leader: u64) {
        let Some(member) = self.consensus.membership().get_node(&leader).cloned() else {
            return;
        };
        let links = &self.peers.links;
        let lease = self.liveness.lease.length();
        let time_limit = links.latencies.time_limit(leader, Work::None, lease / 2);
        let call = links.call::<_, Pong>((leader, &member), wire::PING, &(), time_limit);
        if let Some(Ok(_)) = self.consensus.unless_deposed(leader, call).await {
            self.liveness.elections.record_input(Input::Ponged(leader));
        }
    }

    fn ask_voters(&self, sent_at: Now, voters: &[u64], has_duty: bool) {
        let membership = self.consensus.membership();
        let own_answer = self.liveness.elections.answer();

        for node in voters.iter().copied() {
            let Some(member) = membership.get_node(&node).cloned() else {
                continue;
            };

            let elector = self.clone();
            tokio::spawn(async move {
                let timeout = elector.peers.links.latencies.time_limit(
                    node,
                    Work::None,
                    PRE_VOTE_TIMEOUT_MIN,
                );
                let header = has_duty.then(|| {
                    let name = HeaderName::from_static(wire::HEADER_DUTY_WAITS);
                    (name, HeaderValue::from_static("1"))
                });
                let links = &elector.peers.links;
                let call = links.call_with::<_, PreVote>(
                    header,
                    links.next_number(),
                    (node, &member),
                    wire::PRE_VOTE,
                    &own_answer,
                    timeout,
                );

                if let Ok((answer, _server)) = call.await {
                    let actions = elector.liveness.elections.step(Input::Answered {
                        node,
                        asked: sent_at,
                        answer,
                    });
                    elector.perform(actions);
                    // The step may have set an earlier wake-up time.
                    elector.liveness.elections.wake.notify_one();
                }
            });
        }
    }

    /// Detects a dropped connection to the leader. `connected_leader` is the result of the previous
    /// call. Returns the leader if this node is connected to it.
    fn watch_leader_connection(
        &self,
        connected_leader: Option<u64>,
        leader: Option<(u64, Member)>,
    ) -> Option<u64> {
        let (id, member) = leader?;
        if self.peers.links.is_connected(id) {
            return Some(id);
        }

        let was_connected = connected_leader == Some(id);
        let is_probing = &self.liveness.elections.is_probing;
        if was_connected && !is_probing.swap(true, Ordering::Relaxed) {
            // A leader that is merely slow gets its full timeout.
            if !self.peers.links.fell_silent(id) {
                self.liveness.elections.record_input(Input::Dropped(id));
                self.liveness.elections.wake.notify_one();
            }

            let elector = self.clone();
            tokio::spawn(async move {
                elector.probe(id, &member).await;
                elector
                    .liveness
                    .elections
                    .is_probing
                    .store(false, Ordering::Relaxed);
            });
        }

        None
    }

    /// Checks whether a dropped connection means that the leader's process died, in which case its
    /// port refuses new connections.
    async fn probe(&self, id: u64, member: &Member) {
        let deadline = Instant::now() + PROBE_PERIOD + self.peers.quorum_latency(&self.consensus);
        while Instant::now() < deadline {
            let time_limit = self
                .peers
                .links
                .latencies
                .time_limit(id, Work::None, PROBE_TIMEOUT);
            let call = self
                .peers
                .links
                .call((id, member), wire::PING, &(), time_limit);
            let response: Result<Pong, _> = call.await;

            match response {
                Ok(
                    Pong { leads: true, .. }
                    | Pong {
                        overdue: Some(_), ..
                    },
                ) => {
                    return self.liveness.elections.record_input(Input::Reconnected);
                }
                Ok(_) => return,
                Err(error) if error.is_connection_refused() => {
                    tracing::info!(
                        node = id,
                        "the connection to the leader dropped, and the leader refuses new \
                         connections"
                    );
                    return self.liveness.elections.record_peer_gone(id);
                }
                Err(_) => tokio::time::sleep(PROBE_PAUSE).await,
            }
        }
    }

    /// Notifies tasks that wait for a leader, and starts a new leader's lease.
    pub async fn watch_leader(self) {
        let mut server_metrics = self.consensus.raft.server_metrics();
        let mut metrics = self.consensus.raft.metrics();
        let elections = &self.liveness.elections;

        loop {
            let is_leading = metrics.borrow_and_update().state == ServerState::Leader;
            let leader = match self.liveness.leadership(&self.consensus) {
                Leadership::This => Some(self.consensus.node_id),
                Leadership::Other { id, .. } => Some(id),
                Leadership::Unknown => None,
            };

            if !is_leading {
                elections.forget_quorum();
            }

            if leader != *elections.established_leader.borrow() {
                if leader == Some(self.consensus.node_id) {
                    self.begin_lease();
                }
                elections.established_leader.send_replace(leader);
            }

            // Between the election and the term's first applied entry, every openraft update
            // matters.
            let awaits_first_entry = is_leading && leader.is_none();
            let next_poll = async {
                // A leader that loses its quorum, hands over or stops changes nothing in openraft's
                // metrics.
                tokio::time::sleep(LEADER_POLL_INTERVAL).await;
                self.liveness.stability.until_unstable().await;
            };
            tokio::select! {
                changed = server_metrics.changed() => if changed.is_err() { return },
                changed = metrics.changed(), if awaits_first_entry => if changed.is_err() { return },
                () = next_poll => {}
            }
        }
    }

    /// Starts a new leader's lease from the time at which it stood for election. The term's first
    /// entry was proposed after that time, and applied once a quorum acknowledged it, so it serves
    /// as a quorum confirmation requested at that time.
    fn begin_lease(&self) {
        let stood_at = *self.liveness.elections.stood_at();
        if let Some(stood_at) = stood_at {
            self.liveness.lease.renew(self.consensus.node_id, stood_at);
        }
    }
}
