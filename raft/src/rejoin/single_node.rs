//! Startup checks for a single-node cluster, which has no peers to detect that its disk is a copy.

use super::handshake::{ANNOUNCE_EVERY, Rejoiner, SERVING_BOOT_TIMEOUT};
use crate::peer::refusal::Refusal;
use crate::restore::old_members::is_other_machine_at;
use consigner_base::error::one_line;
use consigner_base::time::now_ms;
use consigner_rules::Command;
use consigner_rules::command::{Floor, RULES_WITH_TIMELINE};
use consigner_status::Member;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// How long the original of a copied disk may take to start again.
const RESTART_MAX: Duration = Duration::from_secs(3);

/// Timeout for asking which boot serves at the address stored on this disk, which may be at another
/// site.
const REMOTE_BOOT_TIMEOUT: Duration = Duration::from_secs(2);

/// Timeout for the entry that sets the floor of a copy, including an election.
const RAISE_TIMEOUT: Duration = Duration::from_secs(20);

/// The observed state of the node from which a single node's disk may have been copied.
#[derive(Debug, PartialEq, Eq)]
enum Original {
    Silent,
    /// Something accepts connections at the original's address, but does not identify itself.
    PossiblyRunning(String),
    Serving(String),
}

impl Rejoiner {
    /// Waits until this node may run as the only instance of a single-node cluster; `false` if it
    /// was expelled instead.
    ///
    /// If the node that this disk was copied from (the original) is seen even once, it may come
    /// back, and only the operator can rule that out. The disk is marked, so that a restart does
    /// not forget this.
    pub(super) async fn await_sole_instance(&self) -> bool {
        let node = self.consensus.node_id;
        let own_address = &self.local.member.peer_addr;
        // If the membership has another address for this node, the disk may be a copy whose
        // original is just restarting.
        let member_at_old_address = self
            .peers
            .guard
            .member(node)
            .filter(|member| member.peer_addr != *own_address);
        // What keeps this node from setting a floor.
        let prerequisite = if self.local.time.clock.is_none() {
            "set genesis-time and "
        } else if self.local.rules_max < RULES_WITH_TIMELINE {
            "remove raft.rules-max and "
        } else {
            ""
        };
        let remedy = format!(
            "once that node is gone for good, {prerequisite}run `consigner cluster accept-restart \
             --id {node}`"
        );

        let started = Instant::now();
        let mut is_copy = self.rejoin.doubt.is_marked();
        while !self.rejoin.guard.is_expelled() && !self.rejoin.guard.is_admitted() {
            let original = self.find_original(member_at_old_address.as_ref()).await;
            is_copy |= original != Original::Silent;
            if !is_copy && (member_at_old_address.is_none() || started.elapsed() >= RESTART_MAX) {
                return true;
            }

            if is_copy {
                let is_marked = self.set_doubted(true).await;
                let is_held_back = !is_marked
                    || !prerequisite.is_empty()
                    || matches!(original, Original::Serving(_));
                let reason = match original {
                    Original::Serving(address) => Refusal::TwoStarts { node, address }.to_string(),
                    Original::PossiblyRunning(address) => {
                        format!(
                            "this disk comes from the node at {address}, and a process still \
                             answers at that address; {remedy}"
                        )
                    }
                    Original::Silent => {
                        format!(
                            "this disk was copied from another machine, which may have signed \
                             more since then; {remedy}"
                        )
                    }
                };

                if self.rejoin.guard.waits_for().as_ref() != Some(&reason) {
                    tracing::error!(reason, "this node is not taking part in the cluster");
                }
                self.rejoin
                    .guard
                    .record_wait(reason, BTreeSet::new(), is_held_back);
            }

            self.rejoin.guard.wait_for_change(ANNOUNCE_EVERY).await;
        }

        self.rejoin.guard.is_admitted()
    }

    /// Sets a floor if this disk is a copy. Its original may have signed until a moment ago, so the
    /// log need not show a gap.
    pub(super) async fn cover_what_the_original_signed(&self) {
        let clock = self.local.time.clock;
        while self.rejoin.doubt.is_marked()
            && let Some(floor) = clock.and_then(|clock| Floor::covering(clock, now_ms()))
            && let Err(error) = self
                .proposer
                .propose(vec![Command::RaiseFloor(floor)], RAISE_TIMEOUT)
                .await
        {
            tracing::warn!(error = one_line(&error), "the floor is not set yet");
            tokio::time::sleep(ANNOUNCE_EVERY).await;
        }
    }

    /// Probes this node's own address, and the one stored on its disk.
    async fn find_original(&self, member_at_old_address: Option<&Member>) -> Original {
        let me = self.peers.links.me();
        let member = &self.local.member;
        let boot = self
            .peers
            .links
            .serving_boot((me.node_id, member), SERVING_BOOT_TIMEOUT)
            .await
            .ok();
        if boot.is_some_and(|boot| boot != me.boot) {
            return Original::Serving(member.peer_addr.clone());
        }

        let Some(member_at_old_address) = member_at_old_address else {
            return Original::Silent;
        };
        match self
            .peers
            .links
            .serving_boot((me.node_id, member_at_old_address), REMOTE_BOOT_TIMEOUT)
            .await
            .ok()
        {
            Some(boot) if boot == me.boot => Original::Silent,
            Some(_) => Original::Serving(member_at_old_address.peer_addr.clone()),
            // The original may be frozen, or may not trust this machine's certificate.
            None if is_other_machine_at(&member_at_old_address.peer_addr).await => {
                Original::PossiblyRunning(member_at_old_address.peer_addr.clone())
            }
            None => Original::Silent,
        }
    }
}
