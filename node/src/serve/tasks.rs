//! Starts a node's background tasks.

use super::development_keys;
use super::parts::{OnFatal, Parts};
use super::readiness::Readiness;
use crate::config::Config;
use consigner_api::App;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

pub(super) fn start_key_and_oauth_tasks(
    parts: &Parts,
    background: &CancellationToken,
    on_fatal: &OnFatal,
) {
    spawn_essential(
        "opens keys",
        parts.keys.clone().keep_opening(),
        background,
        on_fatal,
    );
    spawn_essential(
        "checks the sealers",
        parts.keys.clone().keep_probing(),
        background,
        on_fatal,
    );
    if let Some(oauth) = parts.oauth.clone() {
        spawn_essential(
            "refreshes the OAuth issuer's keys",
            oauth.run(background.clone()),
            background,
            on_fatal,
        );
    }
}

/// Starts the tasks that supply `consigner history explain` with this node's audit entries and
/// availability records.
pub(super) fn start_availability_records(
    app: &Arc<App>,
    readiness: &Readiness,
    background: &CancellationToken,
    on_fatal: &OnFatal,
) {
    consigner_api::answer_audit_searches(app);

    let keys = app.signer.keys().clone();
    let recording = consigner_api::record_availability(
        app.clone(),
        readiness.for_api(move || keys.not_ready_reason()),
    );
    spawn_essential(
        "records the node's availability",
        recording,
        background,
        on_fatal,
    );
}

/// Runs a task until the node stops. If the task ends earlier, that is fatal, because the node
/// would appear alive without working.
pub(super) fn spawn_essential(
    description: &'static str,
    run: impl Future<Output = ()> + Send + 'static,
    background: &CancellationToken,
    on_fatal: &OnFatal,
) {
    let on_fatal = on_fatal.clone();
    let stopped = background.clone();
    let run = tokio::spawn(background.clone().run_until_cancelled_owned(run));

    tokio::spawn(async move {
        let result = run.await;
        if !stopped.is_cancelled() {
            on_fatal(&format!(
                "the task that {description} ended unexpectedly: {:?}",
                result.map(drop)
            ));
        }
    });
}

pub(super) fn start_development_key_import(
    config: &Config,
    app: Arc<App>,
    readiness: &Readiness,
    background: &CancellationToken,
) {
    let keys = config.keys.import.clone();
    let data_dir = config.node.data_dir.clone();
    readiness.set_importing(true);
    let readiness = readiness.clone();

    let import = async move {
        match development_keys::import(&keys, &app, &data_dir).await {
            Ok(()) => readiness.set_importing(false),
            // The node still signs with the keys that the cluster holds, but keeps reporting that
            // it is not ready.
            Err(error) => tracing::error!(%error, "keys.import failed"),
        }
    };
    tokio::spawn(background.clone().run_until_cancelled_owned(import));
}
