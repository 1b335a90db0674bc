//! The router of each listener.

use crate::admission::authorize::Requirement;
use crate::admission::middleware::{self, PreRoutingChecks};
use crate::app::{App, ListenerState, NodeReadiness};
use crate::endpoints::{self, Endpoint};
use crate::error::ApiError;
use crate::keymanager::auth::{
    KeyManagerAuth, KeyManagerListener, KeyManagerPolicy, KeyManagerProof,
};
use crate::listener::ListenerKind;
use crate::page;
use axum::Router;
use axum::middleware::{from_fn_with_state, map_response};
use axum::response::Response;
use axum::routing::{MethodRouter, any};
use consigner_net::HostAllowlist;
use consigner_net::tls::ClientAuth;
use consigner_wire::path::TO_STATUS_PAGE;
use http::header::WWW_AUTHENTICATE;
use http::{HeaderValue, StatusCode};
use std::sync::Arc;

/// The whole HTTP surface, to be served by a listener of `net`, which puts the
/// [`consigner_net::Peer`] into the extensions of every request. Without it, every endpoint that
/// needs to know the caller answers 403.
pub fn router(app: Arc<App>) -> MethodRouter {
    router_with_readiness(app, Arc::new(|| Ok(())))
}

/// [`router`] for a process that is not always ready when its cluster is: while `node_ready` says
/// why not, `/ready`, `/healthcheck` and `/leader` answer 503 with its reason.
pub fn router_with_readiness(app: Arc<App>, node_ready: NodeReadiness) -> MethodRouter {
    let hosts = app.hosts.clone();
    let keymanager = app
        .keymanager
        .clone()
        .map(|KeyManagerPolicy { token, rate }| {
            KeyManagerAuth::new(KeyManagerProof::AdminCertificate { token }, rate)
        });
    let shared = ListenerState {
        node_ready,
        keymanager,
        ..ListenerState::new(app, ListenerKind::Api)
    };

    build_router(shared, hosts, endpoints::all())
}

/// The key manager API alone, for a dedicated listener with its own limits. Independent of
/// [`App::keymanager`], which configures the API port.
pub fn keymanager_router(app: Arc<App>, options: KeyManagerListener) -> MethodRouter {
    let KeyManagerListener { hosts, proof, rate } = options;
    let listener = ListenerKind::KeyManager {
        certificate: proof.requires_certificate(),
    };
    let shared = ListenerState {
        keymanager: Some(KeyManagerAuth::new(proof, rate)),
        ..ListenerState::new(app, listener)
    };

    build_router(shared, hosts, endpoints::key_manager())
}

/// Serves only `/admin/v1` and `/reload`, on a dedicated listener; [`App::admin_on_api`] should
/// then be false. If the client certificate is optional, a cluster token or an access token
/// suffices.
pub fn admin_router(app: Arc<App>, hosts: HostAllowlist, client_auth: ClientAuth) -> MethodRouter {
    let listener = ListenerKind::Admin {
        certificate: client_auth == ClientAuth::Required,
    };
    build_router(
        ListenerState::new(app, listener),
        hosts,
        endpoints::administration(),
    )
}

/// The endpoints of validator clients for callers with a cluster token (`Bearer`, or `Basic` with
/// the token as password), for a listener whose client certificate is optional. Health endpoints
/// require credentials too, since the handshake checks none.
pub fn token_router(
    app: Arc<App>,
    hosts: HostAllowlist,
    node_ready: NodeReadiness,
) -> MethodRouter {
    let shared = ListenerState {
        node_ready,
        ..ListenerState::new(app, ListenerKind::Token)
    };
    build_router(shared, hosts, endpoints::validator_clients())
        .layer(map_response(add_basic_challenge))
}

/// Adds a Basic challenge, because some clients send the password in their URL only when
/// challenged.
async fn add_basic_challenge(mut response: Response) -> Response {
    if response.status() == StatusCode::UNAUTHORIZED {
        response.headers_mut().append(
            WWW_AUTHENTICATE,
            HeaderValue::from_static("Basic realm=\"consigner\""),
        );
    }
    response
}

fn build_router(
    shared: ListenerState,
    hosts: HostAllowlist,
    endpoints: Vec<Endpoint>,
) -> MethodRouter {
    let shared = Arc::new(shared);
    let mut routes = Router::new();

    for Endpoint {
        path,
        requirement,
        deadline,
        mut handler,
    } in endpoints
    {
        if requirement == Requirement::Nothing {
            handler = handler.route_layer(from_fn_with_state(
                Arc::clone(&shared),
                middleware::admit_health_check,
            ));
        }
        routes = routes.route(
            path,
            middleware::with_deadline(handler, requirement, deadline),
        );
    }

    let has_page = match shared.listener {
        ListenerKind::Api => shared.app.admin_on_api,
        ListenerKind::Admin { .. } => true,
        ListenerKind::KeyManager { .. } | ListenerKind::Token => false,
    };
    for path in TO_STATUS_PAGE.into_iter().filter(|_| has_page) {
        routes = routes.route(path, any(page::redirect_to_status_page));
    }

    let admission = PreRoutingChecks::new(
        shared.listener,
        hosts,
        shared.app.audit.clone(),
        Some(Arc::clone(&shared)),
    );
    with_admission(admission, routes.with_state(shared))
}

/// Adds the answers to unknown paths and methods, and puts the admission steps in front. They run
/// outside the router, since the path must be normalised before a route is chosen.
fn with_admission(admission: PreRoutingChecks, routes: Router) -> MethodRouter {
    let routes = routes
        .fallback(async || ApiError::NoSuchPath)
        .method_not_allowed_fallback(async || ApiError::MethodNotAllowed);
    any(middleware::admit).with_state((Arc::new(admission), routes))
}

#[cfg(test)]
mod tests;
