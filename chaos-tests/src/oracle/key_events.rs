//! Imports and deletions of keys, as the client saw them.
//!
//! "After the acknowledgement" needs a definition across sockets that one program reads. An
//! acknowledgement is timestamped a few reactor turns after its last byte is read, so anything that
//! was in another socket by then has an earlier timestamp. On a single-threaded runtime this is
//! exact under any load. The cost is that a signature less than `TURNS` x `TURN` late goes
//! unnoticed.

use super::observation::Marks;
use consigner_rules::PublicKey;
use std::time::Duration;

/// An import of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Import {
    /// The node that was asked.
    pub node: u64,
    pub validator: PublicKey,
    /// The history that came with it.
    pub marks: Option<Marks>,
    /// When sending began: the key may sign from now on.
    pub sent_at: Duration,
    /// When the answer was complete; `None` if there was none, and then the key may sign at any
    /// time.
    pub answered_at: Option<Duration>,
}

/// An attempt to delete a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deletion {
    /// The node that was asked.
    pub node: u64,
    pub validator: PublicKey,
    /// When sending began.
    pub sent_at: Duration,
    /// The acknowledgement, if any.
    pub promise: Option<DeletionAck>,
}

/// An acknowledged deletion (`deleted` or `not_active`): no node signs with the key any more.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeletionAck {
    /// When the answer was complete; see the module.
    pub at: Duration,
    /// The key's watermarks in the returned interchange.
    pub marks: Marks,
}

impl Deletion {
    /// When a later import lets the key sign again; `None`: never.
    #[must_use]
    pub fn ends_at(&self, imports: &[Import]) -> Option<Duration> {
        self.is_followed_by(imports).map(|import| import.sent_at)
    }

    /// The first import that may have taken place after the deletion.
    #[must_use]
    pub fn is_followed_by<'i>(&self, imports: &'i [Import]) -> Option<&'i Import> {
        let may_follow = |import: &&Import| {
            import.validator == self.validator
                && import
                    .answered_at
                    .is_none_or(|answered| answered > self.sent_at)
        };

        imports
            .iter()
            .filter(may_follow)
            .min_by_key(|import| import.sent_at)
    }
}

impl Import {
    /// The time from which every node must know the key: the acknowledgement, or never.
    #[must_use]
    pub fn known_from(&self) -> Duration {
        self.answered_at.unwrap_or(Duration::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    const fn import(key: u8, sent: u64, answered: Option<u64>) -> Import {
        let answered_at = match answered {
            Some(seconds) => Some(at(seconds)),
            None => None,
        };
        Import {
            node: 1,
            validator: PublicKey([key; 48]),
            marks: None,
            sent_at: at(sent),
            answered_at,
        }
    }

    #[test]
    fn a_promise_ends_with_the_first_import_that_may_follow_it() {
        let deletion = Deletion {
            node: 1,
            validator: PublicKey([1; 48]),
            sent_at: at(10),
            promise: None,
        };
        assert_eq!(
            deletion.ends_at(&[import(1, 2, Some(3)), import(2, 20, Some(21))]),
            None
        );

        let reimports = [
            import(1, 2, Some(3)),
            import(1, 30, Some(31)),
            import(1, 20, Some(21)),
        ];
        assert_eq!(deletion.ends_at(&reimports), Some(at(20)));

        assert_eq!(
            deletion.ends_at(&[import(1, 9, Some(12))]),
            Some(at(9)),
            "it may have come after the deletion"
        );
        assert_eq!(
            deletion.ends_at(&[import(1, 2, None)]),
            Some(at(2)),
            "it may still be on its way"
        );
    }
}
