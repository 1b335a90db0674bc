//! Parsers that the history endpoints share: key lists in a query or a body, and numbers as decimal
//! text.

use crate::query::pairs;
use crate::wire::Number;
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

impl Number {
    /// The value; `field` names it in the error.
    pub(super) fn read(&self, field: &str) -> Result<u64, String> {
        match self {
            Self::Whole(number) => Ok(*number),
            Self::Text(text) => parse_decimal(field, text),
        }
    }
}

/// Parses a decimal number; `field` names it in the error.
pub(super) fn parse_decimal(field: &str, text: &str) -> Result<u64, String> {
    // `u64::from_str` alone would also accept a leading `+`.
    let is_digits = text.bytes().all(|byte| byte.is_ascii_digit());
    match text.parse::<u64>() {
        Ok(number) if is_digits => Ok(number),
        Ok(_) | Err(_) => Err(format!(
            "{field}: {text:?} is not an unsigned 64-bit number"
        )),
    }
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

    #[test]
    fn numbers_are_decimal_and_fit_64_bits() {
        assert_eq!(Number::Whole(7).read("slot"), Ok(7));
        assert_eq!(
            Number::Text("18446744073709551615".into()).read("slot"),
            Ok(u64::MAX)
        );

        for text in ["+1", "-1", "", "0x1", "1.0", "18446744073709551616"] {
            assert!(
                Number::Text(text.into())
                    .read("slot")
                    .unwrap_err()
                    .contains("slot"),
                "{text}"
            );
        }
    }
}
