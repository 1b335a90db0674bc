//! Outgoing calls, over one pooled connection for each peer.
//!
//! An answer is used only if it comes from an admitted boot of that member. If a peer rejects this
//! node permanently, this node stops.

use crate::peer::clocks::Clocks;
use crate::peer::error::CallError;
use crate::peer::headers::{LocalIdentity, header_value, sender_boot, sender_id};
use crate::peer::latency::{Latencies, Work};
use crate::peer::moved::Moved;
use crate::peer::other_clusters::OtherClusters;
use crate::peer::probe::Probes;
use crate::peer::refusal::is_expulsion;
use crate::peer::sequence::Calls;
use crate::peer::tunnel::Tunnels;
use crate::peer::{compression, wire};
use crate::rejoin::guard::RejoinGuard;
use crate::rejoin::incarnations::{BootRefusal, PeerIncarnations, is_rolled_back};
use crate::types::OnFatal;
use bytes::Bytes;
use consigner_base::error::one_line;
use consigner_net::tls::ClientConfig;
use consigner_net::{ChannelError, Detour, PeerCertificate, PeerChannel, Tunnel};
use consigner_rules::codec;
use consigner_status::Member;
use consigner_storage::Boot;
use futures::future::select_ok;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// A channel to `host:port`, whose certificate must name that host.
pub fn channel_to(address: &str, tls: &Arc<ClientConfig>) -> Result<PeerChannel, ChannelError> {
    let host = consigner_base::host::of(address).to_owned();
    PeerChannel::new(address.to_owned(), host, Arc::clone(tls))
}

/// The connections to all peers.
pub struct Links {
    me: LocalIdentity,
    incarnations: Arc<PeerIncarnations>,
    rejoin_guard: Arc<RejoinGuard>,
    on_fatal: OnFatal,
    tls: Arc<ClientConfig>,
    channels: Mutex<BTreeMap<u64, (Member, Arc<PeerChannel>)>>,
    /// Members that are reached at a different address from the one in the membership.
    pub moved: Arc<Moved>,
    /// Tunnels to members that cannot be connected to directly.
    pub tunnels: Tunnels,
    /// Lets channels open tunnels through this pool when a direct connection fails.
    myself: Weak<Self>,
    /// How long the peers take to answer.
    pub latencies: Latencies,
    /// This node's clock report and those of its peers.
    pub clocks: Arc<Clocks>,
    /// Link quality.
    pub probes: Probes,
    /// Nodes of other clusters that have called or answered.
    pub other_clusters: OtherClusters,
    /// The members whose last answers accepted compressed calls.
    decompressing: Mutex<BTreeSet<u64>>,
    /// Number of the next call.
    sequence: AtomicU64,
    /// The calls received from each node.
    seen: Mutex<BTreeMap<u64, Calls>>,
}

/// Timeout for opening a tunnel: a few round trips between continents.
const TUNNEL_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a rolled-back process keeps answering before it exits: longer than the interval at
/// which the others poll a voter.
const EXIT_DELAY: Duration = Duration::from_millis(600);

impl Links {
    /// Creates the pool without connecting.
    pub fn new(
        me: LocalIdentity,
        tls: Arc<ClientConfig>,
        incarnations: Arc<PeerIncarnations>,
        rejoin_guard: Arc<RejoinGuard>,
        clocks: Arc<Clocks>,
        on_fatal: &OnFatal,
    ) -> Arc<Self> {
        let on_fatal = Arc::clone(on_fatal);
        Arc::new_cyclic(|myself| Self {
            decompressing: Mutex::default(),
            other_clusters: OtherClusters::new(me.cluster_id),
            me,
            incarnations,
            rejoin_guard,
            on_fatal,
            tls,
            channels: Mutex::default(),
            moved: Arc::default(),
            tunnels: Tunnels::default(),
            myself: myself.clone(),
            latencies: Latencies::default(),
            clocks,
            probes: Probes::default(),
            sequence: AtomicU64::new(1),
            seen: Mutex::default(),
        })
    }

