//! Spreads membership news outside the log: which nodes joined while a member was down, and which
//! changed their address.
//!
//! A node talks only to the members in its own log. A node that joined later is a *stranger* to it,
//! and if all members that it knows are gone, nobody can send it a newer log. An operator may then
//! vouch for the stranger; Raft still compares the logs.

use super::add::check_not_taken;
use super::{MembershipError, MembershipRefusal};
use crate::consensus::Consensus;
use crate::consensus::raft_types::StoredMembership;
use crate::liveness::Liveness;
use crate::local::LocalNode;
use crate::membership::identify::Identifier;
use crate::membership::view::MembersView;
use crate::peer::guard::Admitted;
use crate::peer::refusal::Refusal;
use crate::peer::{Peers, wire};
use crate::rejoin::Rejoin;
use crate::rejoin::guard::MembershipClaim;
use consigner_status::Member;
use openraft::Membership;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Timeout for an announcement, during which the receiver checks whether members have moved.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(8);

/// How long to wait for a member at its known address. Allows for opening a new connection from
/// another continent.
const OLD_ADDRESS_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a node must have been without a leader before it listens to a stranger.
const STRANGERS_WAIT: Duration = Duration::from_secs(5);

/// The most members that a stranger may name.
const MEMBERS_MAX: usize = 64;

/// The longest member name accepted from a stranger, which is the limit for a name in a
/// certificate.
const NAME_LENGTH_MAX: usize = 64;

/// Sends and receives memberships, and follows members that have moved.
#[derive(Clone)]
pub struct Gossip {
    pub local: Arc<LocalNode>,
    pub consensus: Consensus,
    pub peers: Arc<Peers>,
    pub liveness: Arc<Liveness>,
    pub rejoin: Arc<Rejoin>,
    pub identifier: Identifier,
}

impl Gossip {
    /// Raft's current membership, with the address at which each member is reached now.
    fn membership_with_current_addresses(&self) -> StoredMembership {
        let metrics = self.consensus.raft.metrics();
        let current = metrics.borrow().membership_config.as_ref().clone();
        let nodes = current.membership().nodes().map(|(node, member)| {
            let moved = if *node == self.consensus.node_id {
                Some(self.local.member.clone())
            } else {
                self.peers.links.moved.current(*node, member)
            };
            (*node, moved.unwrap_or_else(|| member.clone()))
        });
        let nodes: BTreeMap<u64, Member> = nodes.collect();

        StoredMembership::new(
            *current.log_id(),
            Membership::new(current.membership().get_joint_config().clone(), nodes),
        )
    }

    /// Sends the membership to a member. Returns `false` if it should be sent again.
    pub async fn send_membership(&self, node: u64, member: &Member) -> bool {
        let gossip = self.membership_with_current_addresses();
        self.peers
            .links
            .call::<_, ()>((node, member), wire::MEMBERS, &gossip, ANNOUNCE_TIMEOUT)
            .await
            .is_ok()
    }

    /// Handles a membership sent by another node.
    pub async fn receive_membership(
        &self,
        from: Admitted,
        certificate: &str,
        gossip: StoredMembership,
    ) -> Result<(), Refusal> {
        if !from.is_member {
            return Err(self.receive_claim(from, certificate, &gossip));
        }

        let checks = gossip
            .membership()
            .nodes()
            .map(|(node, reported)| self.check_for_move(*node, reported));
        futures::future::join_all(checks).await;
        Ok(())
    }

    /// Records a stranger's claim to be a member, for the operator to decide on. The call is
    /// refused either way, because the stranger's certificate may belong to a removed node.
    fn receive_claim(
        &self,
        from: Admitted,
        certificate: &str,
        gossip: &StoredMembership,
    ) -> Refusal {
        let me = self.peers.links.me();
        let members: BTreeMap<u64, Member> = gossip
            .membership()
            .nodes()
            .take(MEMBERS_MAX)
            .map(|(node, member)| (*node, member.clone()))
            .collect();

        let knows_this_disk = members
            .get(&me.node_id)
            .is_some_and(|own| own.incarnation == me.boot.incarnation_hex());
        let names_caller_correctly = members.get(&from.node).is_some_and(|caller| {
            caller.name == certificate && caller.incarnation == from.boot.incarnation_hex()
        });

        // The claim must not change a known member's disk or reuse its name under another id.
        // Otherwise a node could gain a second vote, or take over another node's vote.
        let known = self.consensus.members();
        let keeps_identities = members.iter().all(|(node, claimed)| {
            let is_consistent = |(id, member): (&u64, &Member)| {
                if id == node {
                    is_same_disk(member, claimed)
                } else {
                    member.name != claimed.name
                }
            };
            claimed.name.len() <= NAME_LENGTH_MAX && known.iter().all(is_consistent)
        });

        let is_newer = gossip.log_id()
            > self
                .consensus
                .raft
                .metrics()
                .borrow()
                .membership_config
                .log_id();

        let is_credible = knows_this_disk && names_caller_correctly && keeps_identities && is_newer;
        if is_credible && self.liveness.lease.since_renewal() >= STRANGERS_WAIT {
            self.rejoin.guard.record_claim(MembershipClaim {
                here: me.node_id,
                by: from.node,
                certificate: certificate.to_owned(),
                since: *gossip.log_id(),
                members,
            });
        }

        Refusal::NotMember(from.node)
    }

