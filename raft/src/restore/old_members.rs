//! Checks that a restored cluster may sign: its clock is not behind the restore's sources, and no
//! node of the old cluster answers. Two clusters with the same keys get them slashed.

use crate::consensus::Consensus;
use crate::disk::storage::OpenStorage;
use crate::peer::error::CallError;
use crate::peer::link::channel_to;
use crate::peer::{Peers, wire};
use crate::restore::check_clock;
use crate::status::StatusReporter;
use bytes::Bytes;
use consigner_base::bail;
use consigner_base::dial;
use consigner_base::error::{Context as _, Error, one_line};
use consigner_net::tls::ClientConfig;
use consigner_rules::codec;
use consigner_rules::primitives::ClusterId;
use consigner_storage::backup::{OldMember, Restored};
use http::{HeaderName, HeaderValue, StatusCode};
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;

/// How long one node may take to answer, the connection included.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// The prefix, in every release, of the error with which a node refuses a caller from another
/// cluster.
const OTHER_CLUSTER: &str = "this node belongs to cluster ";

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

/// Probes the addresses of all old members at once. `new_cluster` is the restored cluster, whose
/// nodes may have taken over the old addresses.
pub async fn ask_old_members(
    members: &BTreeSet<OldMember>,
    new_cluster: ClusterId,
    tls: &Arc<ClientConfig>,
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

    if !unidentified.is_empty() {
        bail!(
            "something answers at an address of the old cluster, and cannot be identified: {}. \
             If it is a node of the old cluster, stop that node for good. If it is something \
             else, keep this machine from reaching that address. Then retry",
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
    let description = format!("node {node} of cluster {cluster} at {peer_addr}");

    let Ok(channel) = channel_to(peer_addr, tls) else {
        return ProbeResult::Nobody;
    };
    let Ok(own_cluster) = HeaderValue::from_str(&new_cluster.to_string()) else {
        return ProbeResult::Nobody;
    };

    let headers = [
        (
            HeaderName::from_static(wire::HEADER_PROTOCOL),
            HeaderValue::from_static(wire::PROTOCOL),
        ),
        (HeaderName::from_static(wire::HEADER_CLUSTER), own_cluster),
    ];
    let body = Bytes::from(codec::encode(&()));

    // A DNS failure does not prove that the old cluster is down: its nodes cache each other's
    // addresses and keep signing.
    match dial::prepare(peer_addr).await {
        Ok(()) => {}
        Err(error) if error.kind() == io::ErrorKind::NotFound => return ProbeResult::Nobody,
        Err(error) => return ProbeResult::Unresolved(format!("{description}: {error}")),
    }

    match channel
        .call(
            wire::SERVING_BOOT,
            &headers,
            body,
            PROBE_TIMEOUT,
            wire::BODY_BYTES_MAX,
        )
        .await
    {
        Ok((_, answer)) => match String::from_utf8_lossy(&answer) {
            text if text.contains(&cluster.to_string()) => ProbeResult::OldCluster(description),
            text if text.contains(OTHER_CLUSTER) => ProbeResult::ThirdCluster(description),
            _ => ProbeResult::Nobody,
        },
        Err(error) if is_anybody_at(peer_addr).await => {
            ProbeResult::Unclear(format!("{description}: {}", one_line(&error)))
        }
        Err(_) => ProbeResult::Nobody,
    }
}

/// Whether anything accepts TCP connections at this address. An old node may still be running there
/// without answering our call: it may be frozen, admit only its own members, or trust another CA.
async fn is_anybody_at(address: &str) -> bool {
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

/// Looks for reasons why a restored cluster must not sign yet.
pub struct ResumeCheck {
    pub consensus: Consensus,
    pub peers: Arc<Peers>,
    pub storage: Arc<OpenStorage>,
    pub reporter: StatusReporter,
}

impl ResumeCheck {
    /// See [`crate::Cluster::may_resume`].
    pub async fn may_resume(&self, now_ms: u64) -> Result<(), Error> {
        // A cluster that was restored by an older release has no such record.
        let Some(restored) = self.fetch_restore_record().await? else {
            return Ok(());
        };

        check_clock(&restored, now_ms)?;
        let links = &self.peers.links;
        ask_old_members(&restored.old_members, links.me().cluster_id, links.tls()).await
    }

    /// See [`crate::Cluster::may_resume_below_histories`].
    pub async fn may_resume_below_histories(&self) -> Result<(), Error> {
        let mut members = self.reporter.cluster_status().await.into_iter();
        let incompatible = members.find(|(_, status)| {
            !status
                .as_ref()
                .is_ok_and(|status| status.description.network.is_some())
        });

        let Some((node, _)) = incompatible else {
            return Ok(());
        };
        bail!(
            "some validators have records above the floor, which older versions cannot resume \
             with, and node {node} does not answer or runs such a version. Start, upgrade or \
             remove that node, and retry"
        )
    }

    /// Fetches the restore's record. Only the node that the restore created has it, which may be
    /// this node or another member.
    async fn fetch_restore_record(&self) -> Result<Option<Restored>, Error> {
        let local = read_restore_record(&self.storage).await;
        if let Some(restored) =
            local.context("the file `restored` in the data directory cannot be read")?
        {
            return Ok(Some(restored));
        }

        let mut members = self.consensus.applied_members();
        members.remove(&self.consensus.node_id);
        let calls = members.iter().map(|(id, member)| async move {
            (
                *id,
                self.peers
                    .links
                    .call::<_, Option<Restored>>((*id, member), wire::RESTORED, &(), PROBE_TIMEOUT)
                    .await,
            )
        });

        let mut unreachable_member = None;
        for (node, answer) in futures::future::join_all(calls).await {
            match answer {
                Ok(Some(restored)) => return Ok(Some(restored)),
                // An older release answers 404 to this call, and never has the record.
                Ok(None)
                | Err(CallError::Refused {
                    status: StatusCode::NOT_FOUND,
                    ..
                }) => {}
                Err(error) => unreachable_member = Some((node, error)),
            }
        }

        let Some((node, error)) = unreachable_member else {
            return Ok(None);
        };
        Err(error).with_context(|| {
            format!(
                "cannot check that it is safe to resume: only one node has the record of the \
                 restore, and node {node} does not answer. Start that node and retry"
            )
        })
    }
}

/// Reads the restore's record from this node's data directory.
pub async fn read_restore_record(storage: &OpenStorage) -> io::Result<Option<Restored>> {
    let dir = storage.read(|recovered| recovered.dir.path().to_path_buf());
    let Some(dir) = dir else {
        return Err(io::Error::other("the node is stopping"));
    };
    tokio::task::spawn_blocking(move || Restored::read(&dir)).await?
}