    /// This process's identity.
    pub const fn me(&self) -> &LocalIdentity {
        &self.me
    }

    /// The TLS client configuration for calls to peers.
    pub const fn tls(&self) -> &Arc<ClientConfig> {
        &self.tls
    }

    /// Whether a connection to the peer is open, as far as is known.
    pub fn is_connected(&self, node: u64) -> bool {
        let channels = self.channels.lock();
        channels
            .get(&node)
            .is_some_and(|(_, channel)| channel.is_connected())
    }

    /// Returns when the connection to the peer ends; at once if there is none.
    pub async fn closed(&self, node: u64) {
        let channel = self.channels.lock().get(&node).cloned();
        if let Some((_, channel)) = channel {
            channel.closed().await;
        }
    }

    /// Whether this node gave up its last connection to the peer because no answers came.
    pub fn fell_silent(&self, node: u64) -> bool {
        let channels = self.channels.lock();
        channels
            .get(&node)
            .is_some_and(|(_, channel)| channel.fell_silent())
    }

    /// How many connections to the peer this node has given up because no answers came.
    pub fn silences(&self, node: u64) -> u64 {
        let channels = self.channels.lock();
        channels
            .get(&node)
            .map_or(0, |(_, channel)| channel.silences())
    }

    /// The other members with an open connection. A sole voter also has a connection to itself,
    /// which is left out.
    pub fn connected(&self) -> Vec<(u64, Member, Arc<PeerChannel>)> {
        let channels = self.channels.lock();
        let connected = channels
            .iter()
            .filter(|(id, (_, channel))| **id != self.me.node_id && channel.is_connected());
        connected
            .map(|(node, (member, channel))| (*node, member.clone(), Arc::clone(channel)))
            .collect()
    }

    /// The pooled channel to a peer at its present address.
    fn channel(&self, node: u64, member: &Member) -> Result<Arc<PeerChannel>, CallError> {
        let moved = self.moved.current(node, member);
        let member = moved.as_ref().unwrap_or(member);

        let mut channels = self.channels.lock();
        match channels.get(&node) {
            Some((known, channel)) if known == member => Ok(Arc::clone(channel)),
            Some(_) | None => {
                let channel = channel_to(&member.peer_addr, &self.tls);
                let channel = channel.map_err(|source| CallError::Channel { node, source })?;
                let channel = Arc::new(channel.with_detour(detour(&self.myself, node)));
                channels.insert(node, (member.clone(), Arc::clone(&channel)));
                Ok(channel)
            }
        }
    }

    /// Calls a peer and decodes its answer.
    ///
    /// # Errors
    /// [`CallError`]; unless [`CallError::is_unreachable`], the peer may have acted on the request.
    pub async fn call<Q: Serialize, A: DeserializeOwned>(
        self: &Arc<Self>,
        (node, member): (u64, &Member),
        path: &str,
        request: &Q,
        timeout: Duration,
    ) -> Result<A, CallError> {
        let response = self
            .call_numbered(self.next_number(), (node, member), path, request, timeout)
            .await;
        response.map(|(answer, _server)| answer)
    }

    /// Reserves a sequence number for [`Links::call_numbered`].
    pub fn next_number(&self) -> u64 {
        self.sequence.fetch_add(1, Ordering::Relaxed)
    }

    /// Like [`Links::call`], and also returns the responder's certificate.
    ///
    /// The caller takes `number` before it builds the request, so a request with a higher number
    /// never carries older data.
    pub async fn call_numbered<Q: Serialize, A: DeserializeOwned>(
        self: &Arc<Self>,
        number: u64,
        (node, member): (u64, &Member),
        path: &str,
        request: &Q,
        timeout: Duration,
    ) -> Result<(A, Option<Arc<PeerCertificate>>), CallError> {
        self.call_with(None, number, (node, member), path, request, timeout)
            .await
    }

