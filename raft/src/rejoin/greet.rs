//! The answering side of the join handshake: decides whether to admit a peer that has just started.

use crate::consensus::Consensus;
use crate::peer::Peers;
use crate::peer::error::CallError;
use crate::peer::guard::Admitted;
use crate::peer::refusal::Refusal;
use crate::peer::wire::{self, Hello, LogStatusReply, RejoinResponse, Welcome};
use crate::rejoin::Rejoin;
use crate::rejoin::handshake::{HELLO_TIMEOUT, SERVING_BOOT_TIMEOUT};
use crate::rejoin::incarnations::{BootRecency, BootRefusal};
use consigner_base::time::now_ms;
use consigner_net::ChannelError;
use consigner_status::Member;
use consigner_storage::LogPosition;
use std::sync::Arc;

/// Answers the calls of peers that have just started.
#[derive(Clone)]
pub struct Greeter {
    pub consensus: Consensus,
    pub peers: Arc<Peers>,
    pub rejoin: Arc<Rejoin>,
}

impl Greeter {
    /// Answers a node that asks to be admitted.
    pub async fn greet(&self, from: Admitted, hello: Hello) -> Result<RejoinResponse, Refusal> {
        let node = from.node;
        // A node without a membership has no grounds to refuse, and nothing to store.
        let Some(member) = self.peers.guard.member(node) else {
            return Ok(RejoinResponse::Welcome(self.welcome()));
        };

        self.rejoin.guard.record_hello(node, hello.last);
        let boot_recency =
            self.rejoin
                .incarnations
                .compare_boot(node, &from.boot, &member.incarnation)?;

        // Check the log position even if this boot is already known. This node may have learned of
        // the boot from another member, which may not have known everything that the peer had
        // acknowledged.
        let recorded_position = self.consensus.read(|state| state.position_of(node));
        let minimum = self
            .rejoin
            .acked
            .required_position(node, recorded_position, hello.term);
        if minimum.is_rolled_back(hello.last, hello.term) {
            let reason = Refusal::RolledBack {
                node,
                last: hello.last,
                term: hello.term,
                behind: minimum,
            }
            .to_string();
            if boot_recency == BootRecency::Same && hello.term >= minimum.term {
                // Spawned, so that the refusal does not wait for the extra call.
                tokio::spawn(self.clone().report_rollback_if_confirmed(
                    (node, member),
                    minimum.min_position,
                    reason.clone(),
                ));
            } else {
                report_rollback(&reason);
            }

            return Ok(RejoinResponse::Behind {
                min_position: minimum.min_position,
                term: minimum.term,
                reason,
            });
        }

        if boot_recency == BootRecency::Same {
            return Ok(RejoinResponse::Welcome(self.welcome()));
        }

        if !hello.register {
            // The first round stores nothing. It only checks that no other boot of this node is
            // serving at the member's address.
            let timeout = SERVING_BOOT_TIMEOUT + self.peers.links.probes.round_trip(node);
            let serving_boot = self
                .peers
                .links
                .serving_boot((node, &member), timeout)
                .await
                .ok();
            if serving_boot.is_some_and(|boot| boot != from.boot) {
                return Err(Refusal::TwoStarts {
                    node,
                    address: member.peer_addr,
                });
            }
            return Ok(RejoinResponse::Welcome(self.welcome()));
        }

        let incarnations = Arc::clone(&self.rejoin.incarnations);
        let boot = from.boot;
        let store_result = tokio::task::spawn_blocking(move || {
            incarnations.admit_boot(node, &boot, &member.incarnation)
        })
        .await;
        match store_result {
            Ok(admission) => admission?,
            Err(error) => return Err(BootRefusal::Memory(std::io::Error::other(error)).into()),
        }

        tracing::info!(node, start = boot.counter, "peer admitted");
        // The peer may have forgotten this node's boot, or never have learned of it.
        self.rejoin.guard.reannounce_to(node);
        Ok(RejoinResponse::Welcome(self.welcome()))
    }

    /// Reports a rollback only if the peer's log is still behind when it is asked again. A running
    /// node's hello can be overtaken by its next acknowledgement. That looks like a rollback, but
    /// must not alert an operator.
    async fn report_rollback_if_confirmed(
        self,
        (node, member): (u64, Member),
        min_position: Option<LogPosition>,
        reason: String,
    ) {
        let is_behind = match self
            .peers
            .links
            .call((node, &member), wire::LOG_STATUS, &(), HELLO_TIMEOUT)
            .await
        {
            Ok(LogStatusReply { last, .. }) => last < min_position,
            // A node that was rolled back exits, which closes the connection. A timeout only means
            // that the peer is slow.
            Err(CallError::Channel {
                source: ChannelError::Deadline { .. },
                ..
            }) => false,
            Err(_) => true,
        };

        if is_behind {
            report_rollback(&reason);
        }
    }

    fn welcome(&self) -> Welcome {
        Welcome {
            boots: self.rejoin.incarnations.all_boots(),
            members: self.consensus.members(),
        }
    }

    /// This node's log status, for a peer that is rejoining.
    pub fn log_status(&self) -> LogStatusReply {
        let is_doubted = self.rejoin.doubt.is_marked();
        let is_complete = self.rejoin.guard.is_admitted()
            && !is_doubted
            && self.rejoin.completeness.is_complete();

        LogStatusReply {
            last: self.consensus.disk_position().0,
            is_complete,
            is_doubted,
            clock_ms: now_ms(),
        }
    }
}

fn report_rollback(reason: &str) {
    metrics::counter!("consigner_peer_boot_refusals_total", "reason" => "rolled_back").increment(1);
    tracing::error!(reason, "peer rejected: its disk was rolled back");
}
