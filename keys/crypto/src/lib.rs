//! The inner loops of signing and of key derivation.
//!
//! They are a crate of their own so that development builds can optimize them without optimizing
//! all of `keys`, which is their only user and has their tests.
#![expect(
    unsafe_code,
    reason = "blst offers its field arithmetic only through its C interface"
)]

mod curve;
mod table;

pub use curve::Z;
pub use table::Table;

/// PBKDF2 (RFC 8018) with HMAC-SHA-256. Not inlined, so that the generic code is compiled in this
/// crate.
#[inline(never)]
pub fn pbkdf2_sha256(password: &[u8], salt: &[u8], rounds: u32, derived: &mut [u8]) {
    pbkdf2::pbkdf2_hmac::<sha2::Sha256>(password, salt, rounds, derived);
}