    /// Like [`Links::call_numbered`], with one more header.
    pub async fn call_with<Q: Serialize, A: DeserializeOwned>(
        self: &Arc<Self>,
        header: Option<(HeaderName, HeaderValue)>,
        number: u64,
        (node, member): (u64, &Member),
        path: &str,
        request: &Q,
        timeout: Duration,
    ) -> Result<(A, Option<Arc<PeerCertificate>>), CallError> {
        let seen_before = self.newest_call_from(node);
        let body = codec::encode(request).into();
        let (answer, server) = self
            .exchange(header, number, (node, member), path, body, timeout)
            .await?;

        if wire::is_raft(path) && self.rejoin_guard.is_expelled() {
            return Err(CallError::Expelled {
                node,
                reason: "this node no longer takes part in the cluster".to_owned(),
            });
        }

        self.check_answer((node, member), path, &answer)?;
        self.clocks.record_stamp(
            node,
            answer.headers(),
            wire::is_raft(path) && answer.status() == StatusCode::OK,
        );
        self.check_for_rollback((node, member), seen_before, answer.headers())?;

        if answer.status() != StatusCode::OK {
            let status = answer.status();
            let reason = String::from_utf8_lossy(answer.body()).into_owned();
            // Only a member can expel this node. The target of an `IDENTIFY` call may not be a
            // member, and may belong to an earlier cluster.
            let is_member = path != wire::IDENTIFY && sender_id(answer.headers()) == Some(node);
            let is_credible = is_member
                && sender_boot(answer.headers()).is_some()
                && self.clocks.trusts_rollback_claims(node);
            if is_credible && is_expulsion(self.me.node_id, status, &reason) {
                self.stop_as_expelled(node, &reason);
                return Err(CallError::Expelled { node, reason });
            }
            return Err(CallError::Refused {
                node,
                status,
                reason,
            });
        }

        let decoded = codec::decode(answer.body()).map_err(|source| CallError::Decode {
            node,
            source: source.into(),
        })?;
        Ok((decoded, server))
    }

    /// Whether a member serves at exactly this address, rather than through a detour.
    pub async fn serves_at(&self, (node, member): (u64, &Member), timeout: Duration) -> bool {
        let Ok(channel) = channel_to(&member.peer_addr, &self.tls) else {
            return false;
        };
        self.request_boot(&channel, (node, member), timeout)
            .await
            .is_ok()
    }

    /// Asks which boot is serving at a member's address, whether or not that boot is admitted.
    pub async fn serving_boot(
        &self,
        (node, member): (u64, &Member),
        timeout: Duration,
    ) -> Result<Boot, CallError> {
        self.request_boot(&*self.channel(node, member)?, (node, member), timeout)
            .await
    }

    async fn request_boot(
        &self,
        channel: &PeerChannel,
        to: (u64, &Member),
        timeout: Duration,
    ) -> Result<Boot, CallError> {
        let headers = self.headers(self.next_number(), to.0, to.1);
        let body = codec::encode(&()).into();
        let response = channel
            .call_with_metadata(
                wire::SERVING_BOOT,
                &headers,
                body,
                timeout,
                wire::BODY_BYTES_MAX,
            )
            .await;

        let (answer, _server) =
            response.map_err(|source| CallError::Channel { node: to.0, source })?;
        self.other_clusters.record_answer(&to.1.peer_addr, &answer);
        match sender_boot(answer.headers()) {
            Some(boot) if answer.status() == StatusCode::OK => Ok(boot),
            Some(_) | None => Err(CallError::refused(to.0, &answer)),
        }
    }

    /// Stops this node, because peer `by` has found that it must not continue under its id.
    pub fn stop_as_expelled(&self, by: u64, reason: &str) {
        let reason = format!("node {by} has excluded this node from the cluster: {reason}");
        self.rejoin_guard.expel_durably(&reason);
        (self.on_fatal)(&reason);
    }

