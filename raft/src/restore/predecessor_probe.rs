//! A node of a restored cluster keeps the restore's record, and keeps calling the old members. It
//! pauses its cluster if they go on signing.

use crate::consensus::Consensus;
use crate::disk::storage::OpenStorage;
use crate::local::LocalNode;
use crate::peer::headers::sender_id;
use crate::peer::other_clusters::{notice_header, refusing_cluster};
use crate::peer::{Peers, wire};
use crate::proposals::propose::Proposer;
use crate::restore::old_members::{PROBE_TIMEOUT, call_as_other_cluster, is_anybody_at};
use crate::status::readiness::Readiness;
use consigner_base::backoff::Backoff;
use consigner_base::dial;
use consigner_base::error::{Context as _, Result};
use consigner_base::time::now_ms;
use consigner_net::tls::{ALPN_PEER, ClientConfig};
use consigner_net::{ChannelError, ReloadableClientTls};
use consigner_rules::command::RULES_WITH_HOLDS;
use consigner_rules::primitives::ClusterId;
use consigner_rules::slashing::FloorCause;
use consigner_rules::{Command, State};
use consigner_safety::succession::{Answer, Descent, Encounters, Notice, is_at_work};
use consigner_storage::backup::Restored;
use http::{HeaderMap, HeaderName, HeaderValue};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// An old cluster that returns signs nothing slashable for 12 s, because of its own floor.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// By then the old nodes pause by themselves, and their addresses may be somebody else's.
const LOOK_OFTEN_FOR_MS: u64 = 24 * 3_600_000;
const LATER_LOOK_EVERY: Duration = Duration::from_secs(60);

/// One dead name must not delay the calls to the others.
const RESOLVE_TIMEOUT: Duration = Duration::from_millis(500);

/// The state announces neither that this node has joined, nor that its cluster was resumed.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Clone)]
pub struct PredecessorProbe {
    pub local: Arc<LocalNode>,
    pub consensus: Consensus,
    pub peers: Arc<Peers>,
    pub storage: Arc<OpenStorage>,
    pub readiness: Readiness,
    pub proposer: Proposer,
    pub resumed_ms: Arc<OnceLock<u64>>,
    pub encounters: Arc<Mutex<Encounters>>,
}

/// What each node of another cluster has said of itself, by cluster and node id.
type Answers = BTreeMap<(ClusterId, u64), Answer>;

impl PredecessorProbe {
    /// Runs until it is cancelled, if this cluster was restored.
    pub async fn watch_old_members(self) {
        let Some(mut record) = self.await_record().await else {
            return;
        };
        self.adopt(&record);
        self.keep(&record).await;

        let is_resumed = || {
            self.consensus
                .read(|state| state.identity().is_some() && !state.awaits_first_resume())
        };
        tokio::select! {
            () = until(is_resumed) => {}
            never = self.keep_looking(&record) => match never {},
        }

        // Once a later floor has replaced that of the resumption, the restore's time must do.
        let floor = self.consensus.read(|state| state.timeline().floor());
        let floor = floor.filter(|floor| floor.cause == FloorCause::Resume);
        let time_ms = floor.map_or(record.newest_ms, |floor| floor.set_at_ms);
        let resumed_ms = *record.resumed_ms.get_or_insert(time_ms);
        self.resumed_ms.get_or_init(|| resumed_ms);
        self.keep(&record).await;
        self.keep_looking(&record).await;
    }

    async fn keep_looking(&self, record: &Restored) -> ! {
        let since_ms = record.resumed_ms.unwrap_or(record.newest_ms);
        loop {
            let is_urgent = now_ms().saturating_sub(since_ms) < LOOK_OFTEN_FOR_MS
                || !self.peers.links.other_clusters.other_signers().is_empty();
            let interval = if is_urgent {
                LOOK_EVERY
            } else {
                LATER_LOOK_EVERY
            };
            tokio::join!(self.give_way_if_due(record), sleep(interval));
        }
    }

    async fn give_way_if_due(&self, record: &Restored) {
        let answers = self.look(record).await;
        let is_met = has_predecessor_at_work(record, &answers, self.own_answer());
        let is_ready = self.readiness.ready_to_sign().is_ok();
        let must_pause = {
            let mut encounters = self.encounters.lock();
            encounters.record_round(is_met, is_ready);
            encounters.must_pause()
        };
        if !must_pause || !is_ready || !self.consensus.read(can_pause) {
            return;
        }

        match self
            .proposer
            .propose(vec![Command::Pause], LOOK_EVERY)
            .await
        {
            Ok(_) => tracing::error!(
                "this cluster has paused itself, because the cluster that it was restored from still signs"
            ),
            Err(error) => {
                tracing::error!(%error, "the cluster that this one was restored from still signs, and this one could not pause yet");
            }
        }
    }

