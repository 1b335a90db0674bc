//! When to stand for election, and how leadership moves on purpose.
//!
//! Timing here affects liveness, never safety: votes, terms and logs are openraft's.

pub mod driver;
pub mod messages;
pub mod placement;
pub mod resignation;
pub mod run;
pub mod state;
#[cfg(test)]
mod tests;
pub mod transfer;
