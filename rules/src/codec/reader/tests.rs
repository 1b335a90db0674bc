//! Compares the reader with that of `rmp_serde`, which 0.1 and 0.2 read their data with.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use super::DEPTH_MAX;
use crate::codec::{DecodeError, FORMAT_VERSION, decode, encode, encode_named};
use consigner_testkit::seed;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::Index;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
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

fn as_released<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let mut body = bytes.strip_prefix(&[FORMAT_VERSION])?;
    let value = rmp_serde::from_read(&mut body).ok()?;
    body.is_empty().then_some(value)
}

/// What both readers make of `bytes`.
fn agreed<T: DeserializeOwned + PartialEq + std::fmt::Debug>(bytes: &[u8]) -> Option<T> {
    let value = decode(bytes).ok();
    assert_eq!(value, as_released(bytes));
    value
}

proptest! {
    #![proptest_config(seed::cases(1024))]

    #[test]
    fn what_is_written_is_read_back_and_no_part_of_it(value in values(), cut: Index) {
        for bytes in [encode(&value), encode_named(&value)] {
            prop_assert_eq!(agreed(&bytes), Some(value.clone()));
            prop_assert_eq!(agreed::<Value>(&bytes[..cut.index(bytes.len())]), None);
        }
    }

    #[test]
    fn damaged_bytes_are_refused_or_read_as_before(value in values(), damage: [(Index, u8); 16]) {
        for (place, byte) in damage {
            for mut bytes in [encode(&value), encode_named(&value)] {
                *place.get_mut(&mut bytes) = byte;

                // Compared as text, because a damaged float may be NaN.
                if let Ok(read) = decode::<Value>(&bytes) {
                    let before = as_released::<Value>(&bytes);
                    prop_assert_eq!(format!("{:?}", Some(read)), format!("{before:?}"));
                }
            }
        }
    }

    #[test]
    fn an_unknown_field_is_skipped_only_if_it_has_a_name(added in values()) {
        let new = New { id: OLD.id.0, added: Some(added) };

        prop_assert_eq!(agreed(&encode_named(&new)), Some(OLD));
        prop_assert_eq!(agreed::<Old>(&encode(&new)), None);
    }
}

#[test]
fn a_missing_field_gets_its_default() {
    for bytes in [encode(&OLD), encode_named(&OLD)] {
        let expected = New {
            id: OLD.id.0,
            added: None,
        };
        assert_eq!(agreed(&bytes), Some(expected));
    }
}

#[test]
fn a_surplus_entry_is_not_taken_for_the_next_value() {
    // A pair, of which only the first half is there: an array of three.
    assert_eq!(
        agreed::<(Id, u8)>(&[FORMAT_VERSION, 0x92, 0x93, 1, 2, 3]),
        None
    );

    let bytes = encode(&ByteBuf::from([1, 2, 3]));
    assert!(decode::<Id>(&bytes).is_err());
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
        assert_eq!(agreed(&encode(&value)), Some(value));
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
    assert_eq!(agreed(&encode(&broad)), Some(broad));
}
