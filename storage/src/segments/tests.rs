//! The pinned format, damaged segments, and the reader.

use std::path::Path;
use std::sync::Arc;

use consigner_rules::archive::ArchiveCursor;
use consigner_rules::primitives::ClusterId;
use consigner_rules::{Change, codec};

use super::format::{BLOCK_HEADER, BLOCK_PLAIN_MAX, BlockHeader, Extent, Header};
use super::*;
use crate::disk::{self, Disk, SimDisk};

const CLUSTER_ID: ClusterId = ClusterId([9; 16]);
const DIR: &str = "/archive";

fn row(index: u64) -> Vec<u8> {
    codec::encode(&(index * 1000, vec![Change::PolicyRenewed(index)]))
}

fn sim() -> SimDisk {
    let sim = SimDisk::new(1);
    sim.create_dir(Path::new(DIR)).unwrap();
    sim
}

fn write(sim: &SimDisk, cursor: ArchiveCursor, after: u64, upto: u64) -> ArchiveCursor {
    let mut writer = SegmentWriter::begin(sim, Path::new(DIR), CLUSTER_ID, cursor, after).unwrap();
    for index in after + 1..=upto {
        writer.add(index, &row(index)).unwrap();
    }
    let name = writer.finish(upto).unwrap();
    Segment::open(sim, Path::new(DIR), &name, &CLUSTER_ID)
        .unwrap()
        .info
        .end
}

fn reader(sim: &SimDisk) -> SegmentReader {
    SegmentReader::open_on(Arc::new(sim.clone()), Path::new(DIR), &CLUSTER_ID).unwrap()
}

#[test]
fn rows_are_read_from_outside_and_damage_is_reported() {
    let sim = sim();
    let mut cursor = ArchiveCursor::begin(&CLUSTER_ID);
    for (after, upto) in [(0, 10), (10, 20), (25, 30)] {
        cursor = write(&sim, cursor, after, upto);
    }

    let rows: Vec<Row> = reader(&sim).map(Result::unwrap).collect();
    assert_eq!(
        rows.iter().map(|(index, _)| *index).collect::<Vec<_>>(),
        (1..=20).chain(26..=30).collect::<Vec<_>>()
    );
    assert!(rows.iter().all(|(index, found)| *found == row(*index)));
    assert_eq!(reader(&sim).holes().as_slice(), [(20, 25)]);
    assert_eq!(reader(&sim).entries(), 25);

    let mut progress = Vec::new();
    let report = verify_on(&sim, Path::new(DIR), &CLUSTER_ID, &mut |done, total| {
        progress.push((done, total))
    })
    .unwrap();
    assert_eq!(
        (report.mark, report.holes.as_slice(), report.damaged.len()),
        (cursor, &[(20, 25)][..], 0)
    );
    assert!(
        progress
            .last()
            .is_some_and(|(done, total)| done <= total && *done > 0)
    );

    let path = Path::new(DIR).join("00000000000000000010-00000000000000000020.seg");
    sim.corrupt(&path, |bytes| bytes[200] ^= 1).unwrap();
    let mut reader = reader(&sim);
    let rows = reader.by_ref().map(Result::unwrap).count();
    let faults = reader.faults();
    assert_eq!((rows, faults.len()), (15, 1), "{faults:?}");
    assert_eq!((faults[0].after, faults[0].upto), (10, 20));
}

/// Two valid files with different rows for the same entry.
#[test]
fn files_that_contradict_each_other_are_named() {
    let sim = sim();
    let begin = ArchiveCursor::begin(&CLUSTER_ID);
    write(&sim, begin, 0, 10);
    let mut writer = SegmentWriter::begin(&sim, Path::new(DIR), CLUSTER_ID, begin, 5).unwrap();
    writer.add(8, &row(80)).unwrap();
    writer.finish(12).unwrap();

    let report = verify_on(&sim, Path::new(DIR), &CLUSTER_ID, &mut |_, _| {}).unwrap();
    assert!(
        report
            .damaged
            .iter()
            .any(|fault| fault.why.contains("log index 8")),
        "{report:?}"
    );

    let error = reader(&sim).find_map(Result::err);
    assert!(
        matches!(error, Some(SegmentError::Conflict(8))),
        "{error:?}"
    );
}

/// A segment of another chain under the right name.
#[test]
fn a_file_that_does_not_continue_the_one_before_is_named() {
    let sim = sim();
    write(&sim, ArchiveCursor::begin(&CLUSTER_ID), 0, 10);
    let other = ArchiveCursor {
        index: 10,
        ..ArchiveCursor::begin(&CLUSTER_ID)
    };
    write(&sim, other, 10, 20);

    let report = verify_on(&sim, Path::new(DIR), &CLUSTER_ID, &mut |_, _| {}).unwrap();
    assert!(
        report
            .damaged
            .iter()
            .any(|fault| fault.why.contains("does not continue")),
        "{report:?}"
    );
}

#[test]
fn a_segment_that_goes_away_while_it_is_read_is_passed_over() {
    let sim = sim();
    let mut cursor = ArchiveCursor::begin(&CLUSTER_ID);
    for (after, upto) in [(0, 10), (10, 20), (20, 30)] {
        cursor = write(&sim, cursor, after, upto);
    }
    let reader = reader(&sim);

    sim.remove(&Path::new(DIR).join("00000000000000000000-00000000000000000010.seg"))
        .unwrap();

    let rows: Vec<u64> = reader.map(|row| row.unwrap().0).collect();
    assert_eq!(rows, (11..=30).collect::<Vec<_>>());
}

