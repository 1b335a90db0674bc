//! `POST /admin/v1/cluster/{members,members/promote,members/remove,members/replace,members/move,transfer-leader}`: who
//! belongs to the cluster, and who leads it.
//!
//! In: `{"id":4,"peer_addr":"10.0.0.4:9001","api_url":"https://10.0.0.4:9000","promote":true,"catch_up_s":120}` (all but
//! the first two may be absent), `{"id":4,"catch_up_s":120}`, `{"id":4}`, `{"id":2,"with":{..as the first..}}`,
//! `{"to":3}` or `{}`. Out: the membership afterwards, `{"voters":[..],"learners":[..],"leader":1,"warnings":[".."]}`.
//! Deliberately absent: how it is done; whichever node is asked, the leader does it (`raft/src/membership`).

use super::BODY;
use super::init::{is_base_url, is_host_and_port};
use crate::admin::policy::understood;
use crate::admission::{Admin, read_body};
use crate::app::{App, Shared};
use crate::audit::{self, Actor};
use crate::error::ApiError;
use crate::json::Json;
use crate::offload::to_its_end;
use crate::wire::{MemberId, MemberIds, MoveMember, NewMember, PromoteMembers, ReplaceMember, TransferLeader};
use axum::extract::{Request, State};
use consigner_base::error::one_line;
use consigner_raft::{AddMember, Change, MembershipChange};
use std::sync::Arc;
use std::time::Duration;

/// The longest that a node may take to catch up: the whole call must end within the deadline of operators' calls, 300 s.
const CATCH_UP_S_MAX: u64 = 200;

pub(crate) async fn add(
    shared: State<Arc<Shared>>,
    admin: Admin,
    body: Request,
) -> Result<Json<MembershipChange>, ApiError> {
    changed(shared, admin, body, read_add).await
}

pub(crate) async fn promote(
    shared: State<Arc<Shared>>,
    admin: Admin,
    body: Request,
) -> Result<Json<MembershipChange>, ApiError> {
    changed(shared, admin, body, read_promote).await
}

pub(crate) async fn remove(
    shared: State<Arc<Shared>>,
    admin: Admin,
    body: Request,
) -> Result<Json<MembershipChange>, ApiError> {
    changed(shared, admin, body, read_remove).await
}

pub(crate) async fn replace(
    shared: State<Arc<Shared>>,
    admin: Admin,
    body: Request,
) -> Result<Json<MembershipChange>, ApiError> {
    changed(shared, admin, body, read_replace).await
}

pub(crate) async fn moved(
    shared: State<Arc<Shared>>,
    admin: Admin,
    body: Request,
) -> Result<Json<MembershipChange>, ApiError> {
    changed(shared, admin, body, read_move).await
}

pub(crate) async fn transfer(
    shared: State<Arc<Shared>>,
    admin: Admin,
    body: Request,
) -> Result<Json<MembershipChange>, ApiError> {
    changed(shared, admin, body, read_transfer).await
}

/// A change, and what the audit calls it.
#[derive(Debug)]
pub(super) struct Wanted {
    pub change: Change,
    pub operation: audit::Operation,
    pub sentence: String,
}

async fn changed(
    State(shared): State<Arc<Shared>>,
    admin: Admin,
    request: Request,
    read: fn(&[u8]) -> Result<Wanted, ApiError>,
) -> Result<Json<MembershipChange>, ApiError> {
    let wanted = read(&read_body(request, BODY, None).await?)?;
    // Members that have all moved agree on nothing before they are told of each other.
    if matches!(wanted.change, Change::Move { .. }) && shared.app.cluster.entry_waits_for().is_some() {
        admin.is_still(&shared)?;
    } else {
        admin.still(&shared).await?;
    }
    to_its_end(async move { make(&shared.app, &admin.actor, wanted).await }).await.map(Json)
}

async fn make(app: &App, actor: &Actor, wanted: Wanted) -> Result<MembershipChange, ApiError> {
    let Wanted { change, operation, sentence } = wanted;
    let event = |outcome, reason| audit::Event::new(actor, operation, outcome, reason);
    app.audit.begin(&event(audit::Outcome::Begun, &sentence)).await?;
    match app.cluster.change(change).await {
        Ok(made) => {
            let reason = format!("{sentence}: voters are {:?} now", made.voters);
            app.audit.conclude(&event(audit::Outcome::Done, &reason)).await?;
            Ok(made)
        }
        Err(why) => {
            let reason = format!("{sentence}: {}", one_line(&why));
            app.audit.conclude(&event(audit::Outcome::Failed, &reason)).await?;
            Err(why.into())
        }
    }
}

