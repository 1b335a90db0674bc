//! `consigner init` and `cluster init`: the files, clusters that run on them, and the manual's
//! first cluster.

mod access;
mod apply;
mod backups;
pub(crate) mod beacon;
mod credentials;
mod dishonest;
mod doppelganger;
mod exits;
mod explain;
mod fence;
mod files;
mod first_cluster;
mod floors;
mod front;
#[cfg(feature = "postgres")]
mod growth;
mod hold_cost;
mod key_sources;
mod key_tools;
#[cfg(feature = "postgres")]
mod lies;
mod logins;
mod long_exits;
mod machines;
mod operator;
mod other_versions;
mod plain_http;
mod pools;
mod rehearsal;
mod revocation;
mod runbooks;
mod running;
mod scripts;
mod secrets;
mod sidecar;
mod site;
mod stand_in;
mod stand_in_runbooks;
mod threshold;
mod two_clients;
mod update;
mod watched;
