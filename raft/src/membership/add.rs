//! Adds a node, makes it a voter, or lets it replace another.

use super::identify::Identified;
use super::view::MembersView;
use super::{AddMember, MembershipChanger, MembershipError, MembershipRefusal, VOTERS_MAX};
use consigner_rules::command::proposal;
use consigner_status::Member;
use openraft::ChangeMembers;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

const STAYS_A_LEARNER: &str =
    "the node stays a learner: try again, or remove it with `consigner cluster remove`";

impl MembershipChanger {
    pub(super) async fn add_as_leader(
        &self,
        new: &AddMember,
        warnings: &mut Vec<String>,
    ) -> Result<(), MembershipError> {
        let view = MembersView::of(&self.consensus);
        if new.promote && view.voters.len() >= VOTERS_MAX {
            return Err(MembershipRefusal::TooManyVoters.into());
        }

        if !new.promote {
            return self.add_learner(new, &view, None).await.map(drop);
        }

        let member = self.add_learner_and_catch_up(new, &view, None).await?;
        if let Err(error) = self.make_voters(BTreeSet::from([new.node])).await {
            warnings.clear();
            return Err(error);
        }

        warnings.extend(self.readiness_warning(new.node, &member).await);
        Ok(())
    }

    pub(super) async fn replace_as_leader(
        &self,
        old: u64,
        new: &AddMember,
        warnings: &mut Vec<String>,
    ) -> Result<(), MembershipError> {
        let view = MembersView::of(&self.consensus);
        let replaced = view.member(old)?;
        if view.is_learner(old) {
            return Err(MembershipRefusal::NotVoter { node: old }.into());
        }

        // Check before making any change. The new node is not a member yet, so it is not probed and
        // counts as up: it will have caught up by the time it votes.
        self.check_live_quorum(&voters_after_replacing(&view, old, new.node), &view.nodes)
            .await?;

        if old == self.consensus.node_id && view.voters.len() > 1 {
            return self.step_down().await;
        }

        // A sole voter first gives the new node a vote and then the leadership. The new leader
        // finishes the replacement here.
        let is_resuming_handover = view.voters == BTreeSet::from([old, new.node]);
        let member = match view.nodes.get(&new.node) {
            Some(member) if is_resuming_handover && member.peer_addr == new.peer_addr => {
                member.clone()
            }
            Some(_) | None => {
                // A machine that got a new disk may reuse the old node's address and name, provided
                // that the old node no longer answers. Every call names the node id and disk that
                // it is meant for, so the new node cannot answer in the old one's place.
                let is_gone = self.fetch_status(old, replaced).await.is_err();
                self.add_learner_and_catch_up(new, &view, is_gone.then_some(old))
                    .await?
            }
        };

        if old == self.consensus.node_id {
            // This node is the only voter. The new node must become a voter before it can take over
            // as leader and finish the replacement.
            self.commit_membership(ChangeMembers::AddVoterIds(BTreeSet::from([new.node])))
                .await?;
            return self.step_down().await;
        }

        // A node may have joined or left while the new one caught up.
        let view = MembersView::of(&self.consensus);
        let new_voters = voters_after_replacing(&view, old, new.node);
        self.check_live_quorum(&new_voters, &view.nodes).await?;
        self.commit_membership(ChangeMembers::ReplaceAllVoters(new_voters))
            .await?;

        warnings.extend(self.retire_id(old).await);
        warnings.extend(self.readiness_warning(new.node, &member).await);
        Ok(())
    }

    pub(super) async fn promote_as_leader(
        &self,
        nodes: BTreeSet<u64>,
        catch_up: Duration,
    ) -> Result<(), MembershipError> {
        let view = MembersView::of(&self.consensus);
        for node in nodes.iter().copied() {
            view.member(node)?;
            if !view.is_learner(node) {
                let remedy = "there is nothing to promote".to_owned();
                return Err(MembershipRefusal::IsMember {
                    node,
                    role: "voter".to_owned(),
                    way_out: remedy,
                }
                .into());
            }
        }

        if view.voters.len() + nodes.len() > VOTERS_MAX {
            return Err(MembershipRefusal::TooManyVoters.into());
        }

        let deadline = Instant::now() + catch_up;
        for node in nodes.iter().copied() {
            let remaining = deadline.saturating_duration_since(Instant::now());
            let caught_up = self
                .await_caught_up(node, view.member(node)?, remaining)
                .await?;
            caught_up.map_err(|progress| {
                progress.into_error(node, catch_up, STAYS_A_LEARNER.to_owned())
            })?;
        }

        self.make_voters(nodes).await
    }

