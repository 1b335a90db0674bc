//! Files named as the deposit command line tool names them, readable by their owner only.

use super::validator::ValidatorKeys;
use consigner_base::error::{Context as _, Error};
use std::path::Path;

/// The name of a keystore file, such as `keystore-m_12381_3600_0_0_0-1700000000.json`; the time is
/// in seconds since the Unix epoch.
#[must_use]
pub fn keystore_file_name(keys: &ValidatorKeys, unix_time_s: u64) -> String {
    format!(
        "keystore-{}-{unix_time_s}.json",
        keys.path().replace('/', "_")
    )
}

/// The name of the launchpad's file, such as `deposit_data-1700000000.json`.
#[must_use]
pub fn deposit_data_file_name(unix_time_s: u64) -> String {
    format!("deposit_data-{unix_time_s}.json")
}

/// Writes a new file of mode 600, durable before the call returns.
pub fn write_private(path: &Path, content: &[u8]) -> Result<(), Error> {
    crate::file::create_private(path, content)
        .with_context(|| format!("cannot write {}", path.display()))
}
