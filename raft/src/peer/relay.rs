//! Accepts and relays tunnels, and lends one to each member that cannot connect to this node.

use crate::consensus::Consensus;
use crate::liveness::Liveness;
use crate::peer::{Peers, wire};
use crate::rejoin::Rejoin;
use consigner_base::dial;
use consigner_net::upgrade_to_tunnel;
use http::{HeaderMap, Request, StatusCode};
use hyper::body::Incoming;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long the handshake inside a tunnel may take.
const HANDSHAKE: Duration = Duration::from_secs(5);

/// A member that stays silent for this long, and for four fifths of a lease, cannot connect. Even
/// two stable followers call each other within two thirds of a lease.
const SILENCE: Duration = Duration::from_millis(600);

/// Pause between two checks for silent members.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long a tunnel waits for the first call of the member that it was lent to.
const LENT_TUNNEL_TIMEOUT: Duration = Duration::from_secs(10);

/// The members that call this node regularly: voters poll each other, and the leader calls
/// everybody.
fn callers(consensus: &Consensus) -> BTreeSet<u64> {
    let metrics = consensus.raft.metrics();
    let current = metrics.borrow();
    let voters: BTreeSet<u64> = current.membership_config.membership().voter_ids().collect();
    if voters.contains(&current.id) {
        voters
    } else {
        current.current_leader.into_iter().collect()
    }
}

/// Answers a member's CONNECT call; the tunnel is open once the answer is written.
pub async fn accept_tunnel(
    peers: &Peers,
    (from, addr): (u64, SocketAddr),
    headers: &HeaderMap,
    request: Request<Incoming>,
) -> StatusCode {
    let links = Arc::clone(&peers.links);
    let to = headers
        .get(wire::HEADER_TUNNEL)
        .and_then(|to| to.to_str().ok()?.parse::<u64>().ok());
    // The original address can be trusted: the relaying member was checked when it connected.
    let origin = headers
        .get(wire::HEADER_TUNNEL_FROM)
        .and_then(|from| from.to_str().ok()?.parse().ok());
    let addr = origin.unwrap_or(addr);

    let onward = match to {
        None => return StatusCode::BAD_REQUEST,
        Some(to) if to == from || to == links.me().node_id => None,
        Some(to) => {
            // Relay only to members that are known to answer; the caller must try other routes
            // itself.
            let Some(next_hop) = links.connected().into_iter().find(|(id, ..)| *id == to) else {
                return StatusCode::SERVICE_UNAVAILABLE;
            };
            let Ok(onward) = links.tunnel(next_hop, to, Some(addr)).await else {
                return StatusCode::BAD_GATEWAY;
            };
            Some(onward)
        }
    };

    tokio::spawn(async move {
        let Ok(mut tunnel) = upgrade_to_tunnel(request).await else {
            return;
        };
        if let Some(mut onward) = onward {
            // Errors need no handling: both ends notice when the tunnel closes.
            drop(tokio::io::copy_bidirectional(&mut tunnel, &mut onward).await);
        } else if to == Some(from) {
            links.tunnels.store_lent(from, tunnel);
        } else if let Some(tunnel_acceptor) = links.tunnels.tunnel_acceptor.get() {
            tunnel_acceptor.enter(tunnel, addr, HANDSHAKE);
        }
    });

    StatusCode::OK
}

/// The handles that [`lend_tunnels`] needs.
#[derive(Clone)]
pub struct TunnelLender {
    pub consensus: Consensus,
    pub peers: Arc<Peers>,
    pub liveness: Arc<Liveness>,
    pub rejoin: Arc<Rejoin>,
}

/// Lends a tunnel to each member that this node can reach but that does not call it, because
/// something must be keeping that member from connecting.
pub async fn lend_tunnels(lender: TunnelLender) {
    let mut lent_at = BTreeMap::<u64, Instant>::new();
    let mut serving_since = Instant::now();

    loop {
        // Silence raises no event, so it must be polled.
        tokio::time::sleep(POLL_INTERVAL).await;
        lender.liveness.stability.until_unstable().await;

        let links = &lender.peers.links;
        let tunnel_acceptor = match links.tunnels.tunnel_acceptor.get() {
            Some(acceptor) if lender.rejoin.guard.is_admitted() => acceptor,
            Some(_) | None => {
                serving_since = Instant::now();
                continue;
            }
        };

        // A tunnel serves only one connection. Forget it once the member has called or
        // disconnected, so that the member can be lent another.
        let is_unused = |id: u64, age: Duration| {
            links.is_connected(id)
                && links
                    .since_last_call(id)
                    .is_none_or(|silence| silence >= age)
        };
        lent_at.retain(|id, since| {
            since.elapsed() < LENT_TUNNEL_TIMEOUT && is_unused(*id, since.elapsed())
        });

        let callers = callers(&lender.consensus);
        for (id, member, channel) in links.connected() {
            let silence = links
                .since_last_call(id)
                .unwrap_or_else(|| serving_since.elapsed());
            if !callers.contains(&id)
                || lent_at.contains_key(&id)
                || silence < SILENCE.max(lender.liveness.timing.lease * 4 / 5)
            {
                continue;
            }

            lent_at.insert(id, Instant::now());
            let Ok(addresses) = dial::resolve(&member.peer_addr).await else {
                continue;
            };
            let Some(addr) = addresses.first().copied() else {
                continue;
            };

            if let Ok(tunnel) = links
                .tunnel((id, member, channel), lender.consensus.node_id, None)
                .await
            {
                tracing::info!(
                    node = id,
                    "this member does not connect to this node; offering it a tunnel"
                );
                tunnel_acceptor.enter(tunnel, addr, LENT_TUNNEL_TIMEOUT);
            }
        }
    }
}
