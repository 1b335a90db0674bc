//! The interface between a job and the operator. This crate does not print or prompt by itself. A job that
//! reports progress or needs consent passes its events and questions to a [`Console`] that the caller supplies.

use consigner_client::job::JobResult;
use consigner_keys::source::Progress;
use consigner_rules::PublicKey;
use serde::Serialize;
use std::path::Path;

/// Shows a job's progress to the operator, and asks for consent.
pub trait Console {
    fn tell(&self, event: Event<'_>);
    /// Asks the operator, and fails unless the answer is yes. A job asks before it has changed anything.
    fn confirm(&self, question: Question<'_>) -> JobResult<()>;
}

/// Something that a job reports while it runs.
#[derive(Clone, Copy)]
pub enum Event<'a> {
    /// A remark of a key source, a node or a holder.
    Warning(&'a str),
    /// The job is waiting to try again, for this reason.
    Waiting(&'a str),
    /// This file among the histories is a client's own database, which is not read.
    SkippedDatabase(&'a Path),
    /// The history names this many validators without any record.
    Unrecorded(usize),
    /// A node has failed the trust check and gets no secret. The text names the node and the reason.
    NotTrusted(&'a str),
    Splitting {
        holders: usize,
    },
    /// This many keys that sign now will get new shares, and pause until the next epoch.
    NewShares(usize),
    Decrypted(&'a Progress),
    /// A signal has come. The batch is finished first, so that no key is left without shares.
    FinishingBatch,
    /// The request's `accept` list names a key that no source has.
    AcceptedUnknownKey(PublicKey),
    Imported(&'a KeyOutcome),
    /// The import of some keys has failed, but they may sign here all the same.
    SomeFailed {
        is_repair: bool,
    },
    ErasingWholeKeys,
    Rewrapped {
        done: u64,
        total: u64,
    },
    /// Something that the operator must know before agreeing to a move.
    MoveWarning(&'a str),
    /// A batch of this many keys has reached this stage of its move.
    Moving(usize, Stage),
    Moved(&'a MoveOutcome),
}

/// A stage in the move of a batch. Its keys have no signer from the first stage to the last.
#[derive(Debug, Clone, Copy)]
pub enum Stage {
    DisablingInWeb3Signer,
    Importing,
    Imported,
    Deleting,
    EnablingInWeb3Signer,
}

/// A step that needs the operator's consent, because it could give a key two signers.
#[derive(Debug, Clone, Copy)]
pub enum Question<'a> {
    /// A repair would give shares to these keys. Too few holders confirm them, so only the log says that they are
    /// the cluster's.
    Unconfirmed(&'a [PublicKey]),
    /// An import that repairs some of the cluster's keys would also add the keys in `added`.
    AlsoAdds {
        repaired: usize,
        added: &'a [PublicKey],
    },
    /// These keys were deleted from the cluster, and the given history would let them back in.
    Returning(&'a [PublicKey]),
    /// The cluster could not be asked which keys are deleted, for this reason.
    MayReturn(&'a str),
    #[cfg(feature = "postgres")]
    TakeOver {
        keys: &'a [PublicKey],
        has_shares: bool,
    },
    #[cfg(feature = "postgres")]
    HandBack(&'a [PublicKey]),
}

/// What happened to one key of an import.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct KeyOutcome {
    /// File or name of the secret.
    pub origin: String,
    /// The validator, if known.
    pub pubkey: Option<PublicKey>,
    /// `imported`, `duplicate`, `skipped` or `error`.
    pub status: &'static str,
    /// The reason for the status.
    pub message: Option<String>,
    /// Whether the message says that the history proves two signers.
    #[serde(skip)]
    pub(crate) had_two_signers: bool,
}

/// What happened to one key of a move.
#[derive(Debug, Serialize)]
pub struct MoveOutcome {
    /// The validator; may be unknown for a file that fails to decrypt.
    pub pubkey: Option<PublicKey>,
    pub status: &'static str,
    pub message: Option<String>,
    /// `None` if it is not known.
    pub seconds_without_signer: Option<f64>,
}

/// A console for tests, which shows nothing and agrees to everything.
#[cfg(test)]
pub(crate) struct Silent;

#[cfg(test)]
impl Console for Silent {
    fn tell(&self, _: Event<'_>) {}

    fn confirm(&self, _: Question<'_>) -> JobResult<()> {
        Ok(())
    }
}
