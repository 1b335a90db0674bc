//! The highest slot and epochs that each validator has signed, gathered from rows, histories and
//! files. Also parses the numbers and files that nodes send as text.

use consigner_base::error::{Context as _, Result};
use consigner_rules::command::{Floor, HistoryImport};
use consigner_rules::interchange::{Interchange, SignedAttestation, SignedBlock};
use consigner_rules::{AgreedDuty, Change, PublicKey, Root};
use consigner_wire::{File, ValidatorWatermarks};
use std::collections::BTreeMap;

/// The highest slot, source epoch and target epoch, in that sequence.
pub type Marks = [Option<u64>; 3];

/// The display names of the elements of [`Marks`].
const NAMES: [&str; 3] = ["slot", "source epoch", "target epoch"];

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Maxima {
    by_key: BTreeMap<PublicKey, Marks>,
    /// The floor that rules versions 2 to 4 merged into every history after a restore.
    floor: Marks,
}

impl Maxima {
    pub fn add_change(&mut self, change: &Change) {
        if let Some(signed) = change.signed() {
            let marks = match signed.duty {
                AgreedDuty::Block { slot } => [Some(slot), None, None],
                AgreedDuty::Attestation {
                    source_epoch,
                    target_epoch,
                } => [None, Some(source_epoch), Some(target_epoch)],
                AgreedDuty::VoluntaryExit { .. } => [None; 3],
            };
            self.raise(signed.public_key, marks);
        } else if let Change::HistoryMerged(history) = change {
            self.add_history(history);
        } else if let Change::KeyAdded(key) = change {
            self.raise(*key, [None; 3]);
        } else if let Change::Resumed(Floor {
            slot,
            source,
            target,
        }) = change
        {
            raise_marks(&mut self.floor, [Some(*slot), Some(*source), Some(*target)]);
        }
    }

    pub fn add_history(&mut self, history: &HistoryImport) {
        let slot = history.block.map(|block| block.slot);
        let source = history
            .attestation
            .map(|attestation| attestation.max_source_epoch);
        let target = history
            .attestation
            .map(|attestation| attestation.max_target_epoch);
        self.raise(history.public_key, [slot, source, target]);
    }

    pub fn add_file(&mut self, file: &Interchange) {
        for history in file.reduce() {
            self.add_history(&history);
        }
    }

    /// The recorded watermarks of a live cluster. Floors are left out, because they can still be
    /// corrected.
    pub fn from_watermarks(validators: &[ValidatorWatermarks]) -> Result<Self> {
        let mut maxima = Self::default();
        for validator in validators {
            let key = parse_field(&validator.pubkey)?;
            let marks = validator
                .floor
                .as_ref()
                .map_or(&validator.marks, |floor| &floor.recorded);

            let numbers = [&marks.slot, &marks.source_epoch, &marks.target_epoch];
            let [slot, source, target] =
                numbers.map(|text| text.as_deref().map(parse_field).transpose());
            maxima.raise(key, [slot?, source?, target?]);
        }

        Ok(maxima)
    }

    /// The number of validators.
    pub fn validator_count(&self) -> usize {
        self.by_key.len()
    }

    /// The maxima of one validator, including the floor.
    pub fn get(&self, key: &PublicKey) -> Marks {
        let mut marks = self.by_key.get(key).copied().unwrap_or_default();
        if self.by_key.contains_key(key) {
            raise_marks(&mut marks, self.floor);
        }
        marks
    }

    /// Drops the floor.
    pub fn without_floor(self) -> Self {
        Self {
            floor: [None; 3],
            ..self
        }
    }

    /// The maxima of each validator, including the floor.
    pub fn iter(&self) -> impl Iterator<Item = (PublicKey, Marks)> + '_ {
        self.by_key.keys().map(|key| (*key, self.get(key)))
    }

    /// Describes each slot or epoch that is higher in `self` than in `other`. In each description,
    /// `separator` stands between the two values.
    pub fn describe_higher_than<'a>(
        &'a self,
        other: &'a Self,
        separator: &'a str,
    ) -> impl Iterator<Item = String> + 'a {
        self.iter().flat_map(move |(key, marks)| {
            let other_marks = other.get(&key);
            // `get` omits the floor for a validator that `other` does not know.
            let columns = (0..NAMES.len()).filter(move |&column| {
                marks[column] > other_marks[column].max(other.floor[column])
            });

            columns.map(move |column| {
                let [own_value, other_value] = [marks[column], other_marks[column]]
                    .map(|mark| mark.map_or_else(|| "none".to_owned(), |mark| mark.to_string()));
                format!(
                    "{key}: {} {own_value} {separator} {other_value}",
                    NAMES[column]
                )
            })
        })
    }

    pub fn raise(&mut self, key: PublicKey, marks: Marks) {
        raise_marks(self.by_key.entry(key).or_default(), marks);
    }
}

