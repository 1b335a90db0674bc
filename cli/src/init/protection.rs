//! `--beacon-url` and `--no-doppelganger-protection`, of which a public network needs one.

use clap::Args;
use consigner_directory::protection::ProtectionChoice;

#[derive(Debug, Args)]
pub(super) struct ProtectionArgs {
    /// All your beacon nodes, comma-separated, or `none`. Before a key that has been silent may sign,
    /// the nodes ask these beacon nodes whether another signer is using it. Every administrator can
    /// read these URLs
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    beacon_url: Vec<String>,
    /// Turn doppelganger protection off: keys that have been silent then sign without a check for
    /// another signer. To turn it on again, give --beacon-url without this flag. A public network
    /// needs either this flag or --beacon-url
    #[arg(long)]
    no_doppelganger_protection: bool,
}

impl ProtectionArgs {
    pub(super) fn choice(&self) -> ProtectionChoice {
        ProtectionChoice {
            beacon_urls: self.beacon_url.clone(),
            opts_out: self.no_doppelganger_protection,
        }
    }
}
