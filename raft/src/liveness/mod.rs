//! Whether this node is in contact with a leader that has a quorum.

pub mod lease;
