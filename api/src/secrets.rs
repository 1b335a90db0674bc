//! Parses bodies that hold secrets, and never quotes them in errors.

use crate::error::{ApiError, WRONG_BODY};
use consigner_base::text::{self, Text};
use serde::de::DeserializeOwned;
use serde_json::error::Category;

/// Parses a body. The error says where and what was expected, and repeats nothing of the body: it
/// may hold passwords.
pub(crate) fn parse<T: DeserializeOwned>(body: &[u8], shape: &str) -> Result<T, ApiError> {
    let decoded = decode(body)?;
    let json = decoded.as_ref().map_or(body, |text| text.as_bytes());

    serde_json::from_slice(json).map_err(|error| {
        let line = error.line();
        let column = error.column();
        let text = error.to_string();

        // These two messages quote only the program's own field names.
        let is_safe_to_quote = ["missing field", "duplicate field"]
            .into_iter()
            .any(|prefix| text.starts_with(prefix));

        let reason = match error.classify() {
            Category::Data if is_safe_to_quote => text,
            Category::Data => format!("another type than expected at line {line} column {column}"),
            Category::Syntax => format!("not JSON at line {line} column {column}"),
            Category::Eof | Category::Io => {
                format!("the JSON ends too early, at line {line} column {column}")
            }
        };
        ApiError::BadRequest(format!("{WRONG_BODY} {shape}: {reason}"))
    })
}

/// Decodes a body that may have a byte-order mark or be UTF-16. Returns `None` if it starts like
/// plain UTF-8 JSON, which avoids a copy.
pub(crate) fn decode(body: &[u8]) -> Result<Option<Text>, ApiError> {
    // In UTF-16, the `{` would be followed by a zero byte.
    if matches!(body.trim_ascii_start(), [b'{', 1..=0xff, ..]) {
        return Ok(None);
    }

    text::decode(body)
        .map(Some)
        .map_err(|error| ApiError::BadRequest(format!("{WRONG_BODY} JSON: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_keys::remote::SecretText;
    use serde::Deserialize;

    #[derive(Deserialize)]
    struct Login {
        passwords: Vec<SecretText>,
    }

    #[test]
    fn an_error_repeats_nothing_of_the_body() {
        let secret = "correct horse battery staple";
        for (body, expected) in [
            (
                format!("{{\"passwords\":\"{secret}\"}}"),
                "another type than expected at line 1 column",
            ),
            (
                format!("{{\"passwords\":[\"{secret}\", 7]}}"),
                "another type",
            ),
            (
                format!("{{\"passwords\":[\"{secret}\"], \"passwords\":[]}}"),
                "duplicate field `passwords`",
            ),
            (format!("{{\"{secret}\":1}}"), "missing field `passwords`"),
            (format!("{{\"passwords\":[\"{secret}\""), "ends too early"),
            (
                format!("{{\"passwords\":[{secret}]}}"),
                "not JSON at line 1",
            ),
            (format!("\"{secret}\""), "another type"),
            ("\u{feff}{}".to_owned(), "missing field `passwords`"),
            (format!("PK\x03\x04\0{secret}"), "zip archive: unpack it"),
        ] {
            let Err(error) = parse::<Login>(body.as_bytes(), "{..}") else {
                panic!("{body} was understood")
            };
            let text = error.to_string();
            assert!(text.contains(expected), "{expected}: {text}");
            assert!(
                !text.contains("horse") && !format!("{error:?}").contains("horse"),
                "{text}"
            );
        }

        let login = parse::<Login>(b"{\"passwords\":[\"a\\u0062\"]}", "{..}").unwrap();
        assert_eq!(login.passwords[0].expose(), "ab");
    }
}
