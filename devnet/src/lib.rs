//! A development cluster on loopback, with the tour and the benchmark that run against it.

pub mod bench;
pub mod dev;
pub mod faults;
mod output;
pub mod tour;
