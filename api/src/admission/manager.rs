//! The extractor that admits callers of the key manager API.
//!
//! | listener | without a policy | with a policy |
//! |---|---|---|
//! | API port; own listener, certificates required | an administrator's certificate | who has the verb |
//! | own listener, certificates optional, with a token file | its token | who has the verb |
//! | own listener, certificates optional, without one | an administrator's certificate | who has the verb |
//!
//! If the listener requires certificates and a token file is configured, the caller needs both the
//! certificate and that token.

use super::admin::{Admin, authorize_by_token_file};
use super::authenticate::authenticate;
use super::authorize::{Requirement, authorize, record_refusal};
use super::caller::{Caller, unauthenticated_actor};
use crate::app::ListenerState;
use crate::audit::{self, Actor};
use crate::error::{ApiError, Exhausted};
use crate::keymanager::auth::KeyManagerProof;
use crate::limits::too_many_requests;
use axum::extract::FromRequestParts;
use consigner_net::Peer;
use http::request::Parts;
use std::sync::Arc;
use std::time::Instant;

const DISABLED: &str = "the key manager API is not served here: set keymanager.enabled to true. The API is then \
     served on keymanager.listen or, if that setting is unset, to administrators on this port";

const NO_TOKEN: &str = "a bearer token is required: Authorization: Bearer ..";

/// A caller that may manage keys.
pub(crate) struct Manager(pub(crate) Admin);

impl FromRequestParts<Arc<ListenerState>> for Manager {
    type Rejection = ApiError;

    async fn from_request_parts(
        parts: &mut Parts,
        shared: &Arc<ListenerState>,
    ) -> Result<Self, ApiError> {
        let auth = shared
            .keymanager
            .as_ref()
            .ok_or(ApiError::NotOffered(DISABLED))?;
        let address = parts
            .extensions
            .get::<Peer>()
            .map(|peer| peer.addr.ip().to_string())
            .unwrap_or_default();
        let requirement = Requirement::of(parts)?;

        let admission = admit_manager(parts, shared, &auth.proof, requirement).await;
        let rate_check = match &admission {
            Ok(caller) if caller.is_named() => auth.admitted.take(&caller.name(), Instant::now()),
            Ok(_) => auth.admitted.take(&address, Instant::now()),
            Err(_) => auth.refused.take(&address, Instant::now()),
        };

        let (actor, error) = match (rate_check, admission) {
            (Ok(()), Ok(caller)) => return Ok(Self(Admin::new(shared, caller, requirement))),
            (Ok(()), Err(refusal)) => refusal,
            (Err(seconds), Ok(caller)) => (
                caller.actor(),
                too_many_requests(Exhausted::KeyManager, seconds),
            ),
            (Err(seconds), Err((actor, _))) => {
                (actor, too_many_requests(Exhausted::KeyManager, seconds))
            }
        };

        record_refusal(
            parts,
            shared,
            &actor,
            audit::Operation::KeyManagerAccess,
            &error,
        );
        Err(error)
    }
}

/// Returns the caller if it is permitted. Otherwise returns the error, with the identity to record
/// in the audit log.
async fn admit_manager(
    parts: &Parts,
    shared: &ListenerState,
    proof: &KeyManagerProof,
    requirement: Requirement,
) -> Result<Caller, (Actor, ApiError)> {
    let authenticated = authenticate(parts, shared, requirement.operation(), proof.token()).await;
    let caller =
        authenticated.map_err(|error| (unauthenticated_actor(parts, shared.listener), error))?;
    authorize_manager(shared, proof, &caller, requirement)
        .await
        .map_err(|error| (caller.actor(), error))?;

    Ok(caller)
}

async fn authorize_manager(
    shared: &ListenerState,
    proof: &KeyManagerProof,
    caller: &Caller,
    requirement: Requirement,
) -> Result<(), ApiError> {
    let cluster = &shared.app.cluster;
    let missing_token_error = || Err(ApiError::Unauthorized(NO_TOKEN.to_owned()));

    if let KeyManagerProof::Token(_) = proof {
        if caller.has_node_token {
            // Once a policy exists, the token file grants nothing by itself. The barrier ensures
            // that this node has not missed a new policy.
            shared.app.barrier().await?;
            if let Some(decision) = authorize_by_token_file(shared, caller) {
                return decision;
            }
        } else if cluster.read(|state| state.policy().is_none()) {
            cluster.ready()?;
            return missing_token_error();
        }
    }

    authorize(shared, caller, requirement).await?;
    let also_requires_token = matches!(proof, KeyManagerProof::AdminCertificate { token: Some(_) });
    if also_requires_token && !caller.has_node_token {
        missing_token_error()
    } else {
        Ok(())
    }
}
