//! Real nodes that are killed, frozen and partitioned, judged by what their clients receive.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    reason = "tests"
)]

mod common;

mod archive;
mod cluster_end;
mod conflicts;
mod cut_links;
mod deletion;
mod devnet;
mod duties;
mod elections;
mod keyholder;
mod leader_kills;
mod life;
mod load_balancer;
mod membership;
mod mode;
mod operator;
mod outside_clients;
mod overload;
mod partition;
mod pause_leader;
mod perimeter;
mod perimeter_revocation;
mod restart_all;
mod rewind;
mod rollback_clone;
mod rolling_upgrade;
mod rotation;
mod sealers;
mod secrets;
