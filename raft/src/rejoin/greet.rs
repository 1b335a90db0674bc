//! The answering side of the join handshake: judges a peer that has started.

use crate::cluster::Cluster;
use crate::peer::error::CallError;
use crate::peer::guard::Admitted;
use crate::peer::refusal::Refusal;
use crate::peer::wire::{self, Hello, LogStatusReply, RejoinResponse, Welcome};
use crate::rejoin::handshake::{HELLO_DEADLINE, WHO_DEADLINE};
use crate::rejoin::incarnations::{BootOrder, BootRefusal};
use crate::types::Member;
use consigner_base::time::now_ms;
use consigner_net::ChannelError;
use consigner_storage::LogPosition;

impl Cluster {
    /// Answers a node that asks to be admitted.
    pub(crate) async fn greet(
        &self,
        from: Admitted,
        hello: Hello,
    ) -> Result<RejoinResponse, Refusal> {
        let node = from.node;
        // A node without a membership has no grounds to refuse, and nothing to store.
        let Some(member) = self.peers.guard.member(node) else {
            return Ok(RejoinResponse::Welcome(self.welcome()));
        };

        self.rejoin.guard.hear(node, hello.last);
        let boot_order = self
            .rejoin
            .incarnations
            .judge(node, &from.boot, &member.incarnation)?;

        // Checked for a known start, too: a member that knew less may have reported it.
        let noted = self.read(|state| state.position_of(node));
        let behind = self.rejoin.acked.behind(node, noted, hello.term);
        if behind.holds(hello.last, hello.term) {
            let reason = Refusal::RolledBack {
                node,
                last: hello.last,
                term: hello.term,
                behind,
            }
            .to_string();
            if boot_order == BootOrder::Same && hello.term >= behind.term {
                // In a task of its own: the refusal must not wait for it.
                tokio::spawn(self.clone().report_unless_overtaken(
                    (node, member),
                    behind.floor,
                    reason.clone(),
                ));
            } else {
                report_rollback(&reason);
            }

            return Ok(RejoinResponse::Behind {
                floor: behind.floor,
                term: behind.term,
                reason,
            });
        }

        if boot_order == BootOrder::Same {
            return Ok(RejoinResponse::Welcome(self.welcome()));
        }

        if !hello.register {
            let deadline = WHO_DEADLINE + self.peers.links.probes.round_trip(node);
            let serving = self.peers.links.who((node, &member), deadline).await.ok();
            return match serving.filter(|serving| *serving != from.boot) {
                Some(_) => Err(Refusal::TwoStarts {
                    node,
                    address: member.peer_addr,
                }),
                None => Ok(RejoinResponse::Welcome(self.welcome())),
            };
        }

        let incarnations = std::sync::Arc::clone(&self.rejoin.incarnations);
        let boot = from.boot;
        let stored = tokio::task::spawn_blocking(move || {
            incarnations.let_in(node, &boot, &member.incarnation)
        })
        .await;
        match stored {
            Ok(stored) => stored?,
            Err(error) => return Err(BootRefusal::Memory(std::io::Error::other(error)).into()),
        }

        tracing::info!(node, start = boot.counter, "peer admitted");
        // It may have forgotten this node's start, or never heard of it.
        self.rejoin.guard.reannounce_to(node);
        Ok(RejoinResponse::Welcome(self.welcome()))
    }

    /// A running node's hello may be overtaken by its next acknowledgement. That must not alert an
    /// operator.
    async fn report_unless_overtaken(
        self,
        (node, member): (u64, Member),
        floor: Option<LogPosition>,
        reason: String,
    ) {
        let is_behind = match self
            .peers
            .links
            .call((node, &member), wire::HOLDINGS, &(), HELLO_DEADLINE)
            .await
        {
            Ok(LogStatusReply { last, .. }) => last < floor,
            // A node that was rolled back ends its process, which closes the connection. This one
            // is only slow.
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
            boots: self.rejoin.incarnations.all(),
            members: self.consensus.members(),
        }
    }

    /// What this node's disk holds, for a peer that has started.
    pub(crate) fn holdings(&self) -> LogStatusReply {
        let is_floor_due = self.floor.is_due();
        let is_complete =
            self.rejoin.guard.is_open() && !is_floor_due && self.rejoin.completeness.is_complete();

        LogStatusReply {
            last: self.consensus.disk_position().0,
            is_complete,
            is_floor_due,
            clock_ms: now_ms(),
        }
    }
}

fn report_rollback(reason: &str) {
    metrics::counter!("consigner_peer_boot_refusals_total", "reason" => "rolled_back").increment(1);
    tracing::error!(reason, "peer rejected: its disk was rolled back");
}