fn raise_marks(known: &mut Marks, marks: Marks) {
    for (known, mark) in known.iter_mut().zip(marks) {
        *known = (*known).max(mark);
    }
}

/// Parses a number, key or hash that a node sent as text.
pub fn parse_field<T: std::str::FromStr>(text: &str) -> Result<T> {
    text.parse()
        .ok()
        .with_context(|| format!("cannot parse the cluster's response: {text:?}"))
}

/// The genesis validators root of an interchange file that a node sent.
pub fn parse_root(file: &File) -> Result<Root> {
    parse_field(
        file.metadata["genesis_validators_root"]
            .as_str()
            .unwrap_or_default(),
    )
}

/// Parses an interchange file that a node sent.
pub fn parse_file(file: &File) -> Result<Interchange> {
    let mut interchange = Interchange::new(parse_root(file)?);

    for validator in &file.data {
        let records = interchange.records_mut(parse_field(&validator.pubkey)?);
        for block in &validator.signed_blocks {
            records.blocks.push(SignedBlock {
                slot: parse_field(&block.slot)?,
                signing_root: block.signing_root.as_deref().map(parse_field).transpose()?,
            });
        }
        for vote in &validator.signed_attestations {
            records.attestations.push(SignedAttestation {
                source_epoch: parse_field(&vote.source_epoch)?,
                target_epoch: parse_field(&vote.target_epoch)?,
                signing_root: vote.signing_root.as_deref().map(parse_field).transpose()?,
            });
        }
    }

    Ok(interchange)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn signed(key: u8, duty: AgreedDuty) -> Change {
        let public_key = PublicKey([key; 48]);
        let signing_root = Root([1; 32]);
        Change::SignedVia {
            public_key,
            duty,
            signing_root,
            peer: "vc".to_owned(),
            node: 1,
        }
    }

    #[test]
    fn two_lists_are_compared_number_by_number() {
        let mut archive = Maxima::default();
        let mut live = Maxima::default();
        archive.add_change(&signed(1, AgreedDuty::Block { slot: 7 }));
        archive.add_change(&signed(
            1,
            AgreedDuty::Attestation {
                source_epoch: 3,
                target_epoch: 4,
            },
        ));
        live.clone_from(&archive);

        assert_eq!(
            archive.describe_higher_than(&live, "-").count()
                + live.describe_higher_than(&archive, "-").count(),
            0
        );

        live.add_change(&signed(1, AgreedDuty::Block { slot: 8 }));
        live.add_change(&signed(2, AgreedDuty::Block { slot: 1 }));
        let missing: Vec<String> = live
            .describe_higher_than(&archive, "live, in the archive")
            .collect();
        assert_eq!(missing.len(), 2);
        assert!(
            missing[0].contains("slot 8 live, in the archive 7") && missing[1].ends_with("none"),
            "{missing:?}"
        );
        assert_eq!(archive.describe_higher_than(&live, "-").count(), 0);
    }

    #[test]
    fn a_floor_speaks_for_all() {
        let mut archive = Maxima::default();
        let mut live = Maxima::default();
        archive.add_change(&Change::KeyAdded(PublicKey([1; 48])));
        archive.add_change(&Change::Resumed(Floor {
            slot: 64,
            source: 1,
            target: 2,
        }));
        let lines = [ValidatorWatermarks {
            pubkey: PublicKey([1; 48]).to_string(),
            held: true,
            floor: None,
            marks: consigner_wire::Marks {
                slot: Some("64".to_owned()),
                source_epoch: Some("1".to_owned()),
                target_epoch: Some("2".to_owned()),
            },
        }];
        live.clone_from(&Maxima::from_watermarks(&lines).unwrap());

        assert_eq!(
            archive.describe_higher_than(&live, "-").count()
                + live.describe_higher_than(&archive, "-").count(),
            0
        );
    }
}
