//! Records requests, answers, exports and states: the only evidence that the checks use.
//!
//! Logs, metrics and other claims of a node about what it did are never evidence.

pub mod courier;
pub mod custody;
pub mod evidence;
pub mod history;
pub mod message;
pub mod observation;
pub mod release;
pub mod watch;

pub use courier::Courier;
pub use custody::{Deletion, Import, Promise};
pub use evidence::{Election, Evidence, Fault, Quorum, Step};
pub use history::{Exchange, History, Phase, Reply};
pub use message::{Content, Message};
pub use observation::{ExportSample, Marks, StatusSample};
pub use release::Release;
pub use watch::Watch;
