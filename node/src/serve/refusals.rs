//! Records refused connections in the audit, and expired clients for the status.

use crate::config::ListenerName;
use consigner_api::App;
use consigner_api::audit::{Actor, AuditRateLimit, Event, Operation, Outcome, Proof};
use consigner_net::{OnRefusal, RefusalKind, RefusedConnection};
use std::sync::Arc;

/// Audits every connection that this listener refuses, within the rate limits for unauthenticated
/// callers.
pub(super) fn record(app: Arc<App>, listener: ListenerName) -> OnRefusal {
    Arc::new(move |refusal: &RefusedConnection<'_>| {
        let RefusedConnection {
            addr,
            reason,
            certificate,
            expired,
            kind,
        } = *refusal;

        // The status has the members' certificates from the members themselves.
        if let Some(expired) = expired.filter(|_| listener != ListenerName::Peer) {
            app.recent_callers.record_expired(addr.ip(), expired);
        }

        let identity = certificate.unwrap_or("anonymous").to_owned();
        // Only a client that was accepted and later expelled has proved its certificate. All other
        // refused callers are unauthenticated.
        let proof = match kind {
            RefusalKind::Expelled if certificate.is_some() => Proof::Certificate,
            RefusalKind::Expelled
            | RefusalKind::Address
            | RefusalKind::Unproved
            | RefusalKind::Full => Proof::Nothing,
        };
        let actor = Actor {
            identity,
            proof,
            address: Some(addr),
            door: Some(listener.as_str()),
        };
        let event = Event::new(&actor, Operation::Connection, Outcome::Refused, reason);

        let audit = &app.audit;
        match kind {
            RefusalKind::Address | RefusalKind::Full => {
                audit.record_rate_limited(AuditRateLimit::Connections, &event)
            }
            RefusalKind::Unproved => audit.record_rate_limited(AuditRateLimit::Credentials, &event),
            // Only an accepted client can be expelled, so strangers cannot flood this.
            RefusalKind::Expelled => audit.record(&event),
        }
    })
}