    /// Promotes all these learners in one step. The resulting voters must have a live quorum.
    async fn make_voters(&self, nodes: BTreeSet<u64>) -> Result<(), MembershipError> {
        let view = MembersView::of(&self.consensus);
        for node in &nodes {
            // An interrupted replacement leaves a learner with a voter's certificate; no machine
            // may get two votes.
            check_distinct(&view.without(&[*node]), view.member(*node)?)?;
        }

        let new_voters = view.voters.union(&nodes).copied().collect();
        self.check_live_quorum(&new_voters, &view.nodes).await?;
        self.commit_membership(ChangeMembers::AddVoterIds(nodes))
            .await
    }

    /// Checks that no node has ever had this id.
    pub(super) fn check_id_is_free(&self, node: u64) -> Result<(), MembershipRefusal> {
        let view = MembersView::of(&self.consensus);
        if node == 0 {
            return Err(MembershipRefusal::IdZero);
        }

        if view.is_learner(node) {
            let remedy = format!("promote it with `consigner cluster promote --id {node}`");
            return Err(MembershipRefusal::IsMember {
                node,
                role: "learner".to_owned(),
                way_out: remedy,
            });
        }

        if view.nodes.contains_key(&node) {
            let remedy = "a new node needs an id that was never used".to_owned();
            return Err(MembershipRefusal::IsMember {
                node,
                role: "voter".to_owned(),
                way_out: remedy,
            });
        }

        if self
            .consensus
            .read(|state| state.node_record(node).is_some_and(|record| record.retired))
        {
            return Err(MembershipRefusal::IdUsed { node });
        }

        Ok(())
    }

    /// Adds the node at an address as a learner. If an interrupted change has already added it,
    /// that learner is reused.
    ///
    /// `replaced_node` is the member being replaced, whose address and name the new node may reuse.
    async fn add_learner(
        &self,
        new: &AddMember,
        view: &MembersView,
        replaced_node: Option<u64>,
    ) -> Result<Member, MembershipError> {
        let others = view.without(&[new.node, replaced_node.unwrap_or(new.node)]);
        if let Some(member) = view.nodes.get(&new.node)
            && view.is_learner(new.node)
            && member.peer_addr == new.peer_addr
            && (new.api_url.is_empty() || member.api_url == new.api_url)
        {
            check_distinct(&others, member)?;
            return Ok(member.clone());
        }

        self.check_id_is_free(new.node)?;
        check_not_taken(&others, "peer address", &new.peer_addr, |member| {
            &member.peer_addr
        })?;

        let (identified, request) = self
            .identifier
            .identify_peer(new.node, &new.peer_addr)
            .await?;
        let member = check_identity(new, &identified)?;
        check_distinct(&others, &member)?;

        let rules_version = self.consensus.read(consigner_rules::State::rules_version);
        if identified.rules_max < rules_version {
            let Identified {
                version,
                rules_max: supported,
                ..
            } = identified;
            return Err(MembershipRefusal::RulesTooOld {
                node: new.node,
                version,
                knows: supported,
                needed: rules_version,
            }
            .into());
        }

        let incarnation = parse_incarnation(&member.incarnation)?;
        let admitted_disk = self
            .consensus
            .read(|state| state.node_record(new.node).map(|record| record.incarnation));
        match admitted_disk {
            // An earlier attempt admitted this disk, but was interrupted before it added the
            // learner.
            Some(Some(admitted_disk)) if admitted_disk == incarnation => {}
            Some(_) => return Err(MembershipRefusal::IdUsed { node: new.node }.into()),
            None => {
                let token = self.verify_join_token(&identified, &request)?;
                self.commit_admission(new.node, &member, incarnation, token)
                    .await?;
            }
        }

        self.commit_membership(ChangeMembers::AddNodes(BTreeMap::from([(
            new.node,
            member.clone(),
        )])))
        .await?;
        Ok(member)
    }

    async fn commit_admission(
        &self,
        node: u64,
        member: &Member,
        incarnation: [u8; 16],
        token: [u8; 8],
    ) -> Result<(), MembershipError> {
        self.propose_one(proposal::admit_node(
            node,
            member.name.clone(),
            incarnation,
            token,
        ))
        .await
    }

