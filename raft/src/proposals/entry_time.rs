//! Gives each entry its time. The ceiling and the gap rule rely on it, so a quorum has to confirm the leader's clock.

use crate::consensus::Consensus;
use crate::peer::link::Links;
use crate::peer::wire::Failure;
use crate::types::TimeSettings;
use consigner_safety::clock::clocks_agree;
use consigner_safety::lineage::branch_term;
use consigner_safety::timeline::{GAP_MS, TimeNote};
use consigner_safety::witness::quiet_since;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long the entry after a gap waits for absent voters. Links heal one by one, and a voter that ran throughout can
/// save the rest of an epoch.
const VOTERS_WAIT: Duration = Duration::from_secs(2);

/// The leader's clock.
pub struct EntryClock {
    consensus: Consensus,
    links: Arc<Links>,
    settings: TimeSettings,
    /// The start of the gap for which absent voters are awaited, and since when they are.
    waiting: Option<(Option<u64>, Instant)>,
}

impl EntryClock {
    pub const fn new(consensus: Consensus, links: Arc<Links>, settings: TimeSettings) -> Self {
        Self { consensus, links, settings, waiting: None }
    }

    /// The time of the next entry, and the note that must go with it. After an error nothing may be proposed.
    pub async fn next(&mut self) -> Result<(u64, Option<TimeNote>), Failure> {
        let (rules, timeline) =
            self.consensus.applied.read(|state| (self.settings.rules(state), state.timeline().clone()));
        let own = self.links.clocks.own_report();
        let now_ms = own.clock_ms;
        if rules.is_none() {
            return Ok((now_ms, timeline.rules().map(|_| TimeNote { rules, quiet_since_ms: None })));
        }

        let membership = Arc::clone(&self.consensus.raft.metrics().borrow().membership_config);
        let mut reports = self.links.clocks.peer_reports();
        reports.insert(self.links.me().node_id, own);
        let quiet_since_ms = quiet_since(membership.membership().get_joint_config(), &reports, now_ms);
        if quiet_since_ms.is_none() {
            // An upgrade must not stop a cluster whose clocks differ. It goes on without the rules, and doctor says so.
            let failure = || Failure::Unreachable("no quorum confirms its clock".to_owned());
            return timeline.rules().is_none().then_some((now_ms, None)).ok_or_else(failure);
        }

        let is_present = |voter| reports.get(&voter).is_some_and(|report| clocks_agree(report.clock_ms, now_ms));
        if timeline.is_gap(now_ms, quiet_since_ms) && !membership.voter_ids().all(is_present) {
            self.prepare_branch(timeline.newest_ms(), now_ms).await?;
        }

        let needs_note = rules != timeline.rules() || timeline.is_gap(now_ms, None);
        Ok((now_ms, needs_note.then_some(TimeNote { rules, quiet_since_ms })))
    }

    /// Succeeds once the absent voters have had their time, and this leader's term outranks whatever they may hold.
    async fn prepare_branch(&mut self, gap_start_ms: Option<u64>, now_ms: u64) -> Result<(), Failure> {
        self.waiting.take_if(|(start_ms, _)| *start_ms != gap_start_ms);
        let (_, since) = *self.waiting.get_or_insert((gap_start_ms, Instant::now()));

        if since.elapsed() >= VOTERS_WAIT {
            if self.consensus.disk_position().1 >= branch_term(now_ms.saturating_sub(GAP_MS)) {
                return Ok(());
            }
            self.consensus.enter_branch_term().await;
        }
        Err(Failure::Unreachable("it is waiting for the other voters after an outage".to_owned()))
    }
}
