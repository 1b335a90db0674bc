//! The `{identifier}` of a path: a public key in hexadecimal, in either case, with or without `0x`.
//!
//! Only the syntax is checked (400). A key that is not on the curve is simply unknown (404).

use crate::error::ApiError;
use axum::extract::Path;
use axum::extract::rejection::PathRejection;
use consigner_rules::PublicKey;

/// How many characters of an invalid identifier an error quotes: slightly more than the length of a
/// valid one.
const QUOTED_MAX: usize = 100;

pub(super) fn parse_public_key(
    identifier: Result<Path<String>, PathRejection>,
) -> Result<PublicKey, ApiError> {
    let Path(text) = identifier
        .map_err(|error| ApiError::BadRequest(format!("identifier: {}", error.body_text())))?;
    parse(&text).map_err(ApiError::BadRequest)
}

fn parse(text: &str) -> Result<PublicKey, String> {
    text.parse().map_err(|error| {
        let mut quoted: String = text.chars().take(QUOTED_MAX).collect();
        if quoted.len() < text.len() {
            quoted.push_str("...");
        }
        format!("identifier {quoted:?} is not a BLS public key: {error}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn case_and_prefix_do_not_matter() {
        let expected = PublicKey([0xab; 48]);
        for text in [
            "ab".repeat(48),
            "AB".repeat(48),
            format!("0x{}", "aB".repeat(48)),
            format!("0X{}", "Ab".repeat(48)),
        ] {
            assert_eq!(parse(&text).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn wrong_identifiers_are_named() {
        let cases = [
            (
                "",
                "identifier \"\" is not a BLS public key: expected 48 bytes of hexadecimal, got 0 characters",
            ),
            (
                "0x1234",
                "identifier \"0x1234\" is not a BLS public key: expected 48 bytes of hexadecimal, got 4 characters",
            ),
        ];

        for (text, expected) in cases {
            assert_eq!(parse(text).unwrap_err(), expected);
        }

        let not_hex = "zz".repeat(48);
        assert_eq!(
            parse(&not_hex).unwrap_err(),
            format!("identifier \"{not_hex}\" is not a BLS public key: not hexadecimal")
        );

        let long = parse(&"é".repeat(5000)).unwrap_err();
        assert!(long.contains("...") && long.len() < 400, "{long}");
    }
}