    /// Switches to a member's new address if its disk answers there and no longer at the known one.
    async fn check_for_move(&self, node: u64, reported: &Member) {
        let Some(known) = self.peers.guard.member(node) else {
            return;
        };

        let links = &self.peers.links;
        let last_reached = links
            .moved
            .current(node, &known)
            .unwrap_or_else(|| known.clone());
        let is_same =
            reported.peer_addr == last_reached.peer_addr && reported.name == last_reached.name;
        if is_same || !is_same_disk(&known, reported) {
            return;
        }

        if node == self.consensus.node_id {
            // Only other nodes can tell whether the old address still leads here.
            let own = &self.local.member;
            if (&reported.peer_addr, &reported.name) == (&own.peer_addr, &own.name) {
                let current = preserve_empty_api_url(&known, own.clone());
                links.moved.record(node, known, current);
            }
            return;
        }

        if reported.peer_addr == last_reached.peer_addr
            || links
                .serves_at((node, &last_reached), OLD_ADDRESS_TIMEOUT)
                .await
        {
            return;
        }

        // Only an operator can rename a member, because a new name means a new certificate.
        match self.find_member(node, &known, &reported.peer_addr).await {
            Ok(current) if current.name == known.name => self.record_move(node, known, current),
            Ok(_) | Err(_) => {}
        }
    }

    /// Records a member's new address and announces it to the others, because the member that moved
    /// may not have reached all of them.
    fn record_move(&self, node: u64, known: Member, current: Member) {
        self.peers.links.moved.record(node, known, current);
        self.rejoin.guard.reannounce();
    }

    /// A member's own description, if its disk answers at `address`.
    async fn find_member(
        &self,
        node: u64,
        known: &Member,
        address: &str,
    ) -> Result<Member, MembershipError> {
        let (identified, _) = self.identifier.identify_peer(node, address).await?;
        let reported = identified.member;
        if !is_same_disk(known, &reported) {
            let reason = "its disk is not the one that was admitted".to_owned();
            return Err(MembershipRefusal::OtherIdentity {
                node,
                address: address.to_owned(),
                why: reason,
            }
            .into());
        }

        Ok(preserve_empty_api_url(
            known,
            Member {
                peer_addr: address.to_owned(),
                ..reported
            },
        ))
    }

    /// Asks the member at this address how it describes itself, and adopts that description. A new
    /// name is accepted only if the request comes from this node's operator, because another member
    /// could use a rename to hand the vote to a different machine.
    pub(super) async fn follow_move(
        &self,
        node: u64,
        address: &str,
        is_operator: bool,
    ) -> Result<(), MembershipError> {
        let mut view = MembersView::of(&self.consensus);
        let known = view.member(node)?.clone();

        if node == self.consensus.node_id {
            let own = &self.local.member;
            if own.peer_addr != address {
                return Err(MembershipRefusal::Configured {
                    node,
                    what: "peer.advertise".to_owned(),
                    configured: own.peer_addr.clone(),
                    asked: address.to_owned(),
                }
                .into());
            }

            let current = preserve_empty_api_url(&known, own.clone());
            if current != known {
                self.peers.links.moved.record(node, known, current);
            }
            return Ok(());
        }

        let current = self.find_member(node, &known, address).await?;
        view.nodes.remove(&node);
        check_not_taken(&view, "name", &current.name, |member| &member.name)?;

        let last_reached = self
            .peers
            .links
            .moved
            .current(node, &known)
            .unwrap_or_else(|| known.clone());
        if current.name != last_reached.name && !is_operator {
            return Err(MembershipRefusal::Rejected(format!(
                "node {node} has been renamed to {}. The leader accepts a new name only directly \
                 from an operator: run the command against node {}",
                current.name, self.consensus.node_id
            ))
            .into());
        }

        if current != last_reached {
            self.record_move(node, known, current);
        }
        Ok(())
    }
}

/// Returns `reported`, without its API URL if `known` has none.
fn preserve_empty_api_url(known: &Member, reported: Member) -> Member {
    let api_url = if known.api_url.is_empty() {
        String::new()
    } else {
        reported.api_url
    };
    Member {
        api_url,
        ..reported
    }
}

/// Whether both describe the same disk. A member that was recorded before incarnations were
/// introduced matches any disk.
fn is_same_disk(known: &Member, reported: &Member) -> bool {
    known.incarnation.is_empty() || known.incarnation == reported.incarnation
}