    /// Adds a learner and waits for it to catch up. On timeout it is removed again, unless it was a
    /// learner before.
    async fn add_learner_and_catch_up(
        &self,
        new: &AddMember,
        view: &MembersView,
        replaced_node: Option<u64>,
    ) -> Result<Member, MembershipError> {
        let node = new.node;
        let member = self.add_learner(new, view, replaced_node).await?;
        let Err(progress) = self.await_caught_up(node, &member, new.catch_up).await? else {
            return Ok(member);
        };

        if view.is_learner(node) {
            return Err(progress.into_error(node, new.catch_up, STAYS_A_LEARNER.to_owned()));
        }

        self.commit_membership(ChangeMembers::RemoveNodes(BTreeSet::from([node])))
            .await?;
        let retire_warning = self
            .retire_id(node)
            .await
            .map(|warning| format!(" ({warning})"))
            .unwrap_or_default();
        let outcome = format!(
            "the node was removed again, and its id cannot be reused. Fix the cause or allow \
             more time (--catch-up), then add the node with an empty data directory, a new id and \
             a new join token{retire_warning}"
        );
        Err(progress.into_error(node, new.catch_up, outcome))
    }

    /// A warning if the new voter cannot serve yet. It still has to decrypt the keys with its own
    /// sealers, and adding a node does not wait for that.
    async fn readiness_warning(&self, node: u64, member: &Member) -> Option<String> {
        let reason = match self.fetch_status(node, member).await {
            Ok(status) => status.description.not_ready.or(status.not_ready)?,
            Err(error) => error.reason,
        };
        Some(format!(
            "node {node} is now a voter, but is not ready to sign yet: {reason}"
        ))
    }
}

/// The voters after `new` has replaced `old`.
fn voters_after_replacing(view: &MembersView, old: u64, new: u64) -> BTreeSet<u64> {
    view.voters
        .iter()
        .copied()
        .filter(|voter| *voter != old)
        .chain([new])
        .collect()
}

/// Refuses a node that could be mistaken for one of `others`.
pub(super) fn check_distinct(others: &MembersView, node: &Member) -> Result<(), MembershipRefusal> {
    check_not_taken(others, "peer address", &node.peer_addr, |member| {
        &member.peer_addr
    })?;
    check_not_taken(others, "name", &node.name, |member| &member.name)?;
    if node.api_url.is_empty() {
        return Ok(());
    }
    check_not_taken(others, "API URL", &node.api_url, |member| &member.api_url)
}

pub(super) fn check_not_taken(
    view: &MembersView,
    field_name: &str,
    value: &str,
    field_of: impl Fn(&Member) -> &String,
) -> Result<(), MembershipRefusal> {
    match view
        .nodes
        .iter()
        .find(|(_, member)| field_of(member) == value)
    {
        Some((member, _)) => Err(MembershipRefusal::Taken {
            member: *member,
            what: field_name.to_owned(),
            value: value.to_owned(),
        }),
        None => Ok(()),
    }
}

/// Compares the node's own description with the operator's.
fn check_identity(new: &AddMember, identified: &Identified) -> Result<Member, MembershipRefusal> {
    let node = new.node;
    let member = &identified.member;
    let mismatch = |what: &str, configured: &str, requested: &str| MembershipRefusal::Configured {
        node,
        what: what.to_owned(),
        configured: configured.to_owned(),
        asked: requested.to_owned(),
    };

    if member.peer_addr != new.peer_addr {
        return Err(mismatch(
            "peer.advertise",
            &member.peer_addr,
            &new.peer_addr,
        ));
    }
    if !new.api_url.is_empty() && member.api_url != new.api_url {
        return Err(mismatch("api.advertise-url", &member.api_url, &new.api_url));
    }
    if !identified.fresh {
        return Err(MembershipRefusal::NotFresh { node });
    }

    Ok(member.clone())
}

fn parse_incarnation(hexadecimal: &str) -> Result<[u8; 16], MembershipError> {
    let decoded = hex::decode(hexadecimal)
        .ok()
        .and_then(|bytes| bytes.try_into().ok());
    decoded.ok_or_else(|| {
        MembershipRefusal::Rejected("the node did not report a valid disk incarnation".to_owned())
            .into()
    })
}