pub(super) fn read_add(body: &[u8]) -> Result<Wanted, ApiError> {
    let asked: NewMember = understood(
        body,
        "{\"id\": number, \"peer_addr\": \"host:port\", \"api_url\": \"..\", \"promote\": bool, \"catch_up_s\": number}",
    )?;
    if asked.peer_addr.is_none() {
        return Err(ApiError::BadRequest("missing field `peer_addr`: must be host:port".to_owned()));
    }
    let new = new_member(asked, "")?;
    let sentence = format!("node {} at {}", new.node, new.peer_addr);
    Ok(Wanted { operation: audit::Operation::MemberAdd, sentence, change: Change::Add(new) })
}

pub(super) fn read_promote(body: &[u8]) -> Result<Wanted, ApiError> {
    let shape = "{\"id\": number or [number, ..], \"catch_up_s\": number or absent}";
    let PromoteMembers { id, catch_up_s } = understood(body, shape)?;
    let catch_up = catch_up(catch_up_s, "")?;
    let (change, sentence) = match id {
        MemberIds::One(node) => (Change::Promote { node, catch_up }, format!("node {node}")),
        MemberIds::Many(nodes) if nodes.is_empty() => return Err(ApiError::BadRequest("id: names no node".to_owned())),
        MemberIds::Many(nodes) => {
            let sentence = format!("nodes {nodes:?}");
            (Change::PromoteTogether { nodes, catch_up }, sentence)
        }
    };
    Ok(Wanted { change, operation: audit::Operation::MemberPromote, sentence })
}

pub(super) fn read_remove(body: &[u8]) -> Result<Wanted, ApiError> {
    let MemberId { id } = understood(body, "{\"id\": number}")?;
    let change = Change::Remove { node: id };
    Ok(Wanted { change, operation: audit::Operation::MemberRemove, sentence: format!("node {id}") })
}

pub(super) fn read_replace(body: &[u8]) -> Result<Wanted, ApiError> {
    let ReplaceMember { id, with } =
        understood(body, "{\"id\": number, \"with\": {\"id\": number, \"peer_addr\": \"..\"}}")?;
    let new = new_member(with, "with.")?;
    let address = if new.peer_addr.is_empty() { "the same address" } else { &new.peer_addr };
    let sentence = format!("node {id} by node {} at {address}", new.node);
    Ok(Wanted { change: Change::Replace { old: id, new }, operation: audit::Operation::MemberReplace, sentence })
}

pub(super) fn read_move(body: &[u8]) -> Result<Wanted, ApiError> {
    let MoveMember { id, peer_addr } = understood(body, "{\"id\": number, \"peer_addr\": \"host:port\"}")?;
    if !is_host_and_port(&peer_addr) {
        return Err(ApiError::BadRequest("peer_addr: must be host:port".to_owned()));
    }
    let sentence = format!("node {id} at {peer_addr}");
    Ok(Wanted { change: Change::Move { node: id, peer_addr }, operation: audit::Operation::MemberMove, sentence })
}

pub(super) fn read_transfer(body: &[u8]) -> Result<Wanted, ApiError> {
    let TransferLeader { to } = understood(body, "{\"to\": number or absent}")?;
    let sentence = to.map_or_else(|| "the most advanced voter".to_owned(), |to| format!("node {to}"));
    Ok(Wanted { change: Change::Transfer { to }, operation: audit::Operation::LeaderTransfer, sentence })
}

fn new_member(asked: NewMember, prefix: &str) -> Result<AddMember, ApiError> {
    let NewMember { id, peer_addr, api_url, promote, catch_up_s } = asked;
    let refuse = |field: &str, why: &str| Err(ApiError::BadRequest(format!("{prefix}{field}: {why}")));
    let api_url = api_url.trim_end_matches('/').to_owned();
    if id == 0 {
        return refuse("id", "must be greater than 0");
    }
    if !peer_addr.as_deref().is_none_or(is_host_and_port) {
        return refuse("peer_addr", "must be host:port");
    }
    if !api_url.is_empty() && !is_base_url(&api_url) {
        return refuse("api_url", "must be https://host:port without a path, or empty");
    }
    let peer_addr = peer_addr.unwrap_or_default();
    Ok(AddMember { node: id, peer_addr, api_url, catch_up: catch_up(catch_up_s, prefix)?, promote })
}

fn catch_up(seconds: u64, prefix: &str) -> Result<Duration, ApiError> {
    if (1..=CATCH_UP_S_MAX).contains(&seconds) {
        return Ok(Duration::from_secs(seconds));
    }
    Err(ApiError::BadRequest(format!("{prefix}catch_up_s: must be from 1 to {CATCH_UP_S_MAX}")))
}
