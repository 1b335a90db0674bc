use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc;

use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;
use consigner_rules::state::Record;
use consigner_testkit::files::read_tree;

use super::{
    Content, DAMAGED, MAGIC, SHA256_OUTPUT_LEN, Survivor, decode, encode, is_intact_newer_format,
};
use crate::disk::RealDisk;
use crate::identity::{DataDir, NodeIdentity};
use crate::log::{LogPosition, Wal, WalOptions};

const IDENTITY: NodeIdentity = NodeIdentity {
    node_id: 3,
    cluster_id: [7; 16],
};

fn content() -> (Vec<u8>, Content) {
    let records: Vec<_> = (0..5_u8)
        .map(|byte| (vec![byte; 4], vec![byte; 40]))
        .collect();
    let bytes = encode(
        b"description",
        records
            .iter()
            .cloned()
            .map(|(key, value)| Record { key, value }),
    );

    (
        bytes,
        Content {
            meta: b"description".to_vec(),
            records,
        },
    )
}

#[test]
fn what_was_written_is_read() {
    let (bytes, expected) = content();
    assert!(decode(&bytes).unwrap() == expected);

    let empty = decode(&encode(b"", [])).unwrap();
    assert!(empty.meta.is_empty() && empty.records.is_empty());
}

#[test]
fn every_flipped_bit_and_every_cut_is_found() {
    let (bytes, _) = content();

    for bit in 0..bytes.len() * 8 {
        let mut damaged = bytes.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        let expected = match bit / 8 {
            0..8 => "not a backup".to_owned(),
            8..12 => format!("has format {};", 1_u32 ^ (1 << (bit - 64))),
            _ => DAMAGED.to_owned(),
        };

        assert!(
            decode(&damaged)
                .err()
                .unwrap()
                .to_string()
                .contains(&expected),
            "bit {bit}"
        );
    }

    for cut in 0..bytes.len() {
        assert!(decode(&bytes[..cut]).is_err(), "cut at {cut}");
    }
}

#[test]
fn lengths_that_do_not_fit_are_refused_although_the_checksum_does() {
    let forge = |count: u64, tail: &[u8]| {
        let mut bytes = b"CNSGNbks".to_vec();
        bytes.extend([1, 0, 0, 0, 0, 0, 0, 0]);
        bytes.extend(count.to_le_bytes());
        bytes.extend(tail);
        let sum = digest(&SHA256, &bytes);
        bytes.extend(sum.as_ref());
        bytes
    };

    assert!(decode(&forge(0, &[])).is_ok());
    for (count, tail) in [
        (1, &[][..]),
        (u64::MAX, &[]),
        (0, &[1]),
        (1, &[0xff, 0xff, 0xff, 0xff, 1]),
    ] {
        assert!(
            decode(&forge(count, tail))
                .err()
                .unwrap()
                .to_string()
                .contains("malformed"),
            "{count} {tail:?}"
        );
    }
}

fn append(wal: &Wal, index: u64, payload: &[u8]) {
    let (done, completion) = mpsc::channel();
    let entry = (
        LogPosition {
            term: 1,
            node: 3,
            index,
        },
        Bytes::copy_from_slice(payload),
    );
    wal.append(
        vec![entry],
        Box::new(move |result| done.send(result).unwrap()),
    );
    completion.recv().unwrap().unwrap();
}

fn refusal(dir: &Path) -> String {
    Survivor::open(dir).unwrap_err().to_string()
}

#[test]
fn a_survivor_is_read_to_its_end_and_stays_as_it_is() {
    let dir = tempfile::tempdir().unwrap();
    let data = DataDir::open(Arc::new(RealDisk), dir.path(), IDENTITY).unwrap();
    let wal = data.open_wal(WalOptions::default()).unwrap();
    for index in 0..3 {
        append(&wal, index, &[index as u8; 100]);
    }
    let position = LogPosition {
        term: 1,
        node: 3,
        index: 1,
    };
    data.open_snapshots()
        .unwrap()
        .write(Some(position), b"meta", b"body")
        .unwrap();

    assert!(refusal(dir.path()).contains("is in use: stop the node first"));
    drop((wal, data));

    // A torn tail: opening the log cuts it, but only in memory.
    let segment = read_tree(dir.path())
        .into_keys()
        .find(|path| path.extension().is_some_and(|end| end == "wal"))
        .unwrap();
    let mut bytes = std::fs::read(&segment).unwrap();
    let end = bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    let torn = end.next_multiple_of(512);
    bytes[torn..torn + 40].fill(0xee);
    std::fs::write(&segment, bytes).unwrap();
    let before = read_tree(dir.path());

    let survivor = Survivor::open(dir.path()).unwrap();
    assert_eq!(survivor.identity, IDENTITY);
    let entries = survivor.wal.read(.., usize::MAX).unwrap();
    assert_eq!(
        entries
            .iter()
            .map(|(position, _)| position.index)
            .collect::<Vec<_>>(),
        [0, 1, 2]
    );

    let snapshot = survivor.snapshots.latest().unwrap().unwrap();
    assert_eq!(
        (snapshot.info.position, snapshot.body.as_slice()),
        (Some(position), b"body".as_slice())
    );

    drop(survivor);
    assert!(read_tree(dir.path()) == before, "nothing was repaired");

    // The node itself finds its files unchanged.
    let data = DataDir::open(Arc::new(RealDisk), dir.path(), IDENTITY).unwrap();
    assert_eq!(data.open_wal(WalOptions::default()).unwrap().entries(), 3);
}

#[test]
fn what_is_no_data_directory_is_named() {
    let dir = tempfile::tempdir().unwrap();

    let refused = refusal(dir.path());
    assert!(
        refused.contains("is not the data directory of a node"),
        "{refused}"
    );
    assert_eq!(
        std::fs::read_dir(dir.path()).unwrap().count(),
        0,
        "nothing was made"
    );

    drop(DataDir::open(Arc::new(RealDisk), dir.path(), IDENTITY).unwrap());
    let marker = dir.path().join("initialized");
    let text = std::fs::read_to_string(&marker).unwrap();
    for (from, to, reason) in [
        ("node 3", "node 4", "checksum"),
        ("format 1", "format 9", "format 9"),
    ] {
        std::fs::write(&marker, text.replace(from, to)).unwrap();
        let refused = refusal(dir.path());
        assert!(refused.contains(reason), "{refused}");
    }

    std::fs::write(&marker, &text).unwrap();
    for entry in std::fs::read_dir(dir.path().join("log")).unwrap() {
        std::fs::remove_file(entry.unwrap().path()).unwrap();
    }
    assert!(refusal(dir.path()).contains("its log is lost"));
}

#[test]
fn only_its_checksum_tells_a_newer_format_from_a_damaged_version() {
    let mut bytes = encode(b"meta", []);
    assert!(!is_intact_newer_format(&bytes));

    bytes[MAGIC.len()] += 1;
    assert!(!is_intact_newer_format(&bytes));

    bytes.truncate(bytes.len() - SHA256_OUTPUT_LEN);
    let sum = digest(&SHA256, &bytes);
    bytes.extend_from_slice(sum.as_ref());
    assert!(is_intact_newer_format(&bytes));
    assert!((0..bytes.len()).all(|cut| !is_intact_newer_format(&bytes[..cut])));
}
