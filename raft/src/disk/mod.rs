//! The data directory: recovering it at startup, erasing earlier states from it, and what happens
//! when it fills up.

mod erase;
pub mod guard;
pub mod recover;
pub mod watch;
