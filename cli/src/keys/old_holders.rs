//! The way out for threshold keys that have lost too many of their holders.

use clap::Args;
use consigner_client::CheckedClient;

#[derive(Debug, Args)]
pub(super) struct OldHoldersArgs {
    /// For threshold keys: confirms that every holder that is no longer listed is stopped for good.
    /// One that runs again could help to sign twice
    #[arg(long)]
    pub(super) old_holders_stopped: bool,
}

impl OldHoldersArgs {
    pub(super) fn apply_to(&self, client: CheckedClient) -> CheckedClient {
        client.with_old_holders_stopped(self.old_holders_stopped)
    }
}
