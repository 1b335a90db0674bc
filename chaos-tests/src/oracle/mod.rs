//! Records requests, answers, exports and states: the only evidence that the checks use.
//!
//! Logs, metrics and other claims of a node about what it did are never evidence.

pub mod evidence;
pub mod history;
pub mod key_events;
pub mod message;
pub mod observation;
pub mod recorder;
pub mod release;
pub mod watch;

pub use evidence::{Election, Evidence, Fault, Quorum, Step};
pub use history::{Exchange, History, Phase, Reply};
pub use key_events::{Deletion, DeletionAck, Import};
pub use message::{Content, Message};
pub use observation::{ExportSample, Marks, StatusSample};
pub use recorder::RequestRecorder;
pub use release::Release;
pub use watch::Watch;
