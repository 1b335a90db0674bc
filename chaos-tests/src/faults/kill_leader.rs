//! `kill -9` of the leader: the others elect, and it is started again.

use super::{FaultContext, FaultError};
use rustix::process::Signal;

pub(super) async fn run(field: &mut FaultContext<'_>) -> Result<(), FaultError> {
    let leader = field.leader().await?;
    let fault = field.begin("kill-leader", &[leader]);
    let since = field.now();
    field.fleet.signal(leader, Signal::KILL)?;

    // Sends rivals of the dead leader's last signatures; they wait for its successor.
    field.storm.challenge();
    field.until_signing(since).await?;
    field.storm.challenge();

    field.fleet.restart(&[leader]).await?;
    field.until_ready().await?;
    field.healed(fault);
    Ok(())
}
