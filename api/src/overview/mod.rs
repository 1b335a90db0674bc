//! Gathers the facts for the status page. Nothing here needs a quorum, and a member that does not
//! answer delays the page by one second.

mod merge;
mod payloads;
pub(crate) mod record;
mod sections;
#[cfg(test)]
mod tests;
mod verdict;
mod visibility;

use crate::admission::Admin;
use crate::error::ApiError;
use crate::idle;
use crate::offload::run_blocking;
use consigner_base::time::now_ms;
use consigner_signer::HOLDER_DEADLINE;
use consigner_status::NodeStatus;
use consigner_wire::cluster_health::ClusterHealth;
use consigner_wire::{ClusterStatus, Overview, Refusal};
use serde::Serialize;
use tokio::sync::Semaphore;
use visibility::Visibility;
pub(crate) use visibility::hide_names;

/// Allows one overview at a time. Each scans every validator, so many at once would take CPU time
/// from signing.
static GATHERING: Semaphore = Semaphore::const_new(1);

/// The one document behind the page and `cluster status --watch`.
#[derive(Serialize)]
pub(crate) struct Document {
    #[serde(flatten)]
    pub(crate) status: ClusterStatus,
    #[serde(flatten)]
    pub(crate) overview: Overview,
}

/// Asks every member, and leaves out what the caller may not see.
pub(crate) async fn gather(admin: Admin) -> Result<Document, ApiError> {
    let cluster = &admin.app.cluster;
    let mut status = ClusterStatus::new(
        cluster.node_id(),
        cluster.cluster_activity(HOLDER_DEADLINE).await,
    );

    let permit = GATHERING
        .acquire()
        .await
        .map_err(|_closed| ApiError::Internal)?;

    run_blocking(move || {
        let _permit = permit;
        let now_ms = now_ms();
        for report in reports_mut(&mut status) {
            if let Some(activity) = &mut report.activity {
                merge::align_to_local_clock(activity, now_ms);
            }
        }

        hide_names(&admin, &mut status);
        let overview = build_overview(&admin, &status, now_ms);

        // The raw activity names every key and client, so it must not reach the caller.
        for report in reports_mut(&mut status) {
            report.activity = None;
        }

        Document { status, overview }
    })
    .await
}

fn reports_mut(status: &mut ClusterStatus) -> impl Iterator<Item = &mut NodeStatus> {
    status
        .nodes
        .iter_mut()
        .filter_map(|node| node.status.as_mut())
}

fn build_overview(admin: &Admin, status: &ClusterStatus, now_ms: u64) -> Overview {
    let app = &admin.app;
    let visibility = Visibility::of(admin);
    let mut hides_idle = false;
    let mut validators = idle::summary(app, |idle| {
        let count = idle.len();
        let visible = visibility.visible_keys(idle);
        hides_idle = visible.len() < count;
        visible
    });
    visibility.retain_tags(&mut validators.tags);

    let unredacted = merge::refusals(status);
    let refusals: Vec<Refusal> = unredacted
        .iter()
        .map(|refusal| visibility.redacted(refusal))
        .collect();

    let health = ClusterHealth::of(status);
    let mut overview = Overview {
        time_ms: now_ms,
        network: app.identity.network.clone(),
        members: sections::members(&health, &app.cluster.known_members()),
        minutes: merge::minutes(status, now_ms),
        keys: sections::keys(status, health.holders.as_ref(), validators.total),
        validators,
        archive: sections::archive(app, status, now_ms),
        sidecars: sections::sidecars(&health.clients),
        backup: sections::backup(status, now_ms),
        certificates: sections::certificates(
            status,
            client_certificates(admin, &visibility),
            now_ms,
        ),
        elections: merge::elections(status),
        withheld: (hides_idle || refusals != unredacted)
            .then(|| visibility.withheld_reason().to_owned()),
        refusals,
        ..Overview::default()
    };

    overview.missing = merge::describe_missing_counts(status, &overview);
    (overview.verdict, overview.findings) = verdict::judge(&health, &overview);
    overview
}

/// The owner, purpose and expiry of the caller's own certificate, and of the client certificates
/// that this node has seen recently.
fn client_certificates(
    admin: &Admin,
    visibility: &Visibility<'_>,
) -> impl Iterator<Item = (String, String, i64)> {
    let recent = if visibility.sees_clients() {
        admin.app.recent_callers.certificate_ends()
    } else {
        Vec::new()
    };

    let own_name = admin.caller.name();
    let own_certificate = admin.caller.peer.certificate.as_ref();
    let own_end = own_certificate.and_then(|certificate| certificate.expiry());
    let own = own_end.map(|end| (own_name.clone(), "your certificate".to_owned(), end));

    recent
        .into_iter()
        .filter(move |(name, end)| (name, Some(*end)) != (&own_name, own_end))
        .map(|(name, end)| (name, "client certificate".to_owned(), end))
        .chain(own)
}
