//! The low watermarks of one validator, as they are written in an answer.

use consigner_signer::Marks;

pub(super) fn to_wire(marks: Marks) -> consigner_wire::Marks {
    let text = |mark: Option<u64>| mark.map(|mark| mark.to_string());
    consigner_wire::Marks {
        slot: text(marks.slot),
        source_epoch: text(marks.source),
        target_epoch: text(marks.target),
    }
}
