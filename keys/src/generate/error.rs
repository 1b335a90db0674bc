//! Why keys or deposits could not be made. Never holds a word of a mnemonic.

/// Why keys or deposits could not be made.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct GenerateError(pub(super) String);

impl GenerateError {
    /// The machine computes wrong results.
    pub(super) fn unreliable() -> Self {
        Self("what was computed does not verify; this machine is not reliable, use another one".to_owned())
    }
}
