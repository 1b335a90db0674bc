//! `/admin/v1/cluster/members` and `transfer-leader`. Any node accepts the request; the leader
//! makes the change.

use super::init::{is_base_url, is_host_and_port};
use crate::admin::request::parse;
use crate::admission::{Admin, Audited, BodyLimits, read_body};
use crate::audit::Operation;
use crate::error::ApiError;
use crate::json::Json;
use axum::extract::Request;
use consigner_raft::{AddMember, Change};
use consigner_status::MembershipChange;
use consigner_wire::{
    MemberId, MemberIds, MoveMember, NewMember, PromoteMembers, ReplaceMember, TransferLeader,
};
use std::time::Duration;

/// The longest allowed catch-up: the whole call must end within the endpoint's deadline of 300 s.
const CATCH_UP_S_MAX: u64 = 200;

/// A membership change, with the operation and intent to record in the audit log.
#[derive(Debug)]
pub(crate) struct ChangeRequest {
    pub change: Change,
    pub operation: Operation,
    pub intent: String,
}

/// Parses the request body of one membership endpoint.
pub(crate) type BodyParser = fn(&[u8]) -> Result<ChangeRequest, ApiError>;

/// The shared handler of the membership endpoints, which differ only in how the body is parsed.
pub(crate) async fn change(
    admin: Admin,
    request: Request,
    parse_body: BodyParser,
) -> Result<Json<MembershipChange>, ApiError> {
    let ChangeRequest {
        change,
        operation,
        intent,
    } = {
        let body = read_body(request, BodyLimits::SMALL, None).await?;
        parse_body(&body)?
    };

    // If every member's address has changed, there is no quorum, and so no barrier, until the
    // members learn each other's new addresses.
    if matches!(change, Change::Move { .. }) && admin.app.cluster.rejoin_waits_for().is_some() {
        admin.recheck_locally()?;
    } else {
        admin.recheck_authorization().await?;
    }

    let changed = admin.audited(operation, intent.clone(), |admin| async move {
        let membership = admin.app.signer.change_members(change).await?;
        let reason = format!("{intent}: voters are {:?} now", membership.voters);
        Ok(Audited::done(membership).with_reason(reason))
    });

    changed.await.map(Json)
}

pub(crate) fn parse_add(body: &[u8]) -> Result<ChangeRequest, ApiError> {
    let request: NewMember = parse(
        body,
        "{\"id\": number, \"peer_addr\": \"host:port\", \"api_url\": \"..\", \"promote\": bool, \"catch_up_s\": number}",
    )?;

    if request.peer_addr.is_none() {
        return Err(ApiError::BadRequest(
            "missing field `peer_addr`: must be host:port".to_owned(),
        ));
    }

    let new = validate_new_member(request, "")?;
    let intent = format!("node {} at {}", new.node, new.peer_addr);
    Ok(ChangeRequest {
        operation: Operation::MemberAdd,
        intent,
        change: Change::Add(new),
    })
}

pub(crate) fn parse_promote(body: &[u8]) -> Result<ChangeRequest, ApiError> {
    let shape = "{\"id\": number or [number, ..], \"catch_up_s\": number (optional)}";
    let PromoteMembers { id, catch_up_s } = parse(body, shape)?;
    let catch_up = parse_catch_up(catch_up_s, "")?;

    let (change, intent) = match id {
        MemberIds::One(node) => (Change::Promote { node, catch_up }, format!("node {node}")),
        MemberIds::Many(nodes) if nodes.is_empty() => {
            return Err(ApiError::BadRequest(
                "id: at least one node id is required".to_owned(),
            ));
        }
        MemberIds::Many(nodes) => {
            let intent = format!("nodes {nodes:?}");
            (Change::PromoteTogether { nodes, catch_up }, intent)
        }
    };

    Ok(ChangeRequest {
        change,
        operation: Operation::MemberPromote,
        intent,
    })
}

pub(crate) fn parse_remove(body: &[u8]) -> Result<ChangeRequest, ApiError> {
    let MemberId { id } = parse(body, "{\"id\": number}")?;
    let change = Change::Remove { node: id };
    Ok(ChangeRequest {
        change,
        operation: Operation::MemberRemove,
        intent: format!("node {id}"),
    })
}

pub(crate) fn parse_replace(body: &[u8]) -> Result<ChangeRequest, ApiError> {
    let ReplaceMember { id, with } = parse(
        body,
        "{\"id\": number, \"with\": {\"id\": number, \"peer_addr\": \"..\"}}",
    )?;
    let new = validate_new_member(with, "with.")?;

    let address = if new.peer_addr.is_empty() {
        "the same address"
    } else {
        &new.peer_addr
    };
    let intent = format!("node {id} by node {} at {address}", new.node);
    Ok(ChangeRequest {
        change: Change::Replace { old: id, new },
        operation: Operation::MemberReplace,
        intent,
    })
}

pub(crate) fn parse_move(body: &[u8]) -> Result<ChangeRequest, ApiError> {
    let MoveMember { id, peer_addr } =
        parse(body, "{\"id\": number, \"peer_addr\": \"host:port\"}")?;

    if !is_host_and_port(&peer_addr) {
        return Err(ApiError::BadRequest(
            "peer_addr: must be host:port".to_owned(),
        ));
    }

    let intent = format!("node {id} at {peer_addr}");
    Ok(ChangeRequest {
        change: Change::Move {
            node: id,
            peer_addr,
        },
        operation: Operation::MemberMove,
        intent,
    })
}

pub(crate) fn parse_transfer(body: &[u8]) -> Result<ChangeRequest, ApiError> {
    let TransferLeader { to } = parse(body, "{\"to\": number (optional)}")?;
    let intent = to.map_or_else(
        || "the most advanced voter".to_owned(),
        |to| format!("node {to}"),
    );
    Ok(ChangeRequest {
        change: Change::Transfer { to },
        operation: Operation::LeaderTransfer,
        intent,
    })
}

fn validate_new_member(request: NewMember, prefix: &str) -> Result<AddMember, ApiError> {
    let NewMember {
        id,
        peer_addr,
        api_url,
        promote,
        catch_up_s,
    } = request;

    let refuse =
        |field: &str, reason: &str| Err(ApiError::BadRequest(format!("{prefix}{field}: {reason}")));
    let api_url = api_url.trim_end_matches('/').to_owned();

    if id == 0 {
        return refuse("id", "must be greater than 0");
    }
    if peer_addr
        .as_deref()
        .is_some_and(|address| !is_host_and_port(address))
    {
        return refuse("peer_addr", "must be host:port");
    }
    if !api_url.is_empty() && !is_base_url(&api_url) {
        return refuse(
            "api_url",
            "must be https://host:port without a path, or empty",
        );
    }

    let peer_addr = peer_addr.unwrap_or_default();
    Ok(AddMember {
        node: id,
        peer_addr,
        api_url,
        catch_up: parse_catch_up(catch_up_s, prefix)?,
        promote,
    })
}

fn parse_catch_up(seconds: u64, prefix: &str) -> Result<Duration, ApiError> {
    if (1..=CATCH_UP_S_MAX).contains(&seconds) {
        return Ok(Duration::from_secs(seconds));
    }
    Err(ApiError::BadRequest(format!(
        "{prefix}catch_up_s: must be from 1 to {CATCH_UP_S_MAX}"
    )))
}

#[cfg(test)]
mod tests;
