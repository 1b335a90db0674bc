//! An authenticated caller, and the credentials that it has proved.

use crate::audit::{Actor, Proof};
use crate::listener::ListenerKind;
use consigner_net::{Peer, PeerCertificate};
use consigner_rules::State;
use consigner_rules::policy::{self, CertificateNames, Claims, TokenRecord};
use consigner_wire::THRESHOLD_MARK;
use http::request::Parts;
use std::sync::Arc;

#[derive(Debug, Clone)]
pub(crate) struct Caller {
    /// The caller's address and certificate.
    pub(crate) peer: Peer,
    /// The host names in the request's URI and `Host` headers.
    pub(crate) hosts: Arc<[String]>,
    listener: ListenerKind,
    pub(super) token: Option<Arc<TokenRecord>>,
    pub(super) claims: Option<Arc<Claims>>,
    /// Whether the caller presented the token from this node's token file.
    pub(super) has_node_token: bool,
}

impl Caller {
    /// Identifies the caller by its connection and `Host` header alone, ignoring `Authorization`.
    pub(super) fn without_credentials(listener: ListenerKind, peer: Peer, parts: &Parts) -> Self {
        Self {
            peer,
            hosts: requested_hosts(parts).into(),
            listener,
            token: None,
            claims: None,
            has_node_token: false,
        }
    }

    pub(super) fn certificate(&self) -> Option<&PeerCertificate> {
        self.peer.certificate.as_deref()
    }

    pub(crate) fn has_threshold_mark(&self) -> bool {
        self.certificate()
            .is_some_and(|certificate| certificate.uris.iter().any(|uri| uri == THRESHOLD_MARK))
    }

    /// Whether the caller presented any valid credential.
    pub(super) const fn is_authenticated(&self) -> bool {
        self.is_named() || self.has_node_token
    }

    /// Whether a credential identifies the caller by name. The token from this node's token file
    /// does not.
    pub(super) const fn is_named(&self) -> bool {
        self.peer.certificate.is_some() || self.token.is_some() || self.claims.is_some()
    }

    /// The caller's name, taken from its certificate, else its cluster token, else its access
    /// token.
    pub(crate) fn name(&self) -> String {
        self.actor().identity
    }

    /// The caller's identity in the audit log.
    pub(crate) fn actor(&self) -> Actor {
        let actor = Actor::peer(&self.peer).at(self.listener.name());
        if self.peer.certificate.is_some() {
            return actor;
        }

        match (&self.token, &self.claims) {
            (Some(token), _) => Actor {
                identity: token.name.clone(),
                proof: Proof::Token,
                ..actor
            },
            (None, Some(claims)) => Actor {
                identity: claims.subject.clone(),
                proof: Proof::Jwt,
                ..actor
            },
            (None, None) if self.has_node_token => actor,
            (None, None) => Actor::stranger(Some(self.peer.addr)).at(self.listener.name()),
        }
    }

    /// The credentials that were verified on admission.
    pub(crate) fn credentials(&self) -> policy::Caller<'_> {
        let certificate = self.certificate().map(|certificate| CertificateNames {
            common_name: certificate.common_name.as_deref(),
            dns_names: &certificate.dns_names,
            uris: &certificate.uris,
            fingerprint: Some(certificate.fingerprint_sha256),
        });

        policy::Caller {
            certificate,
            token: self.token.as_deref(),
            claims: self.claims.as_deref(),
        }
    }

    /// Fails if the caller's token was revoked after admission. A token that merely expired after
    /// admission is still accepted.
    pub(super) fn check_not_revoked(&self, state: &State) -> Result<(), String> {
        if let Some(token) = &self.token
            && state.token(&token.id) != Some(token)
        {
            return Err(format!(
                "the token {} ({}) was revoked",
                token.name,
                hex::encode(token.id)
            ));
        }

        Ok(())
    }
}

/// The audit identity of a caller that is not authenticated.
pub(super) fn unauthenticated_actor(parts: &Parts, listener: ListenerKind) -> Actor {
    parts
        .extensions
        .get::<Peer>()
        .map_or_else(|| Actor::stranger(None), Actor::peer)
        .at(listener.name())
}

/// The hosts that a request names, kept for later checks.
fn requested_hosts(parts: &Parts) -> Vec<String> {
    let authority = parts
        .uri
        .authority()
        .map(|authority| authority.as_str().to_owned());
    let headers = parts.headers.get_all(http::header::HOST).iter();

    authority
        .into_iter()
        .chain(headers.map(|host| String::from_utf8_lossy(host.as_bytes()).into_owned()))
        .collect()
}
