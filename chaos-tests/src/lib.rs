//! Chaos tests: injects faults into a real cluster and checks it from outside.
//!
//! ```text
//! scenario -> fleet    (nodes from consigner init)             faults  kill -9, SIGSTOP, all at once
//!          -> storm    (conflicting requests to all nodes) --> oracle  every request, every byte of every answer
//!                                                          <-- oracle  signatures, exports, states  -> invariants
//! ```
//!
//! The checks do not trust the cluster's own account of what it did, and this crate does not depend
//! on `api`, `raft`, `storage` or `node`.

pub mod archive;
pub mod binary;
pub mod cli;
pub mod devnet;
pub mod duties;
pub mod failover;
pub mod faults;
pub mod fleet;
pub mod host_load;
pub mod invariants;
pub mod keymanager;
pub mod namespaces;
pub mod oracle;
pub mod partition;
pub mod perimeter;
pub mod report;
pub mod rng;
pub mod scenario;
pub mod secrecy;
pub mod services;
pub mod storm;
pub mod turn;
mod usage;
