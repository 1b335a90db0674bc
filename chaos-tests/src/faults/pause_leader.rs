//! SIGSTOP of the leader, SIGCONT after five seconds: the others elect, the old one wakes up
//! believing that it leads.

use super::{FaultContext, FaultError};
use rustix::process::Signal;
use std::time::Duration;

/// Far longer than any election timeout or lease, so that the old leader is long deposed when it
/// wakes.
const PAUSE: Duration = Duration::from_secs(5);

pub(super) async fn run(field: &mut FaultContext<'_>) -> Result<(), FaultError> {
    let leader = field.leader().await?;
    let fault = field.begin("pause-leader", &[leader]);
    field.fleet.signal(leader, Signal::STOP)?;
    let since = field.now();
    field.storm.challenge();

    // Not synchronisation: the length of the pause is the fault.
    tokio::time::sleep(PAUSE).await;
    let thaw = field.begin("thaw-leader", &[leader]);
    field.fleet.signal(leader, Signal::CONT)?;

    // The old leader has rivals waiting in its sockets and in its own log.
    field.storm.challenge();
    field.until_signing(since).await?;
    field.until_signing(field.now()).await?;
    field.until_ready().await?;

    field.healed(fault);
    field.healed(thaw);
    Ok(())
}
