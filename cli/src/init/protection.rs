//! `--beacon-url` and `--no-doppelganger-protection`, of which a public network needs one.

use clap::Args;
use consigner_directory::protection::ProtectionChoice;

#[derive(Debug, Args)]
pub(super) struct ProtectionArgs {
    /// All your beacon nodes, comma-separated, or `none`. The nodes ask them whether a silent key signs
    /// elsewhere before they start it. Every administrator can read these URLs
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    beacon_url: Vec<String>,
    /// Start silent keys without looking for another signer; --beacon-url alone takes that back. A
    /// public network needs one of the two flags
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
