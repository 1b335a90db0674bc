//! Keeps a holder's list of exits equal to the one in its host's configuration file.

use crate::config::{self, exits};
use consigner_api::audit::{Actor, Auditor, Event, Operation, Outcome};
use consigner_net::file_watch::FileWatch;
use consigner_rules::threshold::limits::Exits;
use consigner_signer::Signer;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Runs for ever.
pub(super) async fn follow(file: PathBuf, at_start: Exits, signer: Arc<Signer>, audit: Auditor) {
    let mut watch = FileWatch::new(vec![file.clone()]);
    let mut last = Ok(at_start);
    loop {
        // An edit sends no signal, and counts only once the file has stayed the same for one poll.
        tokio::time::sleep(POLL_INTERVAL).await;
        if !watch.poll_should_reload() {
            continue;
        }

        watch.record_read_attempt();
        let list = read(file.clone()).await;
        if list.is_err() {
            watch.record_failure();
        }
        if list == last {
            continue;
        }

        // The edit that broke the file may have been meant to take a validator off the list.
        signer.set_exits(list.clone().unwrap_or(Exits::Only(BTreeSet::new())));
        report(&list, &audit);
        last = list;
    }
}

/// A list can have megabytes, so it is parsed where no duty waits for it.
async fn read(file: PathBuf) -> Result<Exits, String> {
    let reading = tokio::task::spawn_blocking(move || exits::read(&config::gather(&file, [], &[])));
    let list = reading.await.map_err(|error| error.to_string())?;
    list.map_err(|error| error.to_string())
}

fn report(list: &Result<Exits, String>, audit: &Auditor) {
    let change = match list {
        Ok(Exits::All) => "now allows all validators".to_owned(),
        Ok(Exits::Only(keys)) => format!("now allows {} validator(s)", keys.len()),
        Err(error) => format!("allows no exit until the file is corrected: {error}"),
    };
    let reason = format!("{} {change}", exits::SETTING);

    let outcome = if list.is_ok() {
        tracing::info!("{reason}");
        Outcome::Done
    } else {
        tracing::error!("{reason}");
        Outcome::Failed
    };
    audit.record(&Event::new(
        &Actor::node(),
        Operation::ConfigReload,
        outcome,
        &reason,
    ));
}
