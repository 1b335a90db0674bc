//! The way out for threshold keys that have lost too many of their holders.

use clap::Args;
use consigner_client::CheckedClient;

#[derive(Debug, Args)]
pub(super) struct OldHoldersArgs {
    /// For threshold keys: confirms that every former holder is stopped for good. A former holder
    /// that runs again could help to sign a slashable message
    #[arg(long)]
    pub(super) old_holders_stopped: bool,
}

impl OldHoldersArgs {
    pub(super) fn apply_to(&self, client: CheckedClient) -> CheckedClient {
        client.with_old_holders_stopped(self.old_holders_stopped)
    }
}
