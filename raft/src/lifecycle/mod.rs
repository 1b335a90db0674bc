//! Starting and stopping a node.

mod start;
