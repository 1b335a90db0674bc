//! The low watermarks of one validator, as they are written in an answer.

use crate::wire;
use consigner_signer::Marks;

impl From<Marks> for wire::Marks {
    fn from(marks: Marks) -> Self {
        let text = |mark: Option<u64>| mark.map(|mark| mark.to_string());
        Self {
            slot: text(marks.slot),
            source_epoch: text(marks.source),
            target_epoch: text(marks.target),
        }
    }
}