    fn own_answer(&self) -> Answer {
        let is_ready = self.readiness.ready_to_sign().is_ok();
        self.consensus.read(|state| {
            let held = state.held_key_count();
            Answer::of(is_ready, state.key_count(), held, state.blocked_key_count())
        })
    }

    /// What this node tells a successor.
    pub fn signs_header(&self) -> (HeaderName, HeaderValue) {
        let value = HeaderValue::from_static(match self.own_answer() {
            Answer::Signs => "true",
            Answer::Waits => "held",
            Answer::Idle | Answer::Unsure => "false",
        });
        (HeaderName::from_static(wire::HEADER_SIGNS), value)
    }

    /// What this node tells the nodes of other clusters.
    pub fn notice(&self) -> Option<(HeaderName, HeaderValue)> {
        // One of the two must stop. If this one cannot, it is the old one.
        let may_fence = !self.consensus.read(can_pause) || self.encounters.lock().may_fence();
        Some(notice_header(&Notice {
            resumed_ms: *self.resumed_ms.get()?,
            descent: self.peers.links.other_clusters.descent(),
            is_signing: may_fence && self.own_answer() != Answer::Idle,
        }))
    }

    /// Calls every old address that no member has taken over.
    pub async fn look(&self, record: &Restored) -> Answers {
        let members = record.all_members().into_iter();
        let addresses: BTreeMap<_, _> = members
            .map(|member| (member.peer_addr, member.cluster))
            .collect();
        let calls = addresses.into_iter().map(|(address, cluster)| async move {
            if self.member_at(&address).await.is_some() {
                return None;
            }
            self.call(&address, cluster).await
        });
        let answers = futures::future::join_all(calls).await;
        answers.into_iter().flatten().collect()
    }

    /// The address of the member that has taken over this one, perhaps under another name.
    pub async fn member_at(&self, address: &str) -> Option<String> {
        let resolve = |address: String| async move {
            let found = timeout(RESOLVE_TIMEOUT, dial::resolve(&address)).await;
            found.ok().and_then(io::Result::ok).unwrap_or_default()
        };
        let old = resolve(address.to_owned()).await;
        for member in self.consensus.members().into_values() {
            if member.peer_addr == address
                || resolve(member.peer_addr.clone())
                    .await
                    .iter()
                    .any(|address| old.contains(address))
            {
                return Some(member.peer_addr);
            }
        }
        None
    }

    async fn call(
        &self,
        address: &str,
        old_cluster: ClusterId,
    ) -> Option<((ClusterId, u64), Answer)> {
        let links = &self.peers.links;
        let cluster = links.me().cluster_id;
        let headers: Vec<_> = self
            .notice()
            .into_iter()
            .chain([links.me().node_header()])
            .collect();
        let mut answer = call_as_other_cluster(address, cluster, &headers, links.tls()).await;

        // Operators revoke the certificates of lost hosts. Such a node must still hear of its
        // successor, but its own notice does not count, nor does its word alone pause this cluster.
        if let Err(ChannelError::Tls { .. }) = answer
            && let Some(tls) = self.tls_without_revocations().await
        {
            answer = call_as_other_cluster(address, cluster, &headers, &tls).await;
            if let Ok(answer) = &mut answer {
                let headers = answer.headers_mut();
                headers.remove(wire::HEADER_SUCCESSOR);
                if read_answer(headers) != Answer::Idle {
                    headers.remove(wire::HEADER_SIGNS);
                }
            }
        }
        // Until the resume, `cluster resume` itself refuses while anything listens.
        let is_resumed = self.resumed_ms.get().is_some();
        match answer {
            Ok(answer) => {
                links.other_clusters.record_answer(address, &answer);
                let node = (refusing_cluster(&answer)?, sender_id(answer.headers())?);
                return Some((node, read_answer(answer.headers())));
            }
            Err(ChannelError::Connect { source, .. })
                if is_resumed
                    && source.kind() != io::ErrorKind::TimedOut
                    && is_anybody_at(address).await =>
            {
                links.other_clusters.record_listener(old_cluster, address);
            }
            Err(_) => links.other_clusters.record_silence(address),
        }
        None
    }

