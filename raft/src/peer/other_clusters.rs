//! The nodes of other clusters that this node meets, as far as they have the same keys.

use crate::peer::headers::{header_value, sender_id};
use crate::peer::wire;
use bytes::Bytes;
use consigner_rules::codec;
use consigner_rules::primitives::{ClusterId, UNKNOWN_NODE};
use consigner_safety::succession::{Descent, Notice};
use consigner_status::OtherSigner;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// How every release begins its refusal of a caller from another cluster.
const OTHER_CLUSTER: &str = "this node belongs to cluster ";

/// Above the members of several clusters.
const KEPT_MAX: usize = 64;

/// A node that runs is met every few seconds.
const GONE_AFTER: Duration = Duration::from_secs(20);

/// A node that has stopped may have signed before, so the operator must still hear of it.
const REPORTED_FOR: Duration = Duration::from_secs(24 * 3600);

/// A notice that this node has not judged yet.
pub struct Received {
    pub from: OtherSigner,
    pub notice: Notice,
    /// The address that this node has called, if the notice came in an answer.
    pub called: Option<String>,
}

struct Meeting {
    signer: OtherSigner,
    at: Instant,
    /// An address at which it has answered.
    called: Option<String>,
    notice: Option<Notice>,
}

pub struct OtherClusters {
    descent: Mutex<Descent>,
    meetings: Mutex<BTreeMap<(ClusterId, u64), Meeting>>,
    /// When each old address has last turned this node away, and whether it still listens.
    listeners: Mutex<BTreeMap<String, (OtherSigner, Instant)>>,
    has_notices: Notify,
}

impl OtherClusters {
    pub fn new(cluster: ClusterId) -> Self {
        Self {
            descent: Mutex::new(Descent::of_formed(cluster)),
            meetings: Mutex::default(),
            listeners: Mutex::default(),
            has_notices: Notify::new(),
        }
    }

    pub fn descent(&self) -> Descent {
        self.descent.lock().clone()
    }

    pub fn set_descent(&self, descent: Descent) {
        *self.descent.lock() = descent;
    }

    pub fn record_call(&self, cluster: ClusterId, host: &str, headers: &HeaderMap) {
        self.record(cluster, host, None, headers);
    }

    pub fn record_answer(&self, address: &str, answer: &Response<Bytes>) {
        if let Some(cluster) = refusing_cluster(answer) {
            let host = consigner_base::host::of(address);
            self.record(cluster, host, Some(address), answer.headers());
        }
    }

    /// Records that an address of this old cluster hangs up, as a node does whose allowlist lacks ours.
    pub fn record_listener(&self, cluster: ClusterId, address: &str) {
        let host = consigner_base::host::of(address).to_owned();
        count_meeting(&host);
        let signer = OtherSigner {
            cluster,
            node: UNKNOWN_NODE,
            host,
            is_running: true,
        };
        let earlier = self
            .listeners
            .lock()
            .insert(address.to_owned(), (signer, Instant::now()));
        if earlier.is_none_or(|(signer, _)| !signer.is_running) {
            tracing::error!(%cluster, address, "an old member's address turns this node away, so it cannot be told to stop");
        }
    }

    /// Records that nothing listens at this address any more.
    pub fn record_silence(&self, address: &str) {
        if let Some((signer, _)) = self.listeners.lock().get_mut(address) {
            signer.is_running = false;
        }
        for meeting in self.meetings.lock().values_mut() {
            meeting.signer.is_running &= meeting.called.as_deref() != Some(address);
        }
    }

    pub fn other_signers(&self) -> Vec<OtherSigner> {
        let meetings = self.meetings.lock();
        let listeners = self.listeners.lock();
        let all = meetings
            .values()
            .map(|meeting| (&meeting.signer, meeting.at));
        let all = all.chain(listeners.values().map(|(signer, at)| (signer, *at)));
        let recent = all.filter(|(_, at)| at.elapsed() < REPORTED_FOR);
        let signers = recent.map(|(signer, at)| OtherSigner {
            is_running: signer.is_running && at.elapsed() < GONE_AFTER,
            ..signer.clone()
        });
        signers.collect()
    }

    /// Waits for notices, and takes the newest of each sender.
    pub async fn next_notices(&self) -> Vec<Received> {
        self.has_notices.notified().await;
        let mut meetings = self.meetings.lock();
        let received = meetings.values_mut().filter_map(|meeting| {
            Some(Received {
                notice: meeting.notice.take()?,
                from: meeting.signer.clone(),
                called: meeting.called.clone(),
            })
        });
        received.collect()
    }

    fn record(&self, cluster: ClusterId, host: &str, called: Option<&str>, headers: &HeaderMap) {
        let notice = read_notice(headers);
        let formed = Descent::of_formed(cluster);
        let theirs = notice.as_ref().map_or(&formed, |notice| &notice.descent);
        let Some(node) =
            sender_id(headers).filter(|_| self.descent.lock().shares_keys_with(theirs))
        else {
            return;
        };
        count_meeting(host);

        let mut meetings = self.meetings.lock();
        let earlier = meetings.remove(&(cluster, node));
        let earlier = earlier.filter(|meeting| meeting.at.elapsed() < GONE_AFTER);
        if earlier.is_none() {
            tracing::error!(%cluster, node, host, "a node of another cluster has this cluster's keys");
        }
        if meetings.len() >= KEPT_MAX {
            meetings.pop_first();
        }

        let called = called
            .map(str::to_owned)
            .or(earlier.and_then(|meeting| meeting.called));
        let signer = OtherSigner {
            cluster,
            node,
            // A name says more than the address of a call.
            host: called
                .as_deref()
                .map_or(host, consigner_base::host::of)
                .to_owned(),
            is_running: true,
        };
        if notice.is_some() {
            self.has_notices.notify_one();
        }
        let at = Instant::now();
        meetings.insert(
            (cluster, node),
            Meeting {
                signer,
                at,
                called,
                notice,
            },
        );
    }
}

fn count_meeting(host: &str) {
    metrics::counter!("consigner_other_signer_meetings_total", "host" => host.to_owned())
        .increment(1);
}

/// The cluster of a node that has refused a call because it came from another.
pub fn refusing_cluster(answer: &Response<Bytes>) -> Option<ClusterId> {
    if answer.status() != StatusCode::FORBIDDEN {
        return None;
    }
    let (_, rest) = str::from_utf8(answer.body())
        .ok()?
        .split_once(OTHER_CLUSTER)?;
    rest.split(',').next()?.parse().ok()
}

pub fn notice_header(notice: &Notice) -> (HeaderName, HeaderValue) {
    let value = header_value(&hex::encode(codec::encode_named(notice)));
    (HeaderName::from_static(wire::HEADER_SUCCESSOR), value)
}

fn read_notice(headers: &HeaderMap) -> Option<Notice> {
    let bytes = hex::decode(headers.get(wire::HEADER_SUCCESSOR)?).ok()?;
    codec::decode(&bytes).ok()
}
