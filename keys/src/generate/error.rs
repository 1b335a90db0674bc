//! The error for a machine that computes wrong results.

use consigner_base::error::Error;

pub(super) fn unreliable_machine_error() -> Error {
    Error::new(
        "a computed result failed verification; this machine is not reliable, use another one",
    )
}
