//! The start of a single node: nobody else can tell whether its disk is a copy.

use super::handshake::{ANNOUNCE_EVERY, WHO_DEADLINE};
use crate::cluster::Cluster;
use crate::peer::refusal::Refusal;
use crate::restore::old_members::is_other_machine_at;
use crate::types::Member;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// How long the original of a copied disk may take to start again.
const RESTART_MAX: Duration = Duration::from_secs(3);

/// As [`WHO_DEADLINE`], of a machine that may be at another site.
const FAR_DEADLINE: Duration = Duration::from_secs(2);

/// The observed state of the node from which a single node's disk may have been copied.
#[derive(Debug, PartialEq, Eq)]
enum Original {
    Silent,
    /// Something accepts connections at its address.
    May(String),
    Serves(String),
}

impl Cluster {
    /// Whether this disk is the only one of a single node; no peer can detect a copy. Once the
    /// original has been seen it may return, and only the operator can rule that out. Its
    /// signatures are unknown here, so all histories are raised first.
    pub(super) async fn is_alone(&self) -> bool {
        let node = self.node_id();
        let own_address = &self.local.member.peer_addr;
        // On a machine with another address the disk may be a copy, whose original is just starting
        // again.
        let known = self
            .peers
            .guard
            .member(node)
            .filter(|known| known.peer_addr != *own_address);
        let remedy = format!(
            "once that node is gone for good, run `consigner cluster accept-restart --id {node}`"
        );

        let started = Instant::now();
        let mut is_copy = self.floor.is_due();
        while !self.rejoin.guard.is_expelled() && !self.rejoin.guard.is_open() {
            let original = self.find_original(known.as_ref()).await;
            is_copy |= original != Original::Silent;
            if !is_copy && (known.is_none() || started.elapsed() >= RESTART_MAX) {
                return true;
            }

            if is_copy {
                // In each round: the original may sign until its last moment.
                let is_held_back =
                    !self.demand_floor().await || matches!(original, Original::Serves(_));
                let reason = match original {
                    Original::Serves(address) => Refusal::TwoStarts { node, address }.to_string(),
                    Original::May(address) => {
                        format!(
                            "this disk comes from the node at {address}, where something still \
                             answers; {remedy}"
                        )
                    }
                    Original::Silent => {
                        format!("this disk is a copy, and another machine signed with it; {remedy}")
                    }
                };

                if self.rejoin.guard.waits_for().as_ref() != Some(&reason) {
                    tracing::error!(reason, "this node is not taking part in the cluster");
                }
                self.rejoin
                    .guard
                    .wait(reason, BTreeSet::new(), is_held_back);
            }

            drop(tokio::time::timeout(ANNOUNCE_EVERY, self.rejoin.guard.news.notified()).await);
        }

        self.rejoin.guard.is_open()
    }

    /// Probes this node's own address, and the one stored on its disk.
    async fn find_original(&self, known: Option<&Member>) -> Original {
        let me = self.peers.links.me();
        let member = &self.local.member;
        let serving = self
            .peers
            .links
            .who((me.node_id, member), WHO_DEADLINE)
            .await
            .ok();
        if serving.is_some_and(|serving| serving != me.boot) {
            return Original::Serves(member.peer_addr.clone());
        }

        let Some(known) = known else {
            return Original::Silent;
        };
        match self
            .peers
            .links
            .who((me.node_id, known), FAR_DEADLINE)
            .await
            .ok()
        {
            Some(serving) if serving == me.boot => Original::Silent,
            Some(_) => Original::Serves(known.peer_addr.clone()),
            // It may be frozen, or not know this machine's certificate.
            None if is_other_machine_at(&known.peer_addr).await => {
                Original::May(known.peer_addr.clone())
            }
            None => Original::Silent,
        }
    }
}
