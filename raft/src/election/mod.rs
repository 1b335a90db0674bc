//! When to stand for election, and how leadership moves on purpose.
//!
//! Votes, terms and logs are openraft's. Only the `driver`'s answer to a poll matters to safety.

pub mod driver;
pub mod isolation;
pub mod messages;
pub mod placement;
pub mod resignation;
pub mod run;
pub mod stall;
pub mod state;
#[cfg(test)]
mod tests;
pub mod transfer;