    /// Handles a rollback of this process. It stops taking part at once, but delays its exit so
    /// that the other nodes see the rollback in its answers and log it for the operator.
    pub fn stop_after_rollback(self: &Arc<Self>, by: u64, reason: String) {
        self.rejoin_guard.expel_durably(&reason);
        let links = Arc::clone(self);
        tokio::spawn(async move {
            tokio::time::sleep(EXIT_DELAY).await;
            links.stop_as_expelled(by, &reason);
        });
    }

    async fn exchange(
        &self,
        header: Option<(HeaderName, HeaderValue)>,
        number: u64,
        (node, member): (u64, &Member),
        path: &str,
        body: Bytes,
        timeout: Duration,
    ) -> Result<(Response<Bytes>, Option<Arc<PeerCertificate>>), CallError> {
        let channel = self.channel(node, member)?;
        let mut headers = self.headers(number, node, member);
        headers.extend(header);
        headers.push(compression::ACCEPTED);
        let body = if self.decompressing.lock().contains(&node) {
            compression::compress(path, body, &mut headers)
        } else {
            body
        };

        let sent_at = Instant::now();
        let transfer = if path == wire::APPEND {
            self.probes.transfer_time(node, body.len())
        } else {
            Duration::ZERO
        };

        let response = channel
            .call_with_metadata(
                path,
                &headers,
                body,
                timeout + transfer,
                wire::BODY_BYTES_MAX,
            )
            .await;

        let is_measured = matches!(
            &response,
            Ok(_) | Err(ChannelError::Deadline { sent: true, .. })
        );
        if is_measured && let Some(work) = Work::of(path) {
            self.latencies.record(node, work, sent_at.elapsed());
        }

        let (answer, server) = response.map_err(|source| CallError::Channel { node, source })?;
        if compression::is_accepted(answer.headers()) {
            self.decompressing.lock().insert(node);
        } else {
            self.decompressing.lock().remove(&node);
        }

        let (head, body) = answer.into_parts();
        let body =
            compression::decompress(body, &head.headers).map_err(|source| CallError::Decode {
                node,
                source: source.into(),
            })?;
        Ok((Response::from_parts(head, body), server))
    }

    /// Discards answers from another disk, an older boot or a copy. Raft answers must come from an
    /// admitted boot. The first boot seen of a member is stored.
    fn check_answer(
        &self,
        (node, member): (u64, &Member),
        path: &str,
        answer: &Response<Bytes>,
    ) -> Result<(), CallError> {
        let reject = |source: BootRefusal| {
            metrics::counter!("consigner_peer_boot_refusals_total", "reason" => source.name())
                .increment(1);
            if source.is_final() {
                tracing::error!(node, reason = %source, "discarded a peer's answer");
            }
            if let BootRefusal::Memory(_) = &source {
                (self.on_fatal)(&one_line(&source));
            }
            CallError::Stranger { node, source }
        };

        let is_from_called_node = sender_id(answer.headers()) == Some(node);
        let Some(boot) = sender_boot(answer.headers()).filter(|_| is_from_called_node) else {
            if answer.status() != StatusCode::OK {
                // A refusal from another node or another version.
                return Ok(());
            }
            let reason = "the answer did not come from the node that was called".to_owned();
            return Err(CallError::Refused {
                node,
                status: StatusCode::BAD_GATEWAY,
                reason,
            });
        };

        let boot_check = if wire::requires_admitted_boot(path) {
            self.incarnations
                .check_admitted(node, &boot, &member.incarnation)
        } else {
            self.incarnations
                .compare_boot(node, &boot, &member.incarnation)
                .map(drop)
        };
        boot_check.map_err(|refusal| reject(self.blame(refusal, answer.headers())))
    }

    /// Words the refusal of a message's boot so that it names the node that is to be replaced.
    pub fn blame(&self, refusal: BootRefusal, headers: &HeaderMap) -> BootRefusal {
        if self.clocks.is_left_behind_by(headers) {
            refusal.of_peer_on_later_branch(self.me.node_id)
        } else {
            refusal
        }
    }

