//! Tests that span the crate.

pub mod simulation;
mod year;
