//! Content negotiation between JSON and bare text.
//!
//! As in Web3Signer, `application/json` or `*/*` anywhere in `Accept` means JSON, and anything
//! else, or no header, means text. Clients depend on it: Teku, Prysm and Vero parse the text;
//! Grandine sends `*/*` and parses JSON. Weights do not matter, except that `q=0` means "not
//! acceptable" (RFC 9110, 12.4.2).

use crate::wire::{JSON, TEXT};
use http::header::ACCEPT;
use http::{HeaderMap, HeaderValue};
use std::fmt::Display;

/// How a signature is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// `{"signature":"0x.."}`
    Json,
    /// `0x..`, without a newline.
    Text,
}

impl Format {
    pub const fn content_type(self) -> HeaderValue {
        match self {
            Self::Json => JSON,
            Self::Text => TEXT,
        }
    }

    pub fn body(self, signature: impl Display) -> String {
        match self {
            Self::Json => format!("{{\"signature\":\"{signature}\"}}"),
            // No trailing newline: Prysm accepts only strict hexadecimal.
            Self::Text => signature.to_string(),
        }
    }
}

/// The media ranges that cover `application/json`, the least specific first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Range {
    Any,
    Application,
    Json,
}

pub fn signature_format(headers: &HeaderMap) -> Format {
    match json_preference(headers) {
        Some((Range::Any | Range::Json, true)) => Format::Json,
        Some(_) | None => Format::Text,
    }
}

/// Whether the client accepts JSON from an endpoint that offers nothing else. If it names no type,
/// it does.
pub fn accepts_json(headers: &HeaderMap) -> bool {
    let mut values = headers.get_all(ACCEPT).iter();
    values.all(HeaderValue::is_empty)
        || json_preference(headers).is_some_and(|(_, is_accepted)| is_accepted)
}

/// The most specific range that covers `application/json`, and whether it accepts it.
fn json_preference(headers: &HeaderMap) -> Option<(Range, bool)> {
    let ranges = headers
        .get_all(ACCEPT)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','));

    ranges
        .filter_map(covers_json)
        .max_by_key(|(range, _)| *range)
}

/// The range if it covers `application/json`, and whether it accepts it, that is, has no `q=0`.
fn covers_json(range: &str) -> Option<(Range, bool)> {
    let mut parts = range.split(';').map(str::trim);
    let media = parts.next().unwrap_or_default();
    let range = match media.to_ascii_lowercase().as_str() {
        "application/json" => Range::Json,
        "application/*" => Range::Application,
        "*/*" => Range::Any,
        _ => return None,
    };

    let has_zero_weight = parts
        .filter_map(|part| part.split_once('='))
        .any(|(name, value)| {
            name.trim().eq_ignore_ascii_case("q")
                && value
                    .trim()
                    .parse::<f32>()
                    .is_ok_and(|weight| weight <= 0.0)
        });

    Some((range, !has_zero_weight))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn accept(values: &[&str]) -> HeaderMap {
        values
            .iter()
            .map(|value| (ACCEPT, value.parse().unwrap()))
            .collect()
    }

    #[test]
    fn signatures_are_json_only_where_the_client_says_so() {
        let cases: &[(&[&str], Format)] = &[
            (&[], Format::Text),
            (&[""], Format::Text),
            (&["application/json"], Format::Json),
            (&["Application/JSON"], Format::Json),
            (&["application/json; charset=utf-8"], Format::Json),
            (&["*/*"], Format::Json),
            (&["application/*"], Format::Text),
            (&["text/plain"], Format::Text),
            (&["text/plain, application/json;q=0.1"], Format::Json),
            (&["text/html", "application/json"], Format::Json),
            (&["text/plain;q=1,*/*;q=0.5"], Format::Json),
            (&["application/json;q=0"], Format::Text),
            (&["application/json; q=0.000, */*"], Format::Text),
            (&["*/*;q=0, application/json"], Format::Json),
            (&["*/*; Q=0"], Format::Text),
            (&["text/*"], Format::Text),
            (&["application/json5"], Format::Text),
            (&["application/octet-stream"], Format::Text),
        ];

        for (values, expected) in cases {
            assert_eq!(signature_format(&accept(values)), *expected, "{values:?}");
        }
    }

    #[test]
    fn json_only_endpoints_serve_clients_without_an_accept_header() {
        assert!(accepts_json(&accept(&[])));
        assert!(accepts_json(&accept(&[""])));
        assert!(accepts_json(&accept(&["*/*"])));
        assert!(accepts_json(&accept(&["application/*"])));
        assert!(accepts_json(&accept(&["text/plain, application/json"])));
        assert!(!accepts_json(&accept(&["text/plain"])));
        assert!(!accepts_json(&accept(&["application/json;q=0"])));
    }
}
