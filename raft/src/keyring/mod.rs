//! Keeps the keyring in step with the applied state.

pub mod updates;
pub mod wait;
