//! What two validator clients have asked for the same duties.

use crate::oracle::Exchange;
use serde::Serialize;

/// The requests for blocks and attestations that each of two clients has sent.
#[derive(Default)]
pub(super) struct Contest {
    pub primary: Vec<Exchange>,
    pub standby: Vec<Exchange>,
}

/// What became of the standby's requests for blocks and attestations.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub(super) struct StandbyTally {
    /// Those that conflict with a request of the primary client.
    pub rivals: usize,
    /// Rivals that were sent first.
    pub sent_first: usize,
    /// Rivals that were signed.
    pub won: usize,
    /// Those that were signed for a duty for which the primary client did not ask.
    pub covered: usize,
}

impl Contest {
    pub fn requests(&self) -> impl Iterator<Item = &Exchange> {
        self.primary.iter().chain(&self.standby)
    }

    /// The primary client's request for the same duty.
    pub fn counterpart(&self, standby: &Exchange) -> Option<&Exchange> {
        self.primary.iter().find(|primary| {
            primary.message.validator == standby.message.validator
                && primary.message.content.is_rival_of(standby.message.content)
        })
    }

    pub fn tally(&self, is_counted: impl Fn(&Exchange) -> bool) -> StandbyTally {
        let mut tally = StandbyTally::default();
        for standby in self.standby.iter().filter(|standby| is_counted(standby)) {
            let Some(primary) = self.counterpart(standby) else {
                tally.covered += usize::from(standby.is_ok());
                continue;
            };
            if primary.message.root != standby.message.root {
                tally.rivals += 1;
                tally.sent_first += usize::from(standby.sent_at < primary.sent_at);
                tally.won += usize::from(standby.is_ok());
            }
        }
        tally
    }
}