#[test]
fn a_bomb_is_not_unpacked() {
    let header = Header {
        cluster_id: CLUSTER_ID,
        before: ArchiveCursor::begin(&CLUSTER_ID),
        gap_from: 0,
    };
    let content = zstd::bulk::compress(&vec![0; 64 * 1024 * 1024], 3).unwrap();
    let extent = Extent {
        first: 1,
        last: 1,
        entries: 1,
    };
    let block = |plain| BlockHeader {
        compressed: content.len(),
        plain,
        extent,
        number: 0,
    };

    let honest = block(64 * 1024 * 1024).encode(&header, &content);
    let refused = BlockHeader::decode(&honest).unwrap_err();
    assert!(refused.contains("67108864"), "{refused}");

    let lying = block(BLOCK_PLAIN_MAX).encode(&header, &content);
    assert_eq!(lying.len(), BLOCK_HEADER);
    let refused = BlockHeader::decode(&lying)
        .unwrap()
        .open(&header, &lying, &content)
        .unwrap_err();
    assert!(refused.contains("zstd"), "{refused}");
}

/// Changing any byte of a small segment is detected, and never yields a different row.
#[test]
fn no_changed_byte_goes_unnoticed() {
    let sim = sim();
    write(&sim, ArchiveCursor::begin(&CLUSTER_ID), 0, 3);
    let path = Path::new(DIR).join("00000000000000000000-00000000000000000003.seg");
    let good = disk::read_file(&sim, &path).unwrap();

    for at in 0..good.len() {
        sim.corrupt(&path, |bytes| {
            bytes.clone_from(&good);
            bytes[at] ^= 0x20;
        })
        .unwrap();

        let report = verify_on(&sim, Path::new(DIR), &CLUSTER_ID, &mut |_, _| {}).unwrap();
        assert!(!report.damaged.is_empty(), "byte {at} of {}", good.len());
        let rows = reader(&sim).filter_map(Result::ok);
        assert!(
            { rows }.all(|(index, found)| found == row(index)),
            "byte {at}"
        );
    }
}

/// A file of format 1 as the first version wrote it: every later version reads it.
#[test]
fn format_1_is_pinned() {
    let path = Path::new(DIR).join("00000000000000000005-00000000000000000009.seg");
    let pinned = hex::decode(PINNED.concat()).unwrap();

    // The current writer produces the same bytes, except for differences between zstd versions.
    let again = sim();
    let cursor = ArchiveCursor {
        index: 5,
        rows: 4,
        ..ArchiveCursor::begin(&CLUSTER_ID)
    };
    let mut writer = SegmentWriter::begin(&again, Path::new(DIR), CLUSTER_ID, cursor, 5).unwrap();
    writer.add(7, &row(7)).unwrap();
    writer.add(8, &row(8)).unwrap();
    writer.finish(9).unwrap();

    let written = disk::read_file(&again, &path).unwrap();
    let ends = |bytes: &[u8]| {
        (
            bytes[..128].to_vec(),
            bytes[bytes.len() - 192..][24..128].to_vec(),
        )
    };
    assert_eq!(
        ends(&written),
        ends(&pinned),
        "header, and what the footer says of the rows: {}",
        hex::encode(&written)
    );

    let sim = sim();
    disk::write_file_durably(&sim, &path, &pinned).unwrap();
    let rows: Vec<Row> = reader(&sim).map(Result::unwrap).collect();
    assert_eq!(rows, [(7, row(7)), (8, row(8))]);

    let report = verify_on(&sim, Path::new(DIR), &CLUSTER_ID, &mut |_, _| {}).unwrap();
    assert_eq!(
        (
            report.damaged.len(),
            report.holes.as_slice(),
            report.mark.index
        ),
        (0, &[(0, 5)][..], 9),
        "{report:?}"
    );
}

const PINNED: [&str; 10] = [
    "434e53474e61726301000000000000000909090909090909090909090909090905000000000000000500000000000000",
    "04000000000000004f416d61f8a7e1214a0a6a28d2d038dabae7e5795a194c26161b8ad9be6846ec0000000000000000",
    "000000000000000000000000000000000000000000000000000000001c18152153626c6b370000004400000002000000",
    "0700000000000000080000000000000000000000611913a328b52ffd204475010014020700160000000192cd1b589181",
    "ad506f6c69637952656e657765640708001f400804000061513900861b00168000000000000000070000000000000008",
    "000000000000000200000000000000434e53474e6172650100000001000000df00000000000000050000000000000009",
    "0000000000000002000000000000000600000000000000cf4ce7358475552eeb15a0deebadfa5760132655ea09d8277a",
    "ea746ab2f4af57581b000000000000401f000000000000440000000000000007000000000000000800000000000000bf",
    "01000000000000faf38f3bc759cd3cd319efbdf72402ce7fb3a5e784ecf4fea2298edfae0d7ba7a08deff30000000000",
    "0000000000000000000000f7138505",
];
