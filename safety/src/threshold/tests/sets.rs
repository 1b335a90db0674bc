//! Sizes, sets of holders, and the positions of shares.

use super::*;
use serde::de::IntoDeserializer;
use serde::de::value::Error;

#[test]
fn the_threshold_is_two_thirds_rounded_up() {
    assert_eq!(HOLDERS.map(threshold).collect::<Vec<_>>(), [2, 3, 4, 4, 5]);
}

#[test]
fn a_set_decodes_only_from_three_to_seven_different_ids() {
    let decode = |numbers: &[u8]| {
        let ids: Vec<_> = numbers
            .iter()
            .map(|number| id(*number).to_string())
            .collect();
        HolderSet::deserialize(ids.into_deserializer()).map_err(|error: Error| error.to_string())
    };

    assert_eq!(decode(&[2, 0, 1]).ok(), import(0, 0..3).next);
    assert_eq!(decode(&[0, 1, 2, 3, 4, 5, 6]).unwrap().ids().len(), 7);
    for (numbers, error) in [
        (&[][..], BadSet::Size(0)),
        (&[0, 1], BadSet::Size(2)),
        (&[0, 1, 2, 3, 4, 5, 6, 7], BadSet::Size(8)),
        (&[0, 1, 2, 1], BadSet::Twice(id(1))),
    ] {
        assert_eq!(decode(numbers), Err(error.to_string()));
    }
}

/// The share at position 0 would be the key.
#[test]
fn positions_count_from_one_in_the_order_of_the_ids() {
    for holders in 3..=7 {
        let order = import(NOW_MS, (0..holders).rev());
        for number in 0..holders {
            let expected = ShareId {
                dealing: order.id,
                holders,
                position: number + 1,
            };
            assert_eq!(order.share_of(id(number)), Some(expected));
        }
        assert_eq!(order.share_of(id(holders)), None);
    }
    assert_eq!(deletion(NOW_MS).share_of(id(0)), None);
}
