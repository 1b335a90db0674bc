//! The one door to a node's keys and to its cluster's log.
//!
//! [`Signer`] alone holds the keyring and the handle that commits. Each of its methods is one
//! decision, and none takes a command. The caller is trusted only to say who is admitted, and to
//! pass on an operator's histories and assertions, such as that another signer has stopped.
//!
//! | module | job |
//! |---|---|
//! | `sign` | a signature in exchange for a permit, and the last check before its release |
//! | `threshold`, `orders` | signatures from the holders' shares, and orders to this host's holder |
//! | `import` | which keys may come in, and with which history and floor |
//! | `delete`, `history`, `watermarks` | keys that leave; merged, raised and exported histories |
//! | `resume` | the one way to lower a floor |
//! | `holds` | doppelganger protection, and what beacon nodes have shown of held keys |
//! | `key_sources` | what the key sources offer, and the keys that have left them |
//! | `tags` | the keys' tags |
//! | `data_key` | the data keys under which keys are sealed |
//! | `admin` | policy, tokens and members |
//! | `keys` | the keyring, and what others may know of it |

mod admin;
mod data_key;
mod delete;
mod error;
mod history;
mod holds;
mod import;
mod key_sources;
mod keys;
mod orders;
mod resume;
mod sign;
mod signer;
mod tags;
mod threshold;
pub mod waits;
mod watermarks;

pub use data_key::rewrap::RewrapReport;
pub use delete::Disabled;
pub use error::SignerError;
pub use history::{Export, Merged};
pub use import::candidate::{ImportCandidate, ImportSecret};
pub use import::commit::IMPORT_BATCH;
pub use import::floor::{KeyFloor, ReadArchive};
pub use import::protection::{Import, Objection, Objections, Protection, Screening};
pub use import::result::{ImportResult, ImportStatus};
pub use keys::view::{KeyView, KeyholderView, SealerSummary};
pub use keys::wiring::NodeKeys;
pub use resume::{HoldAction, ResumePlan, ResumeRequest};
pub use sign::NotSigned;
pub use signer::{Signer, SourceKeys};
pub use threshold::{HOLDER_DEADLINE, HolderSettings, HoldersError, NO_WHOLE_KEYS, WRONG_PARTIALS};
pub use watermarks::{Marks, RaisePlan};
