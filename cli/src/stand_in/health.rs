//! Says when the stand-in waits for its operator, who has no alerts but the log and the health check.

use super::sidecar::reachable;
use crate::exit::CommandResult;
use bytes::Bytes;
use consigner_client::job::failed;
use consigner_net::HttpsClient;
use consigner_node::config::Config;
use http::Method;
use std::time::Duration;

/// The image's health check has five seconds for this and for `/ready`.
const DEADLINE: Duration = Duration::from_secs(1);

const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// Fails if a floor or a hold will not end by itself. The node counts as ready meanwhile.
pub(crate) async fn check_floors(listener: &str) -> CommandResult<()> {
    let metrics = get(listener, "metrics").await.unwrap_or_default();
    let is_set = |gauge: &str| {
        let mut values = metrics.lines().filter_map(|line| line.split_once(' '));
        values.any(|(name, value)| name == gauge && value != "0")
    };

    if is_set("consigner_floor_needs_operator") {
        return Err(failed(
            "not ready: a floor holds back validators until you correct it with `consigner cluster \
             resume`. `consigner cluster status` says why, and with which flags",
        ));
    }
    if is_set("consigner_keys_blocked") || is_set("consigner_keys_held_overdue") {
        return Err(failed(
            "not ready: doppelganger protection holds back validators until you act, because another \
             signer was seen or no beacon node can watch. `consigner cluster status` says what to do",
        ));
    }
    Ok(())
}

/// The node itself logs a pause only at its start, and only at the level `info`.
pub(super) async fn keep_reporting(config: &Config) -> ! {
    let Some(metrics) = &config.metrics else {
        std::future::pending().await
    };

    let listener = format!("http://{}", reachable(metrics.listen));
    loop {
        let ready = get(&listener, "ready").await.unwrap_or_default();
        let ready: serde_json::Value = serde_json::from_str(&ready).unwrap_or_default();
        if let Some(reason) = ready["error"].as_str() {
            tracing::warn!("not ready: {reason}");
        } else if let Err(reason) = check_floors(&listener).await {
            tracing::warn!("{reason}");
        }

        // Repeated, so that the end of the log shows it.
        tokio::time::sleep(REPORT_INTERVAL).await;
    }
}

async fn get(listener: &str, path: &str) -> CommandResult<String> {
    let url = format!("{listener}/{path}");
    let response = HttpsClient::plain(0)?
        .request(Method::GET, &url, &[], Bytes::new(), DEADLINE)
        .await?;
    Ok(String::from_utf8_lossy(&response.body).into_owned())
}
