//! `kill -9` of all nodes at once: only what is on disk survives.

use super::{FaultContext, FaultError};
use rustix::process::Signal;

pub(super) async fn run(field: &mut FaultContext<'_>) -> Result<(), FaultError> {
    let victims = field.fleet.founders();
    let fault = field.begin("restart-all", &victims);
    let since = field.now();
    for victim in &victims {
        field.fleet.signal(*victim, Signal::KILL)?;
    }

    field.fleet.restart(&victims).await?;
    let now = field.now();
    if let Some(fault) = field.faults.get_mut(fault) {
        fault.quorum_at = now;
    }

    field.storm.challenge();
    field.until_signing(since).await?;
    field.storm.challenge();

    field.until_ready().await?;
    field.healed(fault);
    Ok(())
}
