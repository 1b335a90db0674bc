//! Killing the leader or the keyholders of a development cluster, and measuring how long nothing is
//! signed.

use crate::deployment::Deployment;
use crate::processes::keyholder_of;
use crate::signing::{Duty, Signed, sign};
use bytes::Bytes;
use consigner_base::bail;
use consigner_base::error::{Error, Result, one_line};
use consigner_client::{ClusterClient, admin};
use http::{Method, StatusCode};
use rustix::process::{Pid, Signal, kill_process};
use std::path::Path;
use std::time::{Duration, Instant};

pub(crate) const POLL: Duration = Duration::from_millis(50);

/// Timeout of one probe. A node on loopback that takes longer is assumed to be still starting.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Timeout for electing a leader, or for all nodes to return.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Pause between sign attempts while there is no leader; short relative to the measured gap.
const RETRY_PAUSE: Duration = Duration::from_millis(2);

/// The result of killing the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Kill {
    /// The leader that died.
    pub leader: u64,
    /// Its process id.
    pub pid: u32,
    /// The time from the kill signal to the next acknowledged signature.
    pub gap: Duration,
}

fn timed_out(what: &str) -> Error {
    Error::new(format!(
        "timed out after {} s waiting for {what}",
        TIMEOUT.as_secs()
    ))
}

/// Waits for a leader and returns its id.
pub async fn leader(admin: &ClusterClient) -> Result<u64> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Ok(status) = admin::status(admin).await
            && let Some(leader) = status.leader()
        {
            return Ok(leader);
        }
        if Instant::now() > deadline {
            return Err(timed_out("an election"));
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Kills the leader and signs through the other nodes until one succeeds. `next_duty` returns a new
/// message for each attempt.
pub async fn kill_leader(dir: &Path, mut next_duty: impl FnMut() -> Duty) -> Result<Kill> {
    let deployment = Deployment::read(dir)?;
    let leader = leader(&deployment.admin()?).await?;
    let signer = deployment.signer(4)?;
    let pid = deployment.node(leader).map_or(0, |node| node.pid);
    let others: Vec<ClusterClient> = deployment
        .nodes
        .iter()
        // In a single-node cluster, the only node to ask is the restarted leader.
        .filter(|node| node.id != leader || deployment.nodes.len() == 1)
        .map(|node| signer.only(&node.api_url).following_redirects(true))
        .collect();

    signal_pid(pid, Signal::KILL);
    let killed_at = Instant::now();
    for other in others.iter().cycle() {
        let duty = next_duty();
        if let Ok(Signed::Signature(_)) = sign(other, &duty).await {
            return Ok(Kill {
                leader,
                pid,
                gap: killed_at.elapsed(),
            });
        }
        if killed_at.elapsed() > TIMEOUT {
            break;
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }

    Err(timed_out("a signature after the leader was killed"))
}

/// Kills the keyholder of every node, and returns how long it takes until all have a new one and
/// are ready.
pub(crate) async fn kill_keyholders(deployment: &Deployment) -> Result<Duration> {
    let admin = deployment.admin()?;
    let keyholders = || {
        deployment
            .nodes
            .iter()
            .filter_map(|node| keyholder_of(node.pid))
    };

    let killed: Vec<u32> = keyholders().collect();
    killed.iter().for_each(|pid| signal_pid(*pid, Signal::KILL));

    let started = Instant::now();
    let replaced_count = || keyholders().filter(|pid| !killed.contains(pid)).count();
    while replaced_count() < killed.len() || !unready_reasons(&admin).await.is_empty() {
        if started.elapsed() > TIMEOUT {
            return Err(timed_out("new keyholders"));
        }
        tokio::time::sleep(POLL).await;
    }

    Ok(started.elapsed())
}

/// Waits until node `id` runs with a process id other than `pid` and every node is ready.
pub async fn wait_until_restarted(dir: &Path, id: u64, pid: u32) -> Result<Duration> {
    let started = Instant::now();
    let admin = Deployment::read(dir)?.admin()?;

    loop {
        let restarted = Deployment::read(dir)?
            .node(id)
            .is_some_and(|node| node.pid != pid);
        if restarted && unready_reasons(&admin).await.is_empty() {
            return Ok(started.elapsed());
        }
        if started.elapsed() > TIMEOUT {
            return Err(timed_out(&format!("node {id} to come back")));
        }
        tokio::time::sleep(POLL).await;
    }
}

/// The nodes that are not ready, each with its reason.
pub(crate) async fn unready_reasons(admin: &ClusterClient) -> Vec<String> {
    let mut reasons = Vec::new();
    for endpoint in admin.endpoints() {
        match admin
            .only(endpoint)
            .call(Method::GET, "/ready", &[], Bytes::new(), PROBE_TIMEOUT)
            .await
        {
            Ok(reply) if reply.response.status == StatusCode::OK => {}
            Ok(reply) => reasons.push(format!("{endpoint}: {}", reply.message())),
            Err(error) => reasons.push(one_line(&error)),
        }
    }
    reasons
}

/// Waits until the node at `url` answers at all.
pub(crate) async fn wait_until_up(admin: &ClusterClient, url: &str) {
    while admin.only(url).probe("/upcheck", PROBE_TIMEOUT).await != Some(StatusCode::OK) {
        tokio::time::sleep(POLL).await;
    }
}

/// Waits until all nodes have the same applied index, and returns it with their digest.
///
/// Fails if two nodes differ at the same index (invariant S8).
pub async fn equal_digests(admin: &ClusterClient) -> Result<(u64, String)> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let status = admin::status(admin).await?;
        let states: Vec<(u64, Option<u64>, &str)> = status
            .nodes
            .iter()
            .filter_map(|node| node.status.as_ref())
            .map(|status| (status.id, status.applied_index, status.digest.as_str()))
            .collect();

        for (id, index, digest) in &states {
            let other = states
                .iter()
                .find(|(_, other_index, other)| index == other_index && digest != other);
            if let Some((conflicting_id, _, other)) = other {
                bail!(
                    "the states of nodes {id} and {conflicting_id} differ at log index \
                     {index:?}: their digests are {digest} and {other}"
                );
            }
        }

        if let Some((_, Some(index), digest)) = states.first()
            && states.len() == status.nodes.len()
            && states.iter().all(|(_, other, _)| *other == Some(*index))
        {
            return Ok((*index, (*digest).to_owned()));
        }

        if Instant::now() > deadline {
            return Err(timed_out("all nodes to reach the same applied index"));
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Sends a signal to a process. Errors are ignored, since the process may have exited already.
pub fn signal_pid(pid: u32, signal: Signal) {
    if let Some(pid) = i32::try_from(pid).ok().and_then(Pid::from_raw) {
        let _gone_already = kill_process(pid, signal);
    }
}
