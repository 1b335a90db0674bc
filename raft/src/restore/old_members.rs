//! Asks whether a node of the old cluster still answers. Two clusters with the same keys get them
//! slashed.

use crate::peer::headers::header_value;
use crate::peer::link::channel_to;
use crate::peer::other_clusters::refusing_cluster;
use crate::peer::wire;
use bytes::Bytes;
use consigner_base::error::{Error, one_line};
use consigner_base::{bail, dial};
use consigner_net::ChannelError;
use consigner_net::tls::ClientConfig;
use consigner_rules::codec;
use consigner_rules::primitives::{ClusterId, UNKNOWN_NODE};
use consigner_storage::backup::OldMember;
use http::{HeaderName, HeaderValue, Response};
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;

/// How long one node may take to answer, the connection included.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// What is at the address of an old member.
enum ProbeResult {
    Nobody,
    /// That member, or another node of its cluster.
    OldCluster(String),
    /// A node of neither cluster. An earlier restore of the same backup leaves such nodes, with the
    /// same keys.
    ThirdCluster(String),
    Unclear(String),
    /// DNS failed, so it is unknown whether the member's host name still exists.
    Unresolved(String),
}

/// What follows if something listens at an old address, and does not say what it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Listeners {
    /// It may be an old node that is frozen, or shuts this one out.
    Refuse,
    /// The keys will be held, or the operator vouches for them.
    Ignore,
}

/// Probes the addresses of all old members at once. `new_cluster` is the restored cluster, whose
/// nodes may have taken over the old addresses.
pub async fn ask_old_members(
    members: &BTreeSet<OldMember>,
    new_cluster: ClusterId,
    tls: &Arc<ClientConfig>,
    listeners: Listeners,
) -> Result<(), Error> {
    let probes = members
        .iter()
        .map(|member| probe_old_member(member, new_cluster, tls));

    let mut old_nodes = Vec::new();
    let mut unidentified = Vec::new();
    for probe_result in futures::future::join_all(probes).await {
        match probe_result {
            ProbeResult::Nobody => {}
            ProbeResult::OldCluster(description) => old_nodes.push(description),
            ProbeResult::ThirdCluster(description) => bail!(
                "a node of another cluster is running at the address of {description}. If that \
                 cluster comes from an earlier restore, it holds the same keys: stop that cluster \
                 for good, and use its newest backup or disk as the source. If that cluster has \
                 other keys, keep this machine from reaching that address. Then retry"
            ),
            ProbeResult::Unclear(description) => unidentified.push(description),
            ProbeResult::Unresolved(description) => bail!(
                "cannot check that the old cluster has stopped: {description}. Repair DNS, or \
                 put that name with its last address into /etc/hosts; then retry"
            ),
        }
    }

    if !old_nodes.is_empty() {
        bail!(
            "the old cluster still runs: {}. It holds the same keys: stop it for good, revoke \
             its access to the sealer, and retry",
            old_nodes.join(", ")
        );
    }

    if !unidentified.is_empty() && listeners == Listeners::Refuse {
        bail!(
            "something answers at an address of the old cluster, and cannot be identified: {}. \
             If it is a node of the old cluster, stop that node for good. If it is something \
             else, run `consigner cluster resume --at-epoch now --no-other-signer`",
            unidentified.join(", ")
        );
    }

    Ok(())
}

async fn probe_old_member(
    member: &OldMember,
    new_cluster: ClusterId,
    tls: &Arc<ClientConfig>,
) -> ProbeResult {
    let OldMember {
        cluster,
        node,
        peer_addr,
    } = member;
    let description = if *node == UNKNOWN_NODE {
        format!("a former member at {peer_addr}")
    } else {
        format!("node {node} of cluster {cluster} at {peer_addr}")
    };

    if channel_to(peer_addr, tls).is_err() {
        return ProbeResult::Nobody;
    }

    // A DNS failure does not prove that the old cluster is down: its nodes cache each other's
    // addresses and keep signing.
    match dial::prepare(peer_addr).await {
        Ok(()) => {}
        Err(error) if error.kind() == io::ErrorKind::NotFound => return ProbeResult::Nobody,
        Err(error) => return ProbeResult::Unresolved(format!("{description}: {error}")),
    }

    match call_as_other_cluster(peer_addr, new_cluster, &[], tls).await {
        Ok(answer) => match refusing_cluster(&answer) {
            Some(other) if other == *cluster => ProbeResult::OldCluster(description),
            Some(_) => ProbeResult::ThirdCluster(description),
            None => ProbeResult::Nobody,
        },
        Err(error) if is_anybody_at(peer_addr).await => {
            ProbeResult::Unclear(format!("{description}: {}", one_line(&error)))
        }
        Err(_) => ProbeResult::Nobody,
    }
}

/// Calls an address in the name of `cluster`. A node of another cluster names that in its refusal.
pub(super) async fn call_as_other_cluster(
    address: &str,
    cluster: ClusterId,
    further_headers: &[(HeaderName, HeaderValue)],
    tls: &Arc<ClientConfig>,
) -> Result<Response<Bytes>, ChannelError> {
    let mut headers = further_headers.to_vec();
    for (name, value) in [
        (wire::HEADER_PROTOCOL, wire::PROTOCOL),
        (wire::HEADER_CLUSTER, &cluster.to_string()),
    ] {
        headers.push((HeaderName::from_static(name), header_value(value)));
    }

    let body = Bytes::from(codec::encode(&()));
    let (answer, _server) = channel_to(address, tls)?
        .call_with_metadata(
            wire::SERVING_BOOT,
            &headers,
            body,
            PROBE_TIMEOUT,
            wire::BODY_BYTES_MAX,
        )
        .await?;
    Ok(answer)
}

/// Whether anything accepts TCP connections at this address. An old node may still be running there
/// without answering our call: it may be frozen, admit only its own members, or trust another CA.
pub(super) async fn is_anybody_at(address: &str) -> bool {
    connect(address).await.is_some()
}

/// Like [`is_anybody_at`], but not counting this machine.
pub async fn is_other_machine_at(address: &str) -> bool {
    let ends = connect(address)
        .await
        .and_then(|stream| Some((stream.local_addr().ok()?, stream.peer_addr().ok()?)));
    ends.is_some_and(|(local, remote)| local.ip() != remote.ip())
}

async fn connect(address: &str) -> Option<TcpStream> {
    dial::tcp_within(address, PROBE_TIMEOUT).await.ok()
}
