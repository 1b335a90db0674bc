//! A development cluster on loopback, with the tour and the benchmark that run against it.

pub mod bench;
pub mod deployment;
pub mod dev;
pub mod dishonest;
pub mod faults;
mod history;
mod output;
mod processes;
pub mod signing;
pub mod tour;
