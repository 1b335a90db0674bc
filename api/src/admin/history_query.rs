//! Parsers that the history endpoints share: key lists in a query or a body, and numbers as decimal
//! text.

use crate::query::pairs;
use consigner_rules::PublicKey;
use std::collections::BTreeSet;

/// Adds the keys in the value of one `pubkeys=` parameter to `keys`.
pub(super) fn add_keys(keys: &mut Option<BTreeSet<PublicKey>>, value: &str) -> Result<(), String> {
    // The comma is the only character in a key list that clients percent-encode.
    let list = value.replace("%2C", ",").replace("%2c", ",");
    for text in list.split(',').filter(|text| !text.is_empty()) {
        let key = text
            .parse()
            .map_err(|error| format!("pubkeys: {text:?} is not a BLS public key: {error}"))?;
        keys.get_or_insert_with(BTreeSet::new).insert(key);
    }

    if keys.is_none() {
        return Err("pubkeys: no key given; omit the parameter to select all keys".to_owned());
    }
    Ok(())
}

/// Parses a query whose only parameter is `pubkeys=`; `None` if that is absent.
pub(super) fn parse_key_filter(query: &str) -> Result<Option<BTreeSet<PublicKey>>, String> {
    let mut keys = None;
    for (name, value) in pairs(query) {
        if name != "pubkeys" {
            return Err(format!(
                "query parameter {name:?} is unknown; the only supported parameter is \"pubkeys\""
            ));
        }
        add_keys(&mut keys, value)?;
    }
    Ok(keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_listed_with_commas_escaped_or_not() {
        let one = PublicKey([1; 48]);
        let two = PublicKey([2; 48]);
        assert_eq!(parse_key_filter("").unwrap(), None);

        for query in [
            format!("pubkeys={one},{two}"),
            format!("pubkeys={one}%2C{two}"),
            format!("pubkeys={one}&pubkeys={two}"),
        ] {
            assert_eq!(
                parse_key_filter(&query).unwrap(),
                Some(BTreeSet::from([one, two])),
                "{query}"
            );
        }
    }

    #[test]
    fn what_is_not_understood_never_means_everything() {
        for query in [
            "pubkey=0x00",
            "pubkeys=0x00",
            "pubkeys=",
            "pubkeys",
            "pubkeys=,",
        ] {
            assert!(parse_key_filter(query).is_err(), "{query}");
        }
    }
}
