//! The list of public keys in the body of a deletion.

use crate::error::ApiError;
use crate::secrets;
use crate::wire::DeleteKeys;
use consigner_rules::PublicKey;

/// The most characters of an invalid key that an error quotes: a little more than a valid one has.
const QUOTED_MAX: usize = 110;

/// Parses `{"pubkeys": ["0x..", ..]}`. The error names the first item that does not match the
/// specification's pattern.
pub(crate) fn read(body: &[u8]) -> Result<Vec<PublicKey>, ApiError> {
    let DeleteKeys { pubkeys } = secrets::parse(body, "{\"pubkeys\": [\"0x..\", ..]}")?;
    let parsed = pubkeys.iter().enumerate().map(|(index, text)| {
        parse(text).map_err(|reason| {
            ApiError::BadRequest(format!("pubkeys[{index}] {}: {reason}", quoted(text)))
        })
    });
    parsed.collect()
}

/// A public key exactly as the specification writes it.
pub(crate) fn parse(text: &str) -> Result<PublicKey, String> {
    if !text.starts_with("0x") {
        return Err("must begin with 0x".to_owned());
    }

    text.parse()
        .map_err(|error: consigner_rules::primitives::HexError| error.to_string())
}

fn quoted(text: &str) -> String {
    let mut short: String = text.chars().take(QUOTED_MAX).collect();
    if short.len() < text.len() {
        short.push_str("...");
    }
    format!("{short:?}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_written_as_the_specification_does() {
        let digits = "aB".repeat(48);
        let keys =
            read(format!("{{\"pubkeys\":[\"0x{digits}\"], \"more\": 1}}").as_bytes()).unwrap();
        assert_eq!(keys, [PublicKey([0xab; 48])]);

        for (wrong, named) in [
            (digits.clone(), "must begin with 0x"),
            (format!("0X{digits}"), "must begin with 0x"),
            (format!("0x{digits}00"), "expected 48 bytes"),
            ("0x".to_owned() + &"zz".repeat(48), "not hexadecimal"),
            ("é".repeat(5000), "..."),
        ] {
            let error = read(format!("{{\"pubkeys\":[\"0x{digits}\", \"{wrong}\"]}}").as_bytes())
                .unwrap_err();
            let text = error.to_string();
            assert!(
                text.starts_with("pubkeys[1] ") && text.contains(named) && text.len() < 600,
                "{text}"
            );
        }

        for wrong in [
            "",
            "[]",
            "{}",
            "{\"pubkeys\":null}",
            "{\"pubkeys\":[1]}",
            "{\"pubkeys\":[],\"pubkeys\":[]}",
        ] {
            assert!(read(wrong.as_bytes()).is_err(), "{wrong}");
        }
    }
}
