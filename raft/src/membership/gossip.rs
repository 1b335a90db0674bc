//! Members tell each other who joined while one was down, and who has moved.
//!
//! A node only deals with the members in its own log. A node that joined later is a stranger to it,
//! and if the members that it knows are gone, nobody can send it a newer log. An operator may then
//! vouch for the stranger; Raft still compares the logs.

use super::add::check_not_taken;
use super::{MembershipError, MembershipRefusal};
use crate::cluster::Cluster;
use crate::consensus::raft_types::StoredMembership;
use crate::membership::view::MembersView;
use crate::peer::error::CallError;
use crate::peer::guard::Admitted;
use crate::peer::refusal::Refusal;
use crate::peer::wire;
use crate::rejoin::guard::MembershipClaim;
use crate::types::Member;
use http::StatusCode;
use openraft::{ChangeMembers, Membership};
use std::collections::BTreeMap;
use std::time::Duration;

/// Timeout for an announcement, during which the receiver checks whether members have moved.
const ANNOUNCE_DEADLINE: Duration = Duration::from_secs(8);

/// Timeout for a member at its known address, allowing for a new connection from another continent.
const AT_OLD_ADDRESS: Duration = Duration::from_secs(2);

/// How long a node must have been without a leader before it listens to a stranger.
const STRANGERS_WAIT: Duration = Duration::from_secs(5);

/// The most members that a stranger may name.
const MEMBERS_MAX: usize = 64;

/// The longest name that a stranger may use: the limit for a certificate.
const NAME_LENGTH_MAX: usize = 64;

impl Cluster {
    /// Raft's current membership, with the address at which each member is reached now.
    fn membership_as_reached(&self) -> StoredMembership {
        let metrics = self.consensus.raft.metrics();
        let known = metrics.borrow().membership_config.as_ref().clone();
        let nodes = known.membership().nodes().map(|(node, member)| {
            let moved = if *node == self.node_id() {
                Some(self.local.member.clone())
            } else {
                self.peers.links.moved.now(*node, member)
            };
            (*node, moved.unwrap_or_else(|| member.clone()))
        });
        let nodes: BTreeMap<u64, Member> = nodes.collect();
        StoredMembership::new(
            *known.log_id(),
            Membership::new(known.membership().get_joint_config().clone(), nodes),
        )
    }

    /// Sends a member the membership. Returns whether that is done.
    pub(crate) async fn send_membership(&self, node: u64, member: &Member) -> bool {
        let gossip = self.membership_as_reached();
        let called = self
            .peers
            .links
            .call((node, member), wire::MEMBERS, &gossip, ANNOUNCE_DEADLINE)
            .await;
        // An older version does not know the call.
        matches!(
            called,
            Ok(())
                | Err(CallError::Refused {
                    status: StatusCode::NOT_FOUND,
                    ..
                })
        )
    }

    /// Handles a membership sent by another node.
    pub(crate) async fn receive_membership(
        &self,
        from: Admitted,
        certificate: &str,
        gossip: StoredMembership,
    ) -> Result<(), Refusal> {
        if !from.is_member {
            return Err(self.receive_claim(from, certificate, &gossip));
        }
        let looks = gossip
            .membership()
            .nodes()
            .map(|(node, theirs)| self.look_for_moved(*node, theirs));
        futures::future::join_all(looks).await;
        Ok(())
    }

