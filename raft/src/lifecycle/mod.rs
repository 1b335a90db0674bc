//! Starting and stopping a node.

mod start;
mod stop;
mod watchdog;
