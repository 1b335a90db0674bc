//! Replays records in log order into the index and the checkpoint, checking the log's invariants.

use bytes::Bytes;

use super::WalError;
use super::index::{Index, Location};
use super::options::{IndexRule, WalOptions};
use super::record::{LogPosition, Record};

/// The state that must outlive deleted segments.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Checkpoint {
    pub(crate) vote: Option<Bytes>,
    pub(crate) purged: Option<LogPosition>,
    pub(crate) committed: Option<LogPosition>,
    /// Index of the last entry, or the purged one.
    pub(crate) last: Option<u64>,
}

impl Checkpoint {
    /// The records at the start of a segment.
    pub(crate) fn records(&self) -> Vec<Record> {
        let vote = self.vote.clone().map(Record::Vote);
        let purged = self.purged.map(Record::Purge);
        let rest = [Record::Committed(self.committed), Record::Last(self.last)];
        vote.into_iter().chain(purged).chain(rest).collect()
    }

    /// Applies one record.
    pub(crate) fn apply(&mut self, record: &Record) {
        match record {
            Record::Entry(position, _) => self.last = Some(position.index),
            Record::Vote(vote) => self.vote = Some(vote.clone()),
            Record::Truncate(from) => self.last = from.checked_sub(1),
            Record::Purge(upto) => {
                self.purged = Some(*upto);
                self.last = self.last.max(Some(upto.index));
            }
            Record::Committed(position) => self.committed = *position,
            Record::Last(last) => self.last = *last,
        }
    }
}

/// The state of the log after the records replayed so far.
pub(crate) struct Replay {
    index: Index,
    checkpoint: Checkpoint,
    rule: IndexRule,
}

impl Replay {
    pub(crate) fn new(options: &WalOptions) -> Replay {
        Replay {
            index: Index::new(options.cache_bytes),
            checkpoint: Checkpoint::default(),
            rule: options.indexes,
        }
    }

    /// Applies a segment's checkpoint. The first is the starting point; later ones must match the
    /// replayed state.
    pub(crate) fn apply_checkpoint(
        &mut self,
        records: impl Iterator<Item = Record>,
        is_first_segment: bool,
    ) -> Result<(), String> {
        let mut found = Checkpoint::default();
        for record in records {
            match record {
                Record::Vote(_) | Record::Purge(_) | Record::Committed(_) | Record::Last(_) => {
                    found.apply(&record)
                }
                Record::Entry(..) | Record::Truncate(_) => {
                    return Err(
                        "a checkpoint unexpectedly contains an entry or a truncation".into(),
                    );
                }
            }
        }

        if is_first_segment {
            self.index.set_purged(found.purged);
            self.checkpoint = found;
        } else if found != self.checkpoint {
            return Err(format!(
                "the checkpoint says {found:?}, but the records before it result in {:?}",
                self.checkpoint
            ));
        }

        Ok(())
    }

    /// Applies one record after the checkpoint.
    pub(crate) fn apply_record(
        &mut self,
        record: Record,
        location: Location,
    ) -> Result<(), String> {
        match &record {
            Record::Entry(position, payload) => {
                self.check_entry(*position)?;
                self.index.push(*position, payload.clone(), Some(location));
            }
            Record::Truncate(from) => {
                if let Some(purged) = self.checkpoint.purged
                    && *from <= purged.index
                {
                    return Err(format!(
                        "truncation from {from} would remove entries that are already purged (up \
                         to {:?})",
                        self.checkpoint.purged
                    ));
                }
                self.index.truncate(*from);
            }
            Record::Purge(upto) => {
                if let Some(purged) = self.checkpoint.purged
                    && upto.index <= purged.index
                {
                    return Err(format!(
                        "purge up to {} does not advance the purged position",
                        upto.index
                    ));
                }
                self.index.purge(*upto);
            }
            Record::Last(_) => return Err("a checkpoint record outside of a checkpoint".into()),
            Record::Vote(_) | Record::Committed(_) => {}
        }

        self.checkpoint.apply(&record);
        Ok(())
    }

    fn check_entry(&self, position: LogPosition) -> Result<(), String> {
        let last = self.checkpoint.last;
        let follows = match self.rule {
            IndexRule::Consecutive => {
                last.map_or(Some(0), |last| last.checked_add(1)) == Some(position.index)
            }
            IndexRule::Rising => self
                .index
                .last()
                .is_none_or(|last| last.index < position.index),
        };

        if follows {
            Ok(())
        } else {
            Err(format!("entry {} cannot follow {last:?}", position.index))
        }
    }

    /// Checks, after the last record, that nothing is missing at the front of the log.
    pub(crate) fn finish(self) -> Result<(Index, Checkpoint), WalError> {
        let Replay {
            index,
            checkpoint,
            rule,
        } = self;
        let incomplete = |reason: String| Err(WalError::Incomplete(reason));

        if rule == IndexRule::Consecutive {
            let purged = checkpoint.purged.map(|purged| purged.index);
            let expected_first = purged.map_or(Some(0), |purged| purged.checked_add(1));
            match index.first() {
                Some(first) if Some(first.index) != expected_first => {
                    return incomplete(format!(
                        "the first entry is {}, but the log is purged up to {purged:?}",
                        first.index
                    ));
                }
                None if checkpoint.last != purged => {
                    return incomplete(format!(
                        "entries up to {:?} are missing, but the log is only purged up to \
                         {purged:?}",
                        checkpoint.last
                    ));
                }
                _ => {}
            }
        }

        Ok((index, checkpoint))
    }
}