    async fn tls_without_revocations(&self) -> Option<Arc<ClientConfig>> {
        let mut settings = self
            .local
            .peer_tls_settings
            .clone()
            .filter(|tls| !tls.crls.is_empty())?;
        settings.crls.clear();
        let loaded = tokio::task::spawn_blocking(|| ReloadableClientTls::load(settings, ALPN_PEER));
        Some(loaded.await.ok()?.ok()?.config())
    }

    /// The restore's record on this node's disk.
    pub async fn own_record(&self) -> io::Result<Option<Restored>> {
        let dir = self.storage.path()?;
        tokio::task::spawn_blocking(move || Restored::read(&dir)).await?
    }

    /// The record of this node or of another member. The earliest releases wrote none.
    pub async fn fetch_record(&self) -> Result<Option<Restored>> {
        let own = self.own_record().await;
        if let Some(record) =
            own.context("the file `restored` in the data directory cannot be read")?
        {
            return Ok(Some(record));
        }

        let mut members = self.consensus.applied_members();
        members.remove(&self.consensus.node_id);
        let links = &self.peers.links;
        let calls = members.into_iter().map(|(id, member)| async move {
            let call = links.call::<_, Option<Restored>>(
                (id, &member),
                wire::RESTORED,
                &(),
                PROBE_TIMEOUT,
            );
            (id, call.await)
        });

        let mut unreachable_member = None;
        for (node, answer) in futures::future::join_all(calls).await {
            match answer {
                Ok(Some(record)) => return Ok(Some(record)),
                Ok(None) => {}
                Err(error) => unreachable_member = Some((node, error)),
            }
        }

        let Some((node, error)) = unreachable_member else {
            return Ok(None);
        };
        Err(error).with_context(|| {
            format!(
                "cannot check that it is safe to resume: this node lacks the record of the \
                 restore, and node {node} does not answer. Start that node and retry"
            )
        })
    }

    /// `None` if the cluster was not restored.
    async fn await_record(&self) -> Option<Restored> {
        match self.own_record().await {
            Ok(None) => until(|| self.readiness.is_in_contact()).await,
            Ok(record) => return record,
            Err(error) => {
                tracing::error!(%error, "this node cannot look for the old cluster: delete the file `restored`, and restart it");
                return None;
            }
        }

        let mut backoff = Backoff::new(POLL_INTERVAL, LATER_LOOK_EVERY);
        loop {
            if let Ok(record) = self.fetch_record().await {
                return record;
            }
            sleep(backoff.next_pause()).await;
        }
    }

    /// Lets this node recognise the clusters that have its keys.
    pub fn adopt(&self, record: &Restored) {
        let links = &self.peers.links;
        links.other_clusters.set_descent(Descent {
            cluster: links.me().cluster_id,
            predecessors: record.predecessors().clusters,
            restored_ms: record.newest_ms,
        });
    }

    /// Every node keeps a copy, because the first one may be replaced.
    async fn keep(&self, record: &Restored) {
        let write = async {
            if self.own_record().await?.as_ref() == Some(record) {
                return Ok(());
            }
            let dir = self.storage.path()?;
            let record = record.clone();
            tokio::task::spawn_blocking(move || record.write(&dir)).await?
        };
        if let Err(error) = write.await {
            tracing::warn!(%error, "the file `restored` cannot be written; the next start tries again");
        }
    }
}

fn can_pause(state: &State) -> bool {
    state.rules_version() >= RULES_WITH_HOLDS
}

fn read_answer(headers: &HeaderMap) -> Answer {
    match headers.get(wire::HEADER_SIGNS).map(HeaderValue::as_bytes) {
        Some(b"true") => Answer::Signs,
        Some(b"held") => Answer::Waits,
        Some(_) => Answer::Idle,
        None => Answer::Unsure,
    }
}

fn has_predecessor_at_work(record: &Restored, answers: &Answers, own: Answer) -> bool {
    record.predecessors().clusters.into_iter().any(|cluster| {
        let members = record.old_members.iter();
        let members = members.filter(|member| member.cluster == cluster);
        let members: BTreeSet<u64> = members.map(|member| member.node).collect();
        let answers = answers.range((cluster, 0)..=(cluster, u64::MAX));
        let answers: Vec<Answer> = answers.map(|(_, answer)| *answer).collect();
        is_at_work(members.len(), &answers, own)
    })
}

async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        sleep(POLL_INTERVAL).await;
    }
}
