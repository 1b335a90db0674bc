//! A signing request, with its signing root computed locally from the body.

use bytes::Bytes;
use consigner_rules::message::SignPath;
use consigner_rules::{
    AgreedDuty, Epoch, Network, ParseError, PublicKey, Root, SignRequest, SigningType, Slot,
};
use std::fmt;

/// The part of a message that matters for slashing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Content {
    Block {
        slot: Slot,
    },
    Attestation {
        source: Epoch,
        target: Epoch,
    },
    /// Anything else: any number of these may be signed, as long as the key is there.
    Unslashable {
        kind: SigningType,
    },
}

/// One request to sign.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    pub validator: PublicKey,
    /// The slot or epochs.
    pub content: Content,
    /// The signing root, computed from the body.
    pub root: Root,
    /// The JSON body.
    pub body: Bytes,
}

/// A generated body does not match its intended content: a bug in this program.
#[derive(Debug, thiserror::Error)]
pub enum MessageError {
    /// The body does not parse.
    #[error("the body is not a valid signing request")]
    Parse(#[from] ParseError),
    /// The body has other content.
    #[error("the body parses as {found}, but {meant} was intended")]
    Other {
        /// The intended content.
        meant: Content,
        /// The content of the body.
        found: String,
    },
}

impl Message {
    /// Parses the body, computes the root, and checks that the content is `meant`.
    pub fn new(
        validator: PublicKey,
        meant: Content,
        body: Bytes,
        network: &Network,
    ) -> Result<Self, MessageError> {
        let request = SignRequest::parse(validator, &body, network)?;
        let found = match request.path {
            SignPath::Agreed(AgreedDuty::Block { slot }) => Some(Content::Block { slot }),
            SignPath::Agreed(AgreedDuty::Attestation {
                source_epoch,
                target_epoch,
            }) => Some(Content::Attestation {
                source: source_epoch,
                target: target_epoch,
            }),
            SignPath::Agreed(AgreedDuty::VoluntaryExit { .. }) | SignPath::Local(_) => {
                Some(Content::Unslashable {
                    kind: request.signing_type,
                })
            }
        };

        if found != Some(meant) {
            let found = found.map_or_else(
                || request.signing_type.name().to_owned(),
                |found| found.to_string(),
            );
            return Err(MessageError::Other { meant, found });
        }

        Ok(Self {
            validator,
            content: meant,
            root: request.signing_root,
            body,
        })
    }
}

impl Content {
    /// Whether it is a block or a vote.
    #[must_use]
    pub const fn is_slashable(self) -> bool {
        !matches!(self, Self::Unslashable { .. })
    }

    /// Whether both have the same slot or target, so that one must be refused if their roots
    /// differ.
    #[must_use]
    pub fn is_rival_of(self, other: Self) -> bool {
        match (self, other) {
            (Self::Block { slot }, Self::Block { slot: other }) => slot == other,
            (Self::Attestation { target, .. }, Self::Attestation { target: other, .. }) => {
                target == other
            }
            (Self::Block { .. } | Self::Attestation { .. } | Self::Unslashable { .. }, _) => false,
        }
    }
}

impl fmt::Display for Content {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Block { slot } => write!(formatter, "block {slot}"),
            Self::Attestation { source, target } => {
                write!(formatter, "attestation {source}->{target}")
            }
            Self::Unslashable { kind } => formatter.write_str(kind.name()),
        }
    }
}

impl fmt::Display for Message {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "{} of {} root {}",
            self.content, self.validator, self.root
        )
    }
}
