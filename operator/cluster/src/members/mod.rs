//! Changes the members of a cluster. The leader checks each change against the quorum, and this module
//! against the holders of threshold keys, which no node can ask.

mod holders;

pub use holders::await_new_holders;

use crate::Notify;
use consigner_base::durable;
use consigner_base::error::{Context as _, one_line};
use consigner_client::job::{JobResult, failed};
use consigner_client::{CallError, CheckedClient, ClusterClient, admin, cross_check, retry};
use consigner_status::MembershipChange;
use consigner_wire::{
    CreateJoinToken, MemberId, MemberIds, MoveMember, NewJoinToken, NewMember, PromoteMembers,
    ReplaceMember, RevokeToken, TokenRevoked, TransferLeader, path,
};
use std::path::Path;
use std::time::Duration;

pub enum Change {
    Add(NewMember),
    Replace(ReplaceMember),
    Promote(PromoteMembers),
    Move(MoveMember),
    Remove(u64),
    /// Hands leadership to this voter or, without an id, to the voter with the longest log.
    TransferLeader(Option<u64>),
}

impl Change {
    /// Promotes these learners in one step, because a cluster of two voters survives no failure.
    pub fn promotion(ids: &[u64], catch_up: Duration) -> Self {
        let id = match ids {
            [id] => MemberIds::One(*id),
            ids => MemberIds::Many(ids.iter().copied().collect()),
        };
        Self::Promote(PromoteMembers {
            id,
            catch_up_s: catch_up.as_secs(),
        })
    }

    async fn post(&self, node: &ClusterClient) -> Result<MembershipChange, CallError> {
        match self {
            Self::Add(new) => node.post(path::MEMBERS_ADD, new).await,
            Self::Replace(request) => node.post(path::MEMBERS_REPLACE, request).await,
            Self::Promote(request) => node.post(path::MEMBERS_PROMOTE, request).await,
            Self::Move(request) => node.post(path::MEMBERS_MOVE, request).await,
            &Self::Remove(id) => node.post(path::MEMBERS_REMOVE, &MemberId { id }).await,
            &Self::TransferLeader(to) => {
                let request = TransferLeader { to };
                node.post(path::TRANSFER_LEADER, &request).await
            }
        }
    }

    /// Whether `node` itself sees this change. `answer` is what the endpoint has said of it.
    async fn is_done_at(
        &self,
        node: &ClusterClient,
        answer: &MembershipChange,
    ) -> Result<bool, CallError> {
        let status = admin::status(node).await?;
        let Some(own) = status.reports().find(|report| report.id == status.node) else {
            return Ok(false);
        };
        let is_member = |id: u64| own.voters.contains(&id) || own.learners.contains(&id);
        let has_joined =
            |new: &NewMember| own.voters.contains(&new.id) || (!new.promote && is_member(new.id));
        Ok(match self {
            Self::Add(new) => has_joined(new),
            Self::Replace(request) => has_joined(&request.with) && !is_member(request.id),
            Self::Promote(request) => match &request.id {
                MemberIds::One(id) => own.voters.contains(id),
                MemberIds::Many(ids) => ids.iter().all(|id| own.voters.contains(id)),
            },
            Self::Move(_) => true,
            Self::Remove(id) => !is_member(*id),
            Self::TransferLeader(to) => own.leader == to.or(Some(answer.leader)),
        })
    }
}

#[derive(Debug, Clone, Copy, Default)]
pub struct Terms {
    /// How long to retry while a node starts, or the cluster is unavailable.
    pub wait: Duration,
    /// Lets a holder leave although some keys then sign nothing until their repair.
    pub allow_too_few_holders: bool,
}

/// Makes the change, and returns the members after it.
pub async fn change(
    client: &CheckedClient,
    change: &Change,
    terms: Terms,
    notify: Notify<'_>,
) -> JobResult<MembershipChange> {
    let wait = terms.wait;
    let leaving = match change {
        Change::Remove(id) | Change::Replace(ReplaceMember { id, .. }) => Some(*id),
        Change::Add(_) | Change::Promote(_) | Change::Move(_) | Change::TransferLeader(_) => None,
    };
    if let Some(id) = leaving.filter(|_| !terms.allow_too_few_holders) {
        await_new_holders(client, &[id], notify).await;
        holders::check_enough_remain(client, id, wait).await?;
    }

    // The node that answers may only pretend, above all if it is the one that is to leave.
    let make = async |node: &ClusterClient| {
        retry(wait, CallError::is_transient, || change.post(node)).await
    };
    if matches!(change, Change::Move(_)) {
        let node = client.unchecked("a move is told to one node, which may have no quorum");
        return Ok(make(&node).await?);
    }
    let members = cross_check::call(client, make, async |node, members| {
        change.is_done_at(node, members).await
    });
    let members = members.await?.certain().with_context(|| match leaving {
        Some(id) => format!("node {id} may still be a member"),
        None => "the members may be as they were".to_owned(),
    })?;

    if matches!(change, Change::Add(_) | Change::Replace(_)) {
        holders::pass_on_deletions(client, notify).await;
    }
    Ok(members)
}

/// Makes the token with which this node may join once, and saves it in a new `file` if there is one.
pub async fn create_join_token(
    client: &CheckedClient,
    node: u64,
    life: Duration,
    file: Option<&Path>,
) -> JobResult<NewJoinToken> {
    let request = CreateJoinToken {
        node,
        expires_in_s: life.as_secs(),
    };
    let node = client.unchecked("a false token admits no node");
    let created: NewJoinToken = node.post(path::JOIN_TOKENS, &request).await?;
    let Some(file) = file else {
        return Ok(created);
    };

    let text = format!("{}\n", created.token.0);
    if let Err(error) = durable::create(file, text.as_bytes(), durable::SECRET) {
        let mut message = format!("{}: {error}", file.display());
        if let Err(error) = revoke_join_token(client, &created.id).await {
            message = format!(
                "{message}\nthe token {} stays valid until it expires: {}",
                created.id,
                one_line(&error)
            );
        }
        return Err(failed(message));
    }
    Ok(created)
}

pub async fn revoke_join_token(
    client: &CheckedClient,
    id: &str,
) -> Result<TokenRevoked, CallError> {
    let request = RevokeToken { id: id.to_owned() };
    let revoked = cross_check::post(client, path::JOIN_TOKENS_REVOKE, &request).await?;
    revoked.certain()
}
