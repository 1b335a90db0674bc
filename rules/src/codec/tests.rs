//! What stored and sent data rely on, whichever version of `rmp_serde` reads them.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use super::*;
use crate::command::{Command, CommandBatch, HistoryImport, ImportedAttestation, ImportedBlock};
use crate::primitives::{PublicKey, Root};
use crate::slashing::{AttestationMark, BlockMark, History, NewestAttestation};
use consigner_testkit::seed;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::Index;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_bytes::ByteBuf;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

/// Every shape of serde's data model.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum Value {
    Bare,
    Units((), Unit),
    Narrow(bool, u8, i16, char),
    Numbers(u64, i64),
    Wide(u128, i128),
    Floats(f32, f64),
    Text(String),
    Bytes(ByteBuf),
    Standard(Duration, IpAddr, Result<u8, ()>),
    Fields { old: Old, rest: Option<Box<Self>> },
    List(Vec<Self>),
    Map(BTreeMap<u32, Self>),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Unit;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Id([u8; 2]);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Old {
    id: Id,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct New {
    #[serde(with = "serde_bytes")]
    id: [u8; 2],
    #[serde(default)]
    added: Option<Value>,
}

const OLD: Old = Old { id: Id([0xc0, 7]) };

fn values() -> impl Strategy<Value = Value> {
    let leaves = prop_oneof![
        Just(Value::Bare),
        Just(Value::Units((), Unit)),
        any::<(bool, u8, i16, char)>().prop_map(|(a, b, c, d)| Value::Narrow(a, b, c, d)),
        (any::<(u64, i64)>(), 0..64).prop_map(|((a, b), by)| Value::Numbers(a >> by, b >> by)),
        any::<(u128, i128)>().prop_map(|(a, b)| Value::Wide(a, b)),
        (-1e9_f32..1e9, -1e99..1e99).prop_map(|(a, b)| Value::Floats(a, b)),
        any::<String>().prop_map(Value::Text),
        any::<Vec<u8>>().prop_map(|bytes| Value::Bytes(bytes.into())),
        any::<(Duration, IpAddr, Result<u8, ()>)>().prop_map(|(a, b, c)| Value::Standard(a, b, c)),
    ];

    leaves.prop_recursive(3, 16, 4, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..4).prop_map(Value::List),
            btree_map(any::<u32>(), inner.clone(), 0..4).prop_map(Value::Map),
            proptest::option::of(inner).prop_map(|rest| Value::Fields {
                old: OLD,
                rest: rest.map(Box::new),
            }),
        ]
    })
}

fn read<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    decode(bytes).ok()
}

proptest! {
    #![proptest_config(seed::cases(1024))]

    #[test]
    fn what_is_written_is_read_back_and_no_part_of_it(value in values(), cut: Index) {
        for bytes in [encode(&value), encode_named(&value)] {
            prop_assert_eq!(read(&bytes), Some(value.clone()));
            prop_assert_eq!(read::<Value>(&bytes[..cut.index(bytes.len())]), None);
        }
    }

    #[test]
    fn damaged_bytes_are_refused_or_read_as_a_value(value in values(), damage: [(Index, u8); 16]) {
        for (place, byte) in damage {
            for mut bytes in [encode(&value), encode_named(&value)] {
                *place.get_mut(&mut bytes) = byte;

                // Compared as text, because a damaged float may be NaN.
                if let Some(damaged) = read::<Value>(&bytes) {
                    let again = read::<Value>(&encode(&damaged));
                    prop_assert_eq!(format!("{:?}", Some(damaged)), format!("{again:?}"));
                }
            }
        }
    }

    #[test]
    fn an_unknown_field_is_skipped_only_if_it_has_a_name(added in values()) {
        let new = New { id: OLD.id.0, added: Some(added) };

        prop_assert_eq!(read(&encode_named(&new)), Some(OLD));
        prop_assert_eq!(read::<Old>(&encode(&new)), None);
    }
}

#[test]
fn a_missing_field_gets_its_default() {
    for bytes in [encode(&OLD), encode_named(&OLD)] {
        let expected = New {
            id: OLD.id.0,
            added: None,
        };
        assert_eq!(read(&bytes), Some(expected));
    }
}

#[test]
fn a_surplus_entry_is_not_taken_for_the_next_value() {
    // A pair, of which only the first half is there: an array of three.
    assert_eq!(
        read::<(Id, u8)>(&[FORMAT_VERSION, 0x92, 0x93, 1, 2, 3]),
        None
    );

    // The same with a byte string of three.
    assert_eq!(
        read::<(Id, u8)>(&[FORMAT_VERSION, 0x92, 0xc4, 3, 1, 2, 3]),
        None
    );
}

