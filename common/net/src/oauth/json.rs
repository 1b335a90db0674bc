//! JSON in which every name occurs at most once.
//!
//! serde_json keeps the last of two equal names, other parsers keep the first. An attacker who can
//! add a second `sub` to a token or a second `kid` to a key set must not be able to choose which
//! one counts. RFC 7519, 4: "reject JWTs with duplicate Claim Names".

use std::fmt;

use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::Value;

pub(super) type Object = serde_json::Map<String, Value>;

/// Parses exactly one object. Nesting is bounded by serde_json (128 levels).
pub(super) fn parse_object(bytes: &[u8]) -> Result<Object, &'static str> {
    match serde_json::from_slice(bytes) {
        Ok(Unique(Value::Object(object))) => Ok(object),
        Ok(_) => Err("not a JSON object"),
        // serde_json's own message may quote the input.
        Err(error) if error.is_data() => Err("a name occurs twice"),
        Err(_) => Err("not JSON"),
    }
}

/// A value in which no object repeats a name. It is its own visitor.
#[derive(Default)]
struct Unique(Value);

impl<'de> Deserialize<'de> for Unique {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self::default()).map(Self)
    }
}

impl<'de> Visitor<'de> for Unique {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E: Error>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        while let Some(Self(item)) = items.next_element()? {
            list.push(item);
        }
        Ok(list.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut object = Object::new();
        while let Some((name, Self(value))) = entries.next_entry()? {
            if object.insert(name, value).is_some() {
                return Err(A::Error::custom("a name occurs twice"));
            }
        }
        Ok(object.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_occurs_twice_is_refused_at_every_depth() {
        for text in [
            r#"{"a":1,"a":1}"#,
            r#"{"a":[{"b":{"c":1,"c":2}}]}"#,
            r#"{"a":1,"\u0061":2}"#,
        ] {
            assert_eq!(
                parse_object(text.as_bytes()),
                Err("a name occurs twice"),
                "{text}"
            );
        }
        assert!(parse_object(br#"{"a":{"a":1},"b":[{"a":1},{"a":1}]}"#).is_ok());
    }

    #[test]
    fn only_one_whole_object_is_read() {
        for text in [
            "",
            "{",
            "{}x",
            "{} {}",
            "[1",
            "nul",
            r#"{"a":01}"#,
            r#"{"a":NaN}"#,
            "{'a':1}",
            "\u{feff}{}",
        ] {
            assert_eq!(parse_object(text.as_bytes()), Err("not JSON"), "{text}");
        }

        for text in ["[]", "1", "null", r#""{}""#] {
            assert_eq!(
                parse_object(text.as_bytes()),
                Err("not a JSON object"),
                "{text}"
            );
        }

        let deep = "[".repeat(100_000);
        assert_eq!(parse_object(deep.as_bytes()), Err("not JSON"));
    }

    #[test]
    fn numbers_keep_their_value_or_say_that_they_cannot() {
        let number = |text: &str| {
            parse_object(format!("{{\"n\":{text}}}").as_bytes()).map(|mut all| all.remove("n"))
        };
        assert_eq!(number("-7"), Ok(Some(Value::from(-7))));
        assert_eq!(
            number("9223372036854775807"),
            Ok(Some(Value::from(i64::MAX)))
        );
        assert_eq!(
            number("18446744073709551615"),
            Ok(Some(Value::from(u64::MAX)))
        );
        assert_eq!(number("1e3"), Ok(Some(Value::from(1000.0))));
        assert!(number("1e999").is_err());
    }
}
