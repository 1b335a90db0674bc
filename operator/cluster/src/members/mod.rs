//! Changes the members of a cluster. The leader checks each change against the quorum, and this module
//! against the holders of threshold keys, which no node can ask.

mod holders;

use crate::Notify;
use consigner_base::durable;
use consigner_base::error::one_line;
use consigner_client::job::{JobResult, failed};
use consigner_client::{CallError, ClusterClient, retry};
use consigner_status::MembershipChange;
use consigner_wire::{
    CreateJoinToken, MemberId, MemberIds, MoveMember, NewJoinToken, NewMember, PromoteMembers,
    ReplaceMember, RevokeToken, TokenRevoked, TransferLeader, path,
};
use serde::Serialize;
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
    client: &ClusterClient,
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
        holders::check_enough_remain(client, id, wait).await?;
    }

    let members = match change {
        Change::Add(new) => post(client, path::MEMBERS_ADD, new, wait).await,
        Change::Replace(request) => post(client, path::MEMBERS_REPLACE, request, wait).await,
        Change::Promote(request) => post(client, path::MEMBERS_PROMOTE, request, wait).await,
        Change::Move(request) => post(client, path::MEMBERS_MOVE, request, wait).await,
        &Change::Remove(id) => post(client, path::MEMBERS_REMOVE, &MemberId { id }, wait).await,
        &Change::TransferLeader(to) => {
            post(client, path::TRANSFER_LEADER, &TransferLeader { to }, wait).await
        }
    }?;

    if matches!(change, Change::Add(_) | Change::Replace(_)) {
        holders::pass_on_deletions(client, notify).await;
    }
    if let Some(id) = leaving {
        holders::confirm_has_left(client, id).await?;
    }
    Ok(members)
}

async fn post(
    client: &ClusterClient,
    path: &str,
    request: &impl Serialize,
    wait: Duration,
) -> Result<MembershipChange, CallError> {
    retry(wait, CallError::is_transient, || client.post(path, request)).await
}

/// Makes the token with which this node may join once, and saves it in a new `file` if there is one.
pub async fn create_join_token(
    client: &ClusterClient,
    node: u64,
    life: Duration,
    file: Option<&Path>,
) -> JobResult<NewJoinToken> {
    let request = CreateJoinToken {
        node,
        expires_in_s: life.as_secs(),
    };
    let created: NewJoinToken = client.post(path::JOIN_TOKENS, &request).await?;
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
    client: &ClusterClient,
    id: &str,
) -> Result<TokenRevoked, CallError> {
    let request = RevokeToken { id: id.to_owned() };
    client.post(path::JOIN_TOKENS_REVOKE, &request).await
}
