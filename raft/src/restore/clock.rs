//! Checks that this machine's clock is not behind the old cluster's records, which would make the
//! floor too low.

use consigner_base::bail;
use consigner_base::error::Error;
use consigner_base::time::format_ms;
use consigner_safety::clock::CLOCKS_APART_MAX_MS;
use consigner_storage::backup::Restored;

/// Compares the clock with the newest time that any source shows.
pub fn check_clock(restored: &Restored, now_ms: u64) -> Result<(), Error> {
    let Restored {
        newest_ms,
        newest_of,
        ..
    } = restored;
    if newest_ms.saturating_sub(now_ms) <= CLOCKS_APART_MAX_MS {
        return Ok(());
    }

    bail!(
        "the clock of this machine is behind: it shows {}, but {newest_of} dates from {}; set \
         the clock and retry. If this clock is right and the old cluster's was ahead, wait until \
         that time has passed",
        format_ms(now_ms),
        format_ms(*newest_ms)
    )
}
