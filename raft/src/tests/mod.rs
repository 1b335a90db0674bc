//! Tests that span the crate.

pub mod simulation;
