use super::*;
use consigner_operator_keys::history::maxima::parse_file;
use consigner_rules::AgreedDuty;
use consigner_rules::command::Floor;
use consigner_wire::{Attestation, Block, File, Validator};
use serde_json::Value;

const GENESIS: Root = Root([0x11; 32]);
const ROOT: Root = Root([0x22; 32]);
const UNKNOWN: Root = Root([0; 32]);
const KEY: PublicKey = PublicKey([1; 48]);
const OTHER: PublicKey = PublicKey([2; 48]);
const IDLE: PublicKey = PublicKey([3; 48]);
const FLOOR: Floor = Floor {
    slot: 50,
    source: 6,
    target: 7,
};

fn metadata() -> Value {
    json!({"interchange_format_version": "5", "genesis_validators_root": format!("0x{}", "11".repeat(32))})
}

fn key(number: u8) -> String {
    format!("0x{}", hex::encode([number; 48]))
}

fn validator(number: u8, slots: &[u64], votes: &[(u64, u64)]) -> Validator {
    let root = Some(format!("0x{}", "22".repeat(32)));
    let block = |slot: &u64| Block {
        slot: slot.to_string(),
        signing_root: root.clone(),
    };
    let vote = |(source, target): &(u64, u64)| Attestation {
        source_epoch: source.to_string(),
        target_epoch: target.to_string(),
        signing_root: None,
    };

    Validator {
        pubkey: key(number),
        signed_blocks: slots.iter().map(block).collect(),
        signed_attestations: votes.iter().map(vote).collect(),
    }
}

fn file(data: Vec<Validator>) -> File {
    File {
        metadata: metadata(),
        data,
    }
}

/// The text and the totals of the file that `add` fills.
fn exported(
    selection: &KeySelection,
    buffered_max: usize,
    add: impl FnOnce(&mut Exporter),
) -> (String, Totals) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("history.json");
    let mut exporter = Exporter::new(Some(&path), GENESIS, selection).unwrap();
    exporter.buffered_max = buffered_max;

    add(&mut exporter);

    let totals = exporter.finish().unwrap();
    (std::fs::read_to_string(&path).unwrap(), totals)
}

fn from_changes(selection: &KeySelection, changes: &[Change]) -> Interchange {
    let (text, _) = exported(selection, BUFFERED_RECORDS_MAX, |exporter| {
        for change in changes {
            exporter.add_change(change).unwrap();
        }
        exporter.end_rows().unwrap();
    });
    Interchange::parse(text).unwrap()
}

fn signed_block(public_key: PublicKey, slot: u64) -> Change {
    Change::SignedVia {
        public_key,
        duty: AgreedDuty::Block { slot },
        signing_root: ROOT,
        peer: "vc".to_owned(),
        node: 3,
    }
}

fn blocks(file: &Interchange, key: PublicKey) -> Vec<(u64, Option<Root>)> {
    let blocks = file.validators()[&key].blocks.iter();
    blocks
        .map(|block| (block.slot, block.signing_root))
        .collect()
}

fn votes(file: &Interchange, key: PublicKey) -> Vec<(u64, u64, Option<Root>)> {
    let votes = file.validators()[&key].attestations.iter();
    votes
        .map(|vote| (vote.source_epoch, vote.target_epoch, vote.signing_root))
        .collect()
}

#[test]
fn pages_are_joined_and_what_they_lack_is_covered() {
    for limit in [0, 2, 1000] {
        let pages = [
            file(vec![
                validator(1, &[5, 6], &[(1, 2)]),
                validator(2, &[7], &[]),
            ]),
            file(vec![validator(1, &[8], &[(2, 3)])]),
        ];
        // The first validator is covered, the second lacks an attestation, and the third is
        // entirely in a gap.
        let minimal = file(vec![
            validator(1, &[8], &[(2, 3)]),
            validator(2, &[7], &[(4, 5)]),
            validator(3, &[9], &[(1, 9)]),
        ]);

        let (text, totals) = exported(&KeySelection::All, limit, |exporter| {
            for page in &pages {
                exporter.add_file(parse_file(page).unwrap()).unwrap();
            }
            exporter
                .cover_with_minimal(&parse_file(&minimal).unwrap())
                .unwrap();
        });
        let whole = Interchange::parse(text).unwrap();

        let of = |number: u8| &whole.validators()[&key(number).parse().unwrap()];
        assert_eq!(
            (of(1).blocks.len(), of(1).attestations.len()),
            (3, 2),
            "limit {limit}"
        );
        assert_eq!((of(2).blocks.len(), of(2).attestations.len()), (1, 1));
        assert_eq!((of(3).blocks.len(), of(3).attestations.len()), (1, 1));

        let least = Interchange::parse(serde_json::to_vec(&minimal).unwrap()).unwrap();
        let marks = |file: &Interchange| -> Vec<_> {
            let maxima = |history: HistoryImport| {
                let votes = history
                    .attestation
                    .map(|votes| (votes.max_source_epoch, votes.max_target_epoch));
                (
                    history.public_key,
                    history.block.map(|block| block.slot),
                    votes,
                )
            };
            file.reduce().into_iter().map(maxima).collect()
        };
        assert_eq!(marks(&whole), marks(&least));
        assert_eq!((totals.validators, totals.records), (3, 9));
    }
}

