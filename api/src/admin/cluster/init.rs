//! `POST /admin/v1/cluster/init`: forms a cluster from configured nodes, with this node's
//! configured identity.

use crate::admission::{Admin, Audited, BodyLimits, read_body};
use crate::audit::Operation;
use crate::error::ApiError;
use crate::json::Json;
use axum::extract::Request;
use consigner_rules::threshold::HOLDERS;
use consigner_status::Member;
use consigner_wire::{ClusterInitialised, InitCluster, InitMember};
use http::Uri;
use std::collections::{BTreeMap, BTreeSet};

/// The allowed numbers of members. An even number of voters tolerates no more failures than the odd
/// number below it, and with more than seven voters every signature waits for at least five disks.
const CLUSTER_SIZES: [usize; 4] = [1, 3, 5, 7];

pub(crate) async fn post(
    admin: Admin,
    request: Request,
) -> Result<Json<ClusterInitialised>, ApiError> {
    let body = read_body(request, BodyLimits::SMALL, None).await?;
    let is_holder = admin.app.signer.holder_admins().is_some();
    let members = parse_members(&body, admin.app.cluster.node_id(), is_holder)
        .map_err(ApiError::BadRequest)?;

    let cluster_id = admin.app.identity.cluster_id.to_string();
    let ids: Vec<u64> = members.keys().copied().collect();
    let intent = format!("cluster {cluster_id} with members {ids:?}");

    let initialised = admin.audited(Operation::ClusterInit, intent, |admin| async move {
        admin
            .app
            .signer
            .initialise(members, admin.app.identity.clone())
            .await?;
        Ok(Audited::done(ClusterInitialised {
            cluster_id,
            members: ids,
        }))
    });

    initialised.await.map(Json)
}

pub(crate) fn parse_members(
    body: &[u8],
    this_node: u64,
    is_holder: bool,
) -> Result<BTreeMap<u64, Member>, String> {
    let init: InitCluster = serde_json::from_slice(body).map_err(|reason| reason.to_string())?;
    let count = init.members.len();
    if is_holder && !HOLDERS.contains(&count) {
        return Err(format!(
            "members: a cluster with threshold keys has 3 to 7 members, not {count}"
        ));
    }
    if !is_holder && !CLUSTER_SIZES.contains(&count) {
        return Err(format!(
            "members: a cluster has 1, 3, 5 or 7 members, not {count}"
        ));
    }

    let mut members = BTreeMap::new();
    let mut names = BTreeSet::new();
    let mut addresses = BTreeSet::new();
    for (
        index,
        InitMember {
            id,
            name,
            peer_addr,
            api_url,
        },
    ) in init.members.into_iter().enumerate()
    {
        let refuse = |field: &str, reason: &str| Err(format!("members[{index}].{field}: {reason}"));
        let api_url = api_url.trim_end_matches('/').to_owned();

        if name.is_empty() || !names.insert(name.clone()) {
            return refuse(
                "name",
                "must be the common name of this member's certificate, and unique",
            );
        }
        if !is_host_and_port(&peer_addr) || !addresses.insert(peer_addr.clone()) {
            return refuse("peer_addr", "must be host:port, and unique");
        }
        if !api_url.is_empty() && !is_base_url(&api_url) {
            return refuse(
                "api_url",
                "must be https://host:port without a path, or empty",
            );
        }

        let member = Member {
            name,
            peer_addr,
            api_url,
            ..Member::default()
        };
        if id == 0 || members.insert(id, member).is_some() {
            return refuse("id", "must be greater than 0, and unique");
        }
    }

    if !members.contains_key(&this_node) {
        return Err(format!(
            "members: the list must include the node that receives this request (node {this_node})"
        ));
    }

    Ok(members)
}

pub(super) fn is_host_and_port(text: &str) -> bool {
    consigner_base::host::split(text).is_some_and(|(host, port)| {
        port != 0 && !host.is_empty() && format!("{host}:1").parse::<http::uri::Authority>().is_ok()
    })
}

pub(super) fn is_base_url(text: &str) -> bool {
    text.parse::<Uri>().is_ok_and(|uri| {
        uri.scheme_str() == Some("https")
            && uri
                .authority()
                .is_some_and(|authority| !authority.as_str().contains('@'))
            && uri.path() == "/"
            && uri.query().is_none()
    })
}

#[cfg(test)]
mod tests;
