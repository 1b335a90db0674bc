//! Random bytes of the operating system.

use consigner_base::error::{Context as _, Result};

pub fn random<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0_u8; N];
    fill(&mut bytes)?;
    Ok(bytes)
}

/// For a secret, which must not be moved.
pub fn fill(bytes: &mut [u8]) -> Result<()> {
    getrandom::fill(bytes).context("cannot get random bytes from the operating system")
}