    /// Records a member's call, and checks the sequence numbers that it reports for both nodes.
    ///
    /// # Errors
    /// The reason why this node must stop, if the headers show that it was rolled back.
    pub fn record_call(
        &self,
        from: u64,
        boot: Boot,
        sequence: u64,
        headers: &HeaderMap,
    ) -> Result<(), String> {
        let now = Instant::now();
        let mut seen = self.seen.lock();
        let calls = seen
            .entry(from)
            .or_insert_with(|| Calls::new(boot, sequence, now));
        if calls.boot != boot {
            *calls = Calls::new(boot, sequence, now);
        }

        let is_outdated = calls.record(sequence, now);
        if is_outdated {
            // Only the peer can tell the two cases apart, by the number in the answer.
            tracing::warn!(
                node = from,
                "a peer's call is out of date: either the network delayed it, or the peer's \
                 machine was rolled back to a snapshot that includes its memory; see that peer's \
                 log"
            );
        }

        let lease = headers
            .get(wire::HEADER_LEASE)
            .and_then(|lease| lease.to_str().ok()?.parse().ok());
        calls.lease = lease.map_or(Duration::ZERO, Duration::from_millis);
        drop(seen);

        self.clocks.record_stamp(from, headers, false);
        self.check_own_rollback(from, headers)
    }

    /// The longest serving lease of this node and all that have called it.
    pub fn longest_lease(&self) -> Duration {
        let seen = self.seen.lock();
        seen.values()
            .map(|calls| calls.lease)
            .fold(self.me.lease, Duration::max)
    }

    /// The serving lease that a node named in its last call.
    pub fn lease_of(&self, node: u64) -> Option<Duration> {
        let seen = self.seen.lock();
        seen.get(&node).map(|calls| calls.lease)
    }

    /// Time since a node's last call; `None` if it never called.
    pub fn since_last_call(&self, node: u64) -> Option<Duration> {
        let seen = self.seen.lock();
        seen.get(&node).map(|calls| calls.last.elapsed())
    }

    fn newest_call_from(&self, node: u64) -> Option<(Boot, u64)> {
        let seen = self.seen.lock();
        seen.get(&node).map(|calls| (calls.boot, calls.newest))
    }

    /// The sequence headers by which both ends detect a rollback.
    pub fn sequence_headers(&self, to: u64) -> Vec<(HeaderName, HeaderValue)> {
        let number = self.sequence.load(Ordering::Relaxed);
        let mut headers = vec![(
            HeaderName::from_static(wire::HEADER_SEQUENCE),
            HeaderValue::from(number),
        )];
        headers.extend(self.seen_header(to));
        headers
    }

    fn seen_header(&self, to: u64) -> Option<(HeaderName, HeaderValue)> {
        let (boot, number) = self.newest_call_from(to)?;
        Some((
            HeaderName::from_static(wire::HEADER_SEEN),
            header_value(&format!("{}/{number}", boot.tag())),
        ))
    }

    /// Fails if a peer has seen more calls from this boot than it has made: then this process was
    /// rolled back together with its memory.
    fn check_own_rollback(&self, peer: u64, headers: &HeaderMap) -> Result<(), String> {
        let header = headers
            .get(wire::HEADER_SEEN)
            .and_then(|seen| seen.to_str().ok()?.split_once('/'));
        let Some((tag, number)) = header else {
            return Ok(());
        };

        let next = self.sequence.load(Ordering::Relaxed);
        if number
            .parse()
            .is_ok_and(|seen| is_rolled_back((tag, seen), (&self.me.boot.tag(), next)))
            && self.clocks.trusts_rollback_claims(peer)
        {
            return Err(BootRefusal::PutBack {
                node: self.me.node_id,
            }
            .to_string());
        }

        Ok(())
    }

