//! An answer that is no JSON, as a JSON value, so that the same changes apply to it.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};

/// The only field of an object that stands for a text. Each line is an object with one field, whose name is the
/// line with [`GAP`] in place of its value.
pub const LINES: &str = "(lines)";
const GAP: &str = "<>";

/// The only field of an object that stands for other bytes, which are cut into [`PIECES_MAX`] pieces.
const PIECES: &str = "(pieces)";
const PIECES_MAX: usize = 8;

/// How a host's script begins a line with a name and a value, and one whose value is a file in Base64.
const FACT: &str = "fact ";
const FILE: &str = "fact text ";

pub fn to_value(bytes: &[u8]) -> Value {
    if let Ok(text) = str::from_utf8(bytes) {
        return json!({LINES: text.split('\n').map(line_to_value).collect::<Vec<_>>()});
    }
    let pieces = bytes.chunks(bytes.len().div_ceil(PIECES_MAX)).zip('a'..);
    let pieces = pieces.map(|(piece, name)| (name.to_string(), json!(STANDARD.encode(piece))));
    json!({PIECES: pieces.collect::<Map<_, _>>()})
}

/// The inverse of [`to_value`]. Any other value is written as JSON.
pub fn to_bytes(value: &Value) -> Vec<u8> {
    if let Some(pieces) = value[PIECES].as_object() {
        let pieces = pieces.values().filter_map(Value::as_str);
        let bytes = pieces.map(|piece| STANDARD.decode(piece).unwrap_or_else(|_| piece.into()));
        return bytes.flatten().collect();
    }
    let Some(lines) = value[LINES].as_array() else {
        return value.to_string().into();
    };

    let lines = lines.iter().filter_map(Value::as_object).flatten();
    let lines = lines.filter(|(_, value)| !value.is_null());
    let lines = lines.map(|(name, value)| match value.as_str() {
        Some(text) => name.replacen(GAP, text, 1),
        None => name.replacen(GAP, &STANDARD.encode(to_bytes(value)), 1),
    });
    lines.collect::<Vec<_>>().join("\n").into()
}

fn line_to_value(line: &str) -> Value {
    let start = match line.strip_prefix(FACT) {
        Some(fact) => fact
            .find(' ')
            .map_or(line.len(), |end| FACT.len() + end + 1),
        None => line.find(": ").map_or(0, |end| end + 2),
    };
    let (head, rest) = line.split_at(start);
    let (value, tail) = rest.split_at(rest.find(' ').unwrap_or(rest.len()));
    let value = match head {
        FILE => to_value(&STANDARD.decode(value).unwrap()),
        _ => json!(value),
    };
    json!({format!("{head}{GAP}{tail}"): value})
}

#[test]
fn an_unchanged_answer_keeps_its_bytes() {
    let file = STANDARD.encode("cluster:\n  id: 7\n");
    let survey = format!("\nfact state active\nfact data\nfact text {file} a.yaml\nfact end\n");
    for bytes in [survey.as_bytes(), b"", &[0xff; 21]] {
        assert_eq!(to_bytes(&to_value(bytes)), bytes);
    }

    let line = &to_value(survey.as_bytes())[LINES][3]["fact text <> a.yaml"][LINES][1];
    assert_eq!(*line, json!({"  id: <>": "7"}));
}
