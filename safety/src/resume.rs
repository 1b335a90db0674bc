//! What one `cluster resume` does, and in which order.
//!
//! The same command ends a pause, corrects floors and changes holds. With threshold keys, the log and each
//! holder have floors of their own, and the command may die between any two calls.

/// What the operator has asked for, and what the chain has shown.
#[derive(Debug, Clone, Copy, Default)]
pub struct Intent {
    /// Whether the operator has given an epoch, or one follows from a pause.
    pub names_epoch: bool,
    /// Whether a beacon node was asked for the justified epoch.
    pub has_asked_chain: bool,
    pub is_stalled: bool,
    /// Whether the operator asserts that no other signer has the keys, which overrides the holds.
    pub no_other_signer: bool,
    pub has_holders: bool,
}

/// Whether a resume changes the holds by a call of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HoldsCall {
    No,
    Yes,
    /// The call is made only if keys are blocked. With `unless_floor`, it is also left out while a floor is in
    /// force: on a stalled chain, the operator may only want to correct that floor, and has then said nothing
    /// about another signer.
    IfBlocked {
        unless_floor: bool,
    },
}

impl Intent {
    pub const fn holds_call(self) -> HoldsCall {
        if self.names_epoch {
            return HoldsCall::No;
        }
        if self.has_asked_chain && !self.no_other_signer {
            return HoldsCall::IfBlocked {
                unless_floor: self.is_stalled,
            };
        }
        // On a stalled chain, the override of the holds is sent in the same request as the correction of the
        // floors. So if the correction is refused, the holds stay as they are too.
        if self.is_stalled {
            HoldsCall::No
        } else {
            HoldsCall::Yes
        }
    }

    /// Whether the resume sets or corrects floors. If a beacon node was asked, the holders' floors are brought
    /// up to the log's even if the log's stay as they are.
    pub const fn changes_floors(self) -> bool {
        self.names_epoch || self.is_stalled || (self.has_asked_chain && self.has_holders)
    }
}

impl HoldsCall {
    pub const fn is_due(self, has_blocks: bool, has_floor: bool) -> bool {
        match self {
            Self::No => false,
            Self::Yes => true,
            Self::IfBlocked { unless_floor } => has_blocks && !(unless_floor && has_floor),
        }
    }
}

/// One call in the resume of a cluster with threshold keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Call {
    /// Raises the holders' floors, and lowers none. A failure shows in [`Self::Bound`].
    Raise,
    /// Asks one node to resume the log. A refusal ends the command.
    Log,
    /// Has other nodes check the request. If they do not, no further call is made.
    Confirm,
    /// Moves the holders' floors between the bounds.
    Bound,
    /// Gives the holders' floors the justified epoch as their source.
    Correct,
}

/// The calls, in their order.
///
/// In a pause, `Raise` comes before `Log`: if the command died right after `Log`, a repeated one would no longer
/// find the cluster paused. `Confirm` has an honest node check the justified epoch before any holder lowers a
/// floor to it. `Correct` comes last, so that no key is without the floor for a moment, and a new floor gets the
/// justified epoch too.
pub const fn calls(asks_log: bool, is_paused: bool) -> &'static [Call] {
    use Call::{Bound, Confirm, Correct, Log, Raise};
    match (asks_log, is_paused) {
        (false, _) => &[Bound],
        (true, false) => &[Log, Confirm, Bound, Correct],
        (true, true) => &[Raise, Log, Confirm, Bound, Correct],
    }
}

/// A way in which the holders may differ from the log after the calls. Each makes the command exit with an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Doubt {
    /// The holders sign before the epoch that was asked for.
    MissedEpoch,
    /// Only the log waits for a later epoch.
    ShorterWait,
    /// Only the holders wait for a later epoch.
    LongerWait,
    /// The holders refuse votes with the source epoch of a stalled chain.
    RefusedSource,
}

/// The doubts that the command must check for after its calls.
///
/// `LongerWait` is left out if the operator has named the first epoch to sign for, because the holders were
/// then told to wait no longer. `RefusedSource` applies only if the justified epoch was neither given nor read
/// from a beacon node.
pub fn doubts(
    asks_log: bool,
    names_first_epoch: bool,
    guesses_source: bool,
) -> impl Iterator<Item = Doubt> {
    [
        (Doubt::MissedEpoch, asks_log),
        (Doubt::ShorterWait, true),
        (Doubt::LongerWait, !names_first_epoch),
        (Doubt::RefusedSource, asks_log && guesses_source),
    ]
    .into_iter()
    .filter_map(|(doubt, applies)| applies.then_some(doubt))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// From letters: an epoch, a beacon node, a stall, the override, and holders.
    fn intent(facts: &str) -> Intent {
        Intent {
            names_epoch: facts.contains('e'),
            has_asked_chain: facts.contains('b'),
            is_stalled: facts.contains('s'),
            no_other_signer: facts.contains('o'),
            has_holders: facts.contains('h'),
        }
    }

    #[test]
    fn a_request_is_about_holds_or_floors() {
        let if_blocked = |unless_floor| HoldsCall::IfBlocked { unless_floor };
        for (facts, holds, floors) in [
            ("", HoldsCall::Yes, false),
            ("h", HoldsCall::Yes, false),
            ("bo", HoldsCall::Yes, false),
            ("e", HoldsCall::No, true),
            ("bso", HoldsCall::No, true),
            ("b", if_blocked(false), false),
            ("bh", if_blocked(false), true),
            ("bs", if_blocked(true), true),
        ] {
            let intent = intent(facts);
            assert_eq!(
                (intent.holds_call(), intent.changes_floors()),
                (holds, floors),
                "{facts}"
            );
        }
    }

    #[test]
    fn the_correction_of_a_stall_unblocks_no_key() {
        let due = |call: HoldsCall| {
            [(false, false), (true, false), (true, true)]
                .map(|(blocks, floor)| call.is_due(blocks, floor))
        };
        assert_eq!(due(intent("bs").holds_call()), [false, true, false]);
        assert_eq!(due(intent("b").holds_call()), [false, true, true]);
        assert_eq!(due(HoldsCall::No), [false; 3]);
        assert_eq!(due(HoldsCall::Yes), [true; 3]);
    }

    #[test]
    fn no_holder_lowers_a_floor_unchecked() {
        for is_paused in [false, true] {
            let position = |wanted| {
                calls(true, is_paused)
                    .iter()
                    .position(|call| *call == wanted)
            };
            let order = [
                Call::Raise,
                Call::Log,
                Call::Confirm,
                Call::Bound,
                Call::Correct,
            ]
            .map(position);
            assert!(order.is_sorted() && order[1].is_some());
            assert_eq!(order[0].is_some(), is_paused);
            assert_eq!(calls(false, is_paused), [Call::Bound]);
        }
    }

    #[test]
    fn each_doubt_is_sought_where_it_can_arise() {
        use Doubt::{LongerWait, MissedEpoch, RefusedSource, ShorterWait};
        let sought = |log, epoch, guess| doubts(log, epoch, guess).collect::<Vec<_>>();
        assert_eq!(sought(false, false, true), [ShorterWait, LongerWait]);
        assert_eq!(
            sought(true, false, false),
            [MissedEpoch, ShorterWait, LongerWait]
        );
        assert_eq!(
            sought(true, true, true),
            [MissedEpoch, ShorterWait, RefusedSource]
        );
    }
}
