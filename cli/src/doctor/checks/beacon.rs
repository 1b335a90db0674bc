//! Tries the standing beacon nodes, so that a wrong URL shows before a restore needs it.

use crate::beacon::{HOW_TO_NAME, try_each};
use crate::doctor::report::CheckResult;
use consigner_client::ClusterClient;

const FIX: &str = "mend the beacon node, or correct the list with `consigner init update --beacon-url` \
     or in CONSIGNER_BEACON_URL; while none answers, an import or a restore needs --skip-beacon-check";

pub async fn check(client: &ClusterClient, urls: &[String]) -> CheckResult {
    if urls.is_empty() {
        return CheckResult::skip(format!(
            "without a beacon node, no command notices a key that signs elsewhere: {HOW_TO_NAME}"
        ));
    }

    let trials = match try_each(client, urls).await {
        Ok(trials) => trials,
        Err(error) => return CheckResult::skip(error.to_string()),
    };
    let failures = trials.into_iter().filter_map(Result::err);
    CheckResult::worst_of(
        failures.map(|error| CheckResult::warn(error.to_string(), FIX)),
        format!("{} beacon node(s) report which keys are live", urls.len()),
    )
}
