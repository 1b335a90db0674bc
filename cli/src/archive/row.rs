//! A row as `archive show` prints it.

use crate::output::escaped;
use consigner_postgres::archive::project::{Marks, Projection, unescape};
use consigner_rules::AgreedDuty;
use consigner_rules::archive::ArchiveRow;
use serde::Serialize;

/// The JSON's name for a message that the cluster agreed to sign. The holders of a threshold key may
/// still have refused it, so the table says "agreed".
const SIGNED: &str = "signed";

/// Slots and epochs are strings, because many JSON parsers lose precision above 53 bits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct ShownRow {
    /// The cluster's id.
    lineage: String,
    log_index: u64,
    ordinal: u32,
    time: String,
    time_ms: u64,
    /// `signed`, `refused`, or the kind of event.
    what: String,
    /// `block`, `attestation` or `exit`; `None` for an event.
    #[serde(skip_serializing_if = "Option::is_none")]
    duty: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pubkey: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    slot: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    source_epoch: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    target_epoch: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    signing_root: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    client: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<u64>,
    /// The reason of a refusal, or the subject of an event.
    #[serde(skip_serializing_if = "Option::is_none")]
    note: Option<String>,
}

impl ShownRow {
    pub(super) fn new(lineage: &str, row: &ArchiveRow) -> Self {
        let columns = &Projection::of(&row.change);
        let to_text = |number: Option<u64>| number.map(|number| number.to_string());
        let Marks {
            slot,
            source_epoch,
            target_epoch,
        } = columns.shown_marks();
        let request = columns.request();

        let (what, note) = match columns {
            Projection::Signed(_) => (SIGNED, None),
            Projection::Refused(refused) => ("refused", Some(refused.reason.clone())),
            Projection::Event(_, event) => {
                let subject = unescape(&event.subject).unwrap_or_else(|| event.subject.clone());
                (
                    event.kind.as_str(),
                    Some(subject).filter(|subject| !subject.is_empty()),
                )
            }
        };

        Self {
            lineage: lineage.to_owned(),
            log_index: row.index,
            ordinal: row.ordinal,
            time: consigner_base::time::format_with_millis(row.proposed_at_ms),
            time_ms: row.proposed_at_ms,
            what: what.to_owned(),
            duty: request.map(|request| duty_name(request.duty)),
            pubkey: columns.public_key().map(ToString::to_string),
            slot: to_text(slot),
            source_epoch: to_text(source_epoch),
            target_epoch: to_text(target_epoch),
            signing_root: request.map(|request| request.signing_root.to_string()),
            client: request
                .map(|request| unescape(&request.peer).unwrap_or_else(|| request.peer.clone())),
            node: columns.node(),
            note,
        }
    }

    /// The row's table cells, in the order of [`HEAD`].
    pub(super) fn cells(&self) -> Vec<String> {
        let description = match self.duty {
            Some(duty) if self.what == SIGNED => format!("agreed {duty}"),
            Some(duty) => format!("{} {duty}", self.what),
            None => self.what.clone(),
        };

        let numbers = match (&self.slot, &self.source_epoch, &self.target_epoch) {
            (None, Some(source), Some(target)) => format!("{source} -> {target}"),
            (None, None, Some(epoch)) => format!("epoch {epoch}"),
            (slot, source, target) => {
                let parts = [("slot", slot), ("source", source), ("target", target)];
                let known = parts
                    .iter()
                    .filter_map(|(name, number)| Some(format!("{name} {}", number.as_ref()?)));
                known.collect::<Vec<_>>().join(" ")
            }
        };

        let note = self
            .note
            .clone()
            .or_else(|| self.signing_root.as_ref().map(|root| abbreviate(root)));
        let node = self.node.map(|node| node.to_string()).unwrap_or_default();
        let key = self.pubkey.as_deref().map(abbreviate).unwrap_or_default();
        let client = self.client.clone().unwrap_or_default();

        let cells = [
            self.time.clone(),
            self.log_index.to_string(),
            description,
            key,
            numbers,
            client,
            node,
            note.unwrap_or_default(),
        ];
        cells.iter().map(|cell| escaped(cell)).collect()
    }
}

pub(super) const HEAD: [&str; 8] = [
    "TIME",
    "LOG",
    "WHAT",
    "VALIDATOR",
    "NUMBERS",
    "CLIENT",
    "NODE",
    "ROOT OR NOTE",
];

const fn duty_name(duty: AgreedDuty) -> &'static str {
    match duty {
        AgreedDuty::Block { .. } => "block",
        AgreedDuty::Attestation { .. } => "attestation",
        AgreedDuty::VoluntaryExit { .. } => "exit",
    }
}

/// Abbreviates to `0x93247f2209ab..`; --json has the full value.
fn abbreviate(hex: &str) -> String {
    match hex.get(..14) {
        Some(head) if hex.len() > 16 => format!("{head}.."),
        Some(_) | None => hex.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_rules::{Change, PublicKey, Root};

    #[test]
    fn a_row_says_who_signed_what_for_whom() {
        let duty = AgreedDuty::Attestation {
            source_epoch: 3,
            target_epoch: 4,
        };
        let public_key = PublicKey([7; 48]);
        let signing_root = Root([1; 32]);
        let peer = "vc\u{1b}\0".to_owned();
        let change = Change::SignedVia {
            public_key,
            duty,
            signing_root,
            peer,
            node: 2,
        };
        let row = ArchiveRow {
            index: 5,
            ordinal: 0,
            proposed_at_ms: 0,
            change,
        };

        let line = ShownRow::new("c", &row);
        let cells = line.cells();

        assert_eq!(
            cells[2..5],
            ["agreed attestation", "0x070707070707..", "3 -> 4"]
        );
        assert_eq!(
            (cells[5].as_str(), cells[6].as_str()),
            ("vc\\u{1b}\\u{0}", "2"),
            "nothing steers the terminal"
        );

        let json = serde_json::to_value(&line).unwrap();
        assert_eq!(json["what"], "signed");
        assert_eq!(
            (&json["target_epoch"], &json["client"]),
            (&"4".into(), &"vc\u{1b}\0".into())
        );
    }

    #[test]
    fn an_event_says_what_happened() {
        let change = Change::PolicyRenewed(4);
        let row = ArchiveRow {
            index: 9,
            ordinal: 1,
            proposed_at_ms: 0,
            change,
        };

        let cells = ShownRow::new("c", &row).cells();
        assert_eq!(
            (cells[2].as_str(), cells[7].as_str()),
            ("policy_renewed", "version 4")
        );
    }
}
