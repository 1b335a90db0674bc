//! Stops this node for good when it meets its cluster's successor.

use crate::consensus::{Consensus, raft_types};
use crate::disk::storage::OpenStorage;
use crate::peer::Peers;
use crate::peer::other_clusters::Received;
use crate::rejoin::Rejoin;
use crate::tasks::Tasks;
use consigner_base::time::now_ms;
use consigner_safety::succession::{Entry, Neighbours, Recipient};
use consigner_status::OtherSigner;
use consigner_storage::backup::Superseded;
use openraft::EntryPayload;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// Each judgement reads the log, so a flood of notices must not set the pace.
const JUDGE_AT_MOST_EVERY: Duration = Duration::from_millis(250);

#[derive(Clone)]
pub struct Fence {
    pub consensus: Consensus,
    pub peers: Arc<Peers>,
    pub rejoin: Arc<Rejoin>,
    pub storage: Arc<OpenStorage>,
    pub tasks: Arc<Tasks>,
    pub started_ms: u64,
}

impl Fence {
    /// Runs until it is cancelled, or has stopped this node.
    pub async fn obey_successor(self) {
        loop {
            let notices = self.peers.links.other_clusters.next_notices().await;
            let fence = self.clone();
            let stopped = tokio::task::spawn_blocking(move || {
                let binding = notices.iter().find(|received| fence.must_yield(received));
                binding.map(|received| fence.stop(&received.from))
            });
            match stopped.await {
                Ok(None) => tokio::time::sleep(JUDGE_AT_MOST_EVERY).await,
                Ok(Some(())) => return,
                Err(panic) => return self.tasks.stop_for(&panic),
            }
        }
    }

    fn must_yield(&self, received: &Received) -> bool {
        let members = self.consensus.other_members();
        let timeline = self.consensus.read(|state| state.timeline().clone());
        let recipient = Recipient {
            descent: &self.peers.links.other_clusters.descent(),
            now_ms: now_ms(),
            started_ms: self.started_ms,
            has_gap_rule: timeline.rules().is_some(),
            paused_since_ms: timeline.paused_since_ms(),
            is_from_members_host: members
                .iter()
                .any(|(_, member)| Some(&member.peer_addr) == received.called.as_ref()),
        };

        recipient.must_yield(&received.notice, |time_ms| {
            let mut found = self.entries_around(time_ms);
            if found == Neighbours::default() {
                // A snapshot has taken the place of all entries.
                let newest_ms = timeline.newest_ms().filter(|newest| *newest <= time_ms);
                found.before = newest_ms.map(|time_ms| Entry { time_ms, term: 0 });
            }
            found
        })
    }

    /// A binary search of the committed entries.
    fn entries_around(&self, time_ms: u64) -> Neighbours {
        let mut found = Neighbours::default();
        let Some((first, last)) = self
            .consensus
            .wal
            .first()
            .zip(self.consensus.commit_index())
        else {
            return found;
        };

        let mut rest = first.index..last.saturating_add(1);
        while !rest.is_empty() {
            let middle = rest.start.midpoint(rest.end);
            match self.first_dated_entry(middle..rest.end) {
                Some((index, entry)) if entry.time_ms <= time_ms => {
                    found.before = Some(entry);
                    rest.start = index + 1;
                }
                later => {
                    found.after = later.map(|(_, entry)| entry).or(found.after);
                    rest.end = middle;
                }
            }
        }
        found
    }

    /// Raft's own entries have no time. A failed read stops the node by itself.
    fn first_dated_entry(&self, mut indexes: Range<u64>) -> Option<(u64, Entry)> {
        indexes.find_map(|index| {
            let (position, bytes) = self.consensus.wal.read(index..=index, 0).ok()?.pop()?;
            let EntryPayload::Normal(batch) =
                raft_types::decode_entry(&position, &bytes).ok()?.payload
            else {
                return None;
            };
            let entry = Entry {
                time_ms: batch.0.proposed_at_ms,
                term: position.term,
            };
            (entry.time_ms > 0).then_some((index, entry))
        })
    }

    fn stop(&self, successor: &OtherSigner) {
        let mark = Superseded {
            by: successor.cluster,
            host: successor.host.clone(),
        };
        let reason = mark.to_string();
        self.rejoin.guard.expel(&reason);
        if let Err(error) = self.storage.path().and_then(|dir| mark.write(&dir)) {
            tracing::error!(%error, "could not record the successor on the disk; do not start this node again");
        }
        (self.tasks.on_fatal)(&reason);
    }
}
