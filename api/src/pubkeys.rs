//! The list of public keys in the body of a deletion.

use crate::error::ApiError;
use crate::secrets;
use consigner_rules::PublicKey;
use consigner_wire::DeleteKeys;

/// The most characters of an invalid key that an error quotes: a little more than a valid one has.
const QUOTED_MAX: usize = 110;

/// Parses `{"pubkeys": ["0x..", ..]}`. A malformed item has an error of its own, so that it does not
/// keep the other keys from being deleted. If all items are malformed, the request is.
pub(crate) fn read(body: &[u8]) -> Result<Vec<Result<PublicKey, String>>, ApiError> {
    let DeleteKeys { pubkeys } = secrets::parse(body, "{\"pubkeys\": [\"0x..\", ..]}")?;
    let parsed = pubkeys.iter().enumerate().map(|(index, text)| {
        parse(text).map_err(|reason| format!("pubkeys[{index}] {}: {reason}", quoted(text)))
    });
    let items: Vec<_> = parsed.collect();

    match items.first() {
        Some(Err(reason)) if items.iter().all(Result::is_err) => {
            Err(ApiError::BadRequest(reason.clone()))
        }
        Some(_) | None => Ok(items),
    }
}

/// A public key, also without `0x` as in a keystore.
pub(crate) fn parse(text: &str) -> Result<PublicKey, String> {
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
    fn a_malformed_key_spoils_no_other() {
        let digits = "aB".repeat(48);
        let good = Ok(PublicKey([0xab; 48]));
        let body = format!("{{\"pubkeys\":[\"0x{digits}\", \"{digits}\"], \"more\": 1}}");
        assert_eq!(read(body.as_bytes()).unwrap(), [good.clone(), good.clone()]);

        for (wrong, named) in [
            (format!("0x{digits}00"), "expected 48 bytes"),
            ("0x".to_owned() + &"zz".repeat(48), "not hexadecimal"),
            ("é".repeat(5000), "..."),
        ] {
            let body = format!("{{\"pubkeys\":[\"0x{digits}\", \"{wrong}\"]}}");
            let keys = read(body.as_bytes()).unwrap();
            assert_eq!(keys[0], good);
            let text = keys[1].as_ref().unwrap_err();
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
            "{\"pubkeys\":[\"0x12\",\"hello\"]}",
            "{\"pubkeys\":[],\"pubkeys\":[]}",
        ] {
            assert!(read(wrong.as_bytes()).is_err(), "{wrong}");
        }
    }
}