    /// Keeps a stranger's claim for the operator to decide: its certificate may be that of a
    /// removed node.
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
            .is_some_and(|here| here.incarnation == me.boot.incarnation_hex());
        let is_itself = members.get(&from.node).is_some_and(|caller| {
            caller.name == certificate && caller.incarnation == from.boot.incarnation_hex()
        });
        // Known members keep their identities, so that nobody gets a second vote, or another's.
        let known = self.consensus.members();
        let keeps_identities = members.iter().all(|(node, gossip)| {
            let is_same = |(id, member): (&u64, &Member)| {
                if id == node {
                    is_disk_of(member, gossip)
                } else {
                    member.name != gossip.name
                }
            };
            gossip.name.len() <= NAME_LENGTH_MAX && known.iter().all(is_same)
        });
        let is_newer = gossip.log_id()
            > self
                .consensus
                .raft
                .metrics()
                .borrow()
                .membership_config
                .log_id();
        let is_credible = knows_this_disk && is_itself && keeps_identities && is_newer;
        if is_credible && self.liveness.lease.silence() >= STRANGERS_WAIT {
            self.rejoin.guard.hear_claim(MembershipClaim {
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
    async fn look_for_moved(&self, node: u64, theirs: &Member) {
        let Some(known) = self.peers.guard.member(node) else {
            return;
        };
        let links = &self.peers.links;
        let reached = links
            .moved
            .now(node, &known)
            .unwrap_or_else(|| known.clone());
        let is_same = theirs.peer_addr == reached.peer_addr && theirs.name == reached.name;
        if is_same || !is_disk_of(&known, theirs) {
            return;
        }
        if node == self.node_id() {
            // Only other nodes can tell whether the old address still leads here.
            let own = &self.local.member;
            if (&theirs.peer_addr, &theirs.name) == (&own.peer_addr, &own.name) {
                let now = as_reached(&known, own.clone());
                links.moved.note(node, known, now);
            }
            return;
        }
        if theirs.peer_addr == reached.peer_addr
            || links.serves_at((node, &reached), AT_OLD_ADDRESS).await
        {
            return;
        }
        // Only an operator can rename a member, because a new name means a new certificate.
        match self.find_member(node, &known, &theirs.peer_addr).await {
            Ok(now) if now.name == known.name => self.note_moved(node, known, now),
            Ok(_) | Err(_) => {}
        }
    }

    /// The others may not know: the member that moved could notify only those that it reached.
    fn note_moved(&self, node: u64, known: Member, now: Member) {
        self.peers.links.moved.note(node, known, now);
        self.rejoin.guard.reannounce();
    }

    /// A member's own description, if its disk answers at `address`.
    async fn find_member(
        &self,
        node: u64,
        known: &Member,
        address: &str,
    ) -> Result<Member, MembershipError> {
        let (identified, _) = self.ask_who(node, address).await?;
        let said = identified.member;
        if !is_disk_of(known, &said) {
            let why = "its disk is not the one that was admitted".to_owned();
            return Err(MembershipRefusal::OtherIdentity {
                node,
                address: address.to_owned(),
                why,
            }
            .into());
        }
        Ok(as_reached(
            known,
            Member {
                peer_addr: address.to_owned(),
                ..said
            },
        ))
    }

    /// Adopts a member's own description at this address. A new name is accepted only from this
    /// node's operator: another member could use it to give the vote to somebody else.
    pub(super) async fn follow_move(
        &self,
        node: u64,
        address: &str,
        is_operator: bool,
    ) -> Result<(), MembershipError> {
        let mut view = MembersView::of(&self.consensus);
        let known = view.member(node)?.clone();
        if node == self.node_id() {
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
            let now = as_reached(&known, own.clone());
            if now != known {
                self.peers.links.moved.note(node, known, now);
            }
            return Ok(());
        }
        let now = self.find_member(node, &known, address).await?;
        view.nodes.remove(&node);
        check_not_taken(&view, "name", &now.name, |member| &member.name)?;
        let reached = self
            .peers
            .links
            .moved
            .now(node, &known)
            .unwrap_or_else(|| known.clone());
        if now.name != reached.name && !is_operator {
            return Err(MembershipRefusal::Rejected(format!(
                "node {node} has another name now, {}: only the leader accepts a new name; run the command at node {}",
                now.name,
                self.node_id()
            ))
            .into());
        }
        if now != reached {
            self.note_moved(node, known, now);
        }
        Ok(())
    }

    /// As leader, commits the new addresses of members that have moved.
    pub(super) async fn write_moves(&self) -> Result<(), MembershipError> {
        let view = MembersView::of(&self.consensus);
        let is_alone = view.voters.iter().eq([&self.node_id()]);
        let own_name = &self.local.member.name;
        let moved = view.nodes.iter().filter_map(|(node, known)| {
            let renamed =
                (is_alone && *node == self.node_id() && known.name != *own_name).then(|| Member {
                    name: own_name.clone(),
                    ..known.clone()
                });
            Some((*node, self.peers.links.moved.now(*node, known).or(renamed)?))
        });
        let moved: BTreeMap<u64, Member> = moved.collect();
        if moved.is_empty() {
            return Ok(());
        }
        self.agree_members(ChangeMembers::SetNodes(moved)).await
    }
}

/// A member's own description, except that an empty API URL stays empty.
fn as_reached(known: &Member, said: Member) -> Member {
    let api_url = if known.api_url.is_empty() {
        String::new()
    } else {
        said.api_url
    };
    Member { api_url, ..said }
}

/// Memberships from before incarnations existed match any disk.
fn is_disk_of(known: &Member, said: &Member) -> bool {
    known.incarnation.is_empty() || known.incarnation == said.incarnation
}