    /// Stops this node if the answer shows that it was rolled back, and discards the answer if the
    /// peer was. `seen_before` is the peer's boot and highest call number as known before this
    /// call.
    fn check_for_rollback(
        self: &Arc<Self>,
        (node, member): (u64, &Member),
        seen_before: Option<(Boot, u64)>,
        headers: &HeaderMap,
    ) -> Result<(), CallError> {
        if let Err(reason) = self.check_own_rollback(node, headers) {
            self.stop_after_rollback(node, reason.clone());
            return Err(CallError::Expelled { node, reason });
        }

        let number = headers
            .get(wire::HEADER_SEQUENCE)
            .and_then(|number| number.to_str().ok()?.parse::<u64>().ok());
        match (seen_before, sender_boot(headers).zip(number)) {
            (Some(seen), Some(claimed)) if is_rolled_back(seen, claimed) => {
                let source = BootRefusal::PutBack { node };
                tracing::error!(node, name = member.name, reason = %source, "discarded a peer's answer");
                Err(CallError::Stranger { node, source })
            }
            _ => Ok(()),
        }
    }

    pub fn headers(&self, number: u64, to: u64, member: &Member) -> Vec<(HeaderName, HeaderValue)> {
        let [from, incarnation, boot] = self.me.headers();
        let mut headers = vec![
            (
                HeaderName::from_static(wire::HEADER_PROTOCOL),
                HeaderValue::from_static(wire::PROTOCOL),
            ),
            (
                HeaderName::from_static(wire::HEADER_CLUSTER),
                header_value(&self.me.cluster_id.to_string()),
            ),
            from,
            (
                HeaderName::from_static(wire::HEADER_TO),
                HeaderValue::from(to),
            ),
            boot,
            incarnation,
            (
                HeaderName::from_static(wire::HEADER_SEQUENCE),
                HeaderValue::from(number),
            ),
            (
                HeaderName::from_static(wire::HEADER_LEASE),
                header_value(&self.me.lease.as_millis().to_string()),
            ),
            self.clocks.header(),
        ];

        headers.extend(self.seen_header(to));
        if !member.incarnation.is_empty() {
            headers.push((
                HeaderName::from_static(wire::HEADER_TO_INCARNATION),
                header_value(&member.incarnation),
            ));
        }
        headers
    }

    /// Opens a tunnel to a member for bytes addressed to `to`. `from` is their origin, if they are
    /// relayed.
    pub async fn tunnel(
        &self,
        (id, member, channel): (u64, Member, Arc<PeerChannel>),
        to: u64,
        from: Option<SocketAddr>,
    ) -> io::Result<Tunnel> {
        let mut headers = self.headers(self.next_number(), id, &member);
        headers.push((
            HeaderName::from_static(wire::HEADER_TUNNEL),
            HeaderValue::from(to),
        ));
        if let Some(from) = from.and_then(|from| HeaderValue::from_str(&from.to_string()).ok()) {
            headers.push((HeaderName::from_static(wire::HEADER_TUNNEL_FROM), from));
        }

        channel
            .tunnel(&headers, TUNNEL_TIMEOUT)
            .await
            .map_err(io::Error::other)
    }
}

/// How a channel reaches `node` when its address does not answer.
fn detour(links: &Weak<Links>, node: u64) -> Detour {
    let links = links.clone();
    Arc::new(move || {
        let links = links.upgrade();
        Box::pin(async move {
            let links = links.ok_or(io::ErrorKind::NotConnected)?;
            if let Some(lent_tunnel) = links.tunnels.take_lent(node) {
                return Ok(lent_tunnel);
            }

            let relays = links
                .connected()
                .into_iter()
                .filter(|(relay, ..)| *relay != node);
            let attempts: Vec<_> = relays
                .map(|relay| Box::pin(links.tunnel(relay, node, None)))
                .collect();
            if attempts.is_empty() {
                return Err(io::ErrorKind::HostUnreachable.into());
            }
            select_ok(attempts).await.map(|(tunnel, _rest)| tunnel)
        })
    })
}