#[test]
fn rows_and_pages_give_the_same_bytes() {
    // The source has reached the target, so that is moved on by one: by the exporter for a history,
    // and by the node for its minimal export.
    let history = HistoryImport {
        block: Some(ImportedBlock {
            slot: 5,
            signing_root: Some(ROOT),
        }),
        ..history_from_marks(OTHER, [None, Some(4), Some(4)])
    };
    let page = file(vec![validator(1, &[5], &[])]);
    let minimal = file(vec![validator(1, &[5], &[]), validator(2, &[5], &[(4, 5)])]);

    let (from_rows, _) = exported(&KeySelection::All, 1000, |exporter| {
        exporter.add_change(&signed_block(KEY, 5)).unwrap();
        exporter.end_rows().unwrap();
        exporter.cover(&history).unwrap();
    });
    let (from_pages, _) = exported(&KeySelection::All, 1000, |exporter| {
        exporter.add_file(parse_file(&page).unwrap()).unwrap();
        exporter
            .cover_with_minimal(&parse_file(&minimal).unwrap())
            .unwrap();
    });

    let metadata = metadata();
    let expected = format!(
        r#"{{
  "metadata": {metadata},
  "data": [
    {{"pubkey":"{KEY}","signed_blocks":[{{"slot":"5","signing_root":"{ROOT}"}}],"signed_attestations":[]}},
    {{"pubkey":"{OTHER}","signed_blocks":[{{"slot":"5","signing_root":"{ROOT}"}}],"signed_attestations":[{{"source_epoch":"4","target_epoch":"5","signing_root":"{UNKNOWN}"}}]}}
  ]
}}
"#
    );
    assert_eq!(from_rows, expected);
    assert_eq!(from_pages, expected);
}

#[test]
fn a_full_buffer_is_written_before_the_export_ends() {
    let (text, totals) = exported(&KeySelection::All, 2, |exporter| {
        for slot in 1..=7 {
            exporter.add_change(&signed_block(KEY, slot)).unwrap();
            assert!(exporter.buffered <= 2);
        }
    });

    let file: File = serde_json::from_str(&text).unwrap();
    let sizes: Vec<usize> = file
        .data
        .iter()
        .map(|entry| entry.signed_blocks.len())
        .collect();
    assert_eq!(sizes, [3, 3, 1]);
    assert_eq!((totals.validators, totals.records), (1, 7));
}

#[test]
fn a_floor_speaks_for_whoever_was_named_before_it_or_after_it() {
    let changes = [
        signed_block(KEY, 5),
        Change::KeyAdded(IDLE),
        Change::Resumed(FLOOR),
        signed_block(OTHER, 60),
    ];

    let file = from_changes(&KeySelection::All, &changes);

    assert_eq!(blocks(&file, KEY), [(5, Some(ROOT)), (50, Some(UNKNOWN))]);
    assert_eq!(blocks(&file, OTHER), [(60, Some(ROOT))]);
    assert_eq!(blocks(&file, IDLE), [(50, Some(UNKNOWN))]);
    for key in [KEY, OTHER, IDLE] {
        assert_eq!(votes(&file, key), [(6, 7, Some(UNKNOWN))]);
    }
}

/// A cluster that was restored twice has two floors; what either covers must stay covered.
#[test]
fn of_several_floors_the_maxima_hold() {
    let second = Floor {
        slot: 40,
        source: 8,
        target: 9,
    };
    let changes = [
        Change::Resumed(FLOOR),
        Change::Resumed(second),
        signed_block(KEY, 5),
    ];

    let file = from_changes(&KeySelection::All, &changes);

    assert_eq!(blocks(&file, KEY), [(5, Some(ROOT)), (50, Some(UNKNOWN))]);
    assert_eq!(votes(&file, KEY), [(8, 9, Some(UNKNOWN))]);
}

#[test]
fn only_the_chosen_validators_are_in_the_file() {
    let changes = [
        signed_block(KEY, 5),
        signed_block(OTHER, 6),
        Change::Resumed(FLOOR),
    ];

    let file = from_changes(&KeySelection::These(vec![OTHER, IDLE]), &changes);

    assert_eq!(file.validators().keys().collect::<Vec<_>>(), [&OTHER]);
}