#[test]
fn every_width_of_a_length_is_read() {
    for length in [0, 15, 16, 31, 32, 255, 256, 65_535, 65_536] {
        let value = (
            "x".repeat(length),
            ByteBuf::from(vec![0xc1; length]),
            vec![true; length],
            (0..length).map(|key| (key, ())).collect::<BTreeMap<_, _>>(),
        );
        assert_eq!(read(&encode(&value)), Some(value));
    }
}

#[test]
fn only_an_unknown_variant_points_to_a_newer_release() {
    let error = |bytes: Vec<u8>| decode::<Value>(&bytes).unwrap_err();

    assert!(error(encode(&"Later")).is_newer());
    assert!(error(encode(&BTreeMap::from([("List", ["Later"])]))).is_newer());
    assert!(error(encode(&BTreeMap::from([("Later", 7)]))).is_newer());
    assert!(!error(encode(&"Text")).is_newer());
    assert!(!error(encode(&BTreeMap::from([("Bare", 7)]))).is_newer());
}

#[test]
fn nesting_is_limited_and_breadth_is_not() {
    let nested = |depth| [vec![FORMAT_VERSION], vec![0x91; depth], vec![0]].concat();

    assert!(decode::<IgnoredAny>(&nested(DEPTH_MAX)).is_ok());
    assert!(matches!(
        decode::<IgnoredAny>(&nested(DEPTH_MAX + 1)),
        Err(DecodeError::Malformed(_))
    ));

    let broad = vec![Value::List(vec![Value::Bare]); 2 * DEPTH_MAX];
    assert_eq!(read(&encode(&broad)), Some(broad));
}

#[test]
fn what_is_no_record_is_refused_with_the_reason() {
    let bytes = encode(&7_u64);
    assert_eq!(decode::<u64>(&bytes).unwrap(), 7);

    assert!(matches!(decode::<u64>(&[]), Err(DecodeError::Empty)));
    assert!(matches!(
        decode::<u64>(&[2, 7]),
        Err(DecodeError::Version { found: 2 })
    ));
    assert!(matches!(
        decode::<u64>(&[0, 7]),
        Err(DecodeError::Version { found: 0 })
    ));
    assert!(matches!(
        decode::<u64>(&bytes[..1]),
        Err(DecodeError::Malformed(_))
    ));
    assert!(matches!(
        decode::<u64>(&[1, 7, 7, 7]),
        Err(DecodeError::Trailing(2))
    ));
}

#[test]
fn a_length_without_bytes_behind_it_allocates_nothing_and_fails() {
    // An array, a text and a byte string that claim 4 GiB each.
    for marker in [0xdd, 0xdb, 0xc6] {
        let bytes = [FORMAT_VERSION, marker, 0xff, 0xff, 0xff, 0xff];
        assert!(decode::<CommandBatch>(&bytes).is_err());
        assert!(decode::<Vec<u8>>(&bytes).is_err());
        assert!(decode::<String>(&bytes).is_err());
        assert!(decode::<PublicKey>(&bytes).is_err());
    }

    let mut deep = vec![0x91; 100_000];
    deep.insert(0, FORMAT_VERSION);
    assert!(decode::<CommandBatch>(&deep).is_err());
}

/// Format 1 is stored on disk: these bytes must stay readable as long as the table above lists
/// it.
#[test]
fn format_1_is_pinned() {
    let history = History {
        block: Some(BlockMark {
            max_slot: 7,
            signed_root: None,
        }),
        attestation: Some(AttestationMark {
            max_source: 3,
            max_target: 300,
            newest: Some(NewestAttestation {
                source: 3,
                root: Root([0xaa; 32]),
            }),
        }),
    };

    let expected = format!("01929207c09303cd012c9203c420{}", "aa".repeat(32));
    assert_eq!(hex::encode(encode(&history)), expected);
    assert_eq!(
        decode::<History>(&hex::decode(expected).unwrap()).unwrap(),
        history
    );

    let import = HistoryImport {
        public_key: PublicKey([1; 48]),
        block: Some(ImportedBlock {
            slot: 9,
            signing_root: Some(Root([0xbb; 32])),
        }),
        attestation: Some(ImportedAttestation {
            max_source_epoch: 1,
            max_target_epoch: 2,
            at_max_target: None,
        }),
    };
    let commands = vec![Command::ImportHistory(import), Command::RenewPolicy];
    let batch = CommandBatch {
        proposed_at_ms: 1,
        checkpoint: None,
        commands,
    };

    let name = hex::encode("ImportHistory");
    let key = "01".repeat(48);
    let root = "bb".repeat(32);
    let renew = hex::encode("RenewPolicy");
    let expected = format!("019301c09281ad{name}93c430{key}9209c420{root}930102c0ab{renew}");
    assert_eq!(hex::encode(encode(&batch)), expected);
}
