//! Shared support for the message tests: reading vectors and parsing JSON values.
#![allow(dead_code, reason = "each test file uses its part")]

use consigner_rules::ParsedRequest;
use consigner_rules::{Network, ParseError, PublicKey, SignRequest};
use consigner_testkit::need;
use serde_json::Value;
use std::path::{Path, PathBuf};

/// An arbitrary key; parsing ignores it.
pub const PUBLIC_KEY: PublicKey = PublicKey([0xaa; 48]);

/// A known-answer test.
pub struct Kat {
    pub name: String,
    pub request: Value,
    pub signing_root: String,
}

/// All JSON files of a folder of the vectors, by name.
pub fn files(folder: &str) -> Vec<(String, Value)> {
    json_files(&need::vectors(folder))
}

/// The files of `tests/known-roots`, by name. They are in the repository, so their tests are in the
/// quick suite.
pub fn known_roots() -> Vec<(String, Value)> {
    json_files(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/known-roots"))
}

/// The requests of [`known_roots`]: one of every type and shape.
pub fn own_kats() -> Vec<Kat> {
    let kat = |(name, mut known): (String, Value)| {
        let request = known["request"].take();
        Kat {
            name,
            signing_root: field(&request, "signingRoot"),
            request,
        }
    };
    known_roots().into_iter().map(kat).collect()
}

fn json_files(folder: &Path) -> Vec<(String, Value)> {
    let mut paths: Vec<_> = std::fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    paths.sort();

    let read = |path: PathBuf| {
        let name = path.file_stem().unwrap().to_str().unwrap().to_owned();
        (
            name,
            serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap(),
        )
    };
    paths.into_iter().map(read).collect()
}

pub fn kats() -> Vec<Kat> {
    let kat = |(name, mut value): (String, Value)| {
        let signing_root = field(&value["expected"], "signing_root");
        Kat {
            name,
            request: value["request"].take(),
            signing_root,
        }
    };
    files("signing-kat").into_iter().map(kat).collect()
}

pub fn network_file(name: &str) -> Network {
    let text =
        std::fs::read_to_string(need::vectors("networks").join(format!("{name}.yaml"))).unwrap();
    Network::from_yaml(&text, name).unwrap()
}

pub fn field(value: &Value, name: &str) -> String {
    value[name]
        .as_str()
        .unwrap_or_else(|| panic!("{name} in {value}"))
        .to_owned()
}

pub fn parse(body: &Value, network: &Network) -> Result<ParsedRequest, ParseError> {
    SignRequest::parse(PUBLIC_KEY, &serde_json::to_vec(body).unwrap(), network)
}

pub fn flip_last_digit(root: &str) -> String {
    let (head, last) = root.split_at(root.len() - 1);
    format!("{head}{}", if last == "0" { "1" } else { "0" })
}

/// JSON pointers to everything nested in a value.
pub fn places(value: &Value) -> Vec<String> {
    fn walk(value: &Value, here: &str, found: &mut Vec<String>) {
        let inner: Vec<(String, &Value)> = match value {
            Value::Object(fields) => fields
                .iter()
                .map(|(name, value)| (name.clone(), value))
                .collect(),
            Value::Array(items) => items
                .iter()
                .enumerate()
                .map(|(index, value)| (index.to_string(), value))
                .collect(),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => Vec::new(),
        };

        for (name, value) in inner {
            let place = format!("{here}/{name}");
            found.push(place.clone());
            walk(value, &place, found);
        }
    }

    let mut found = Vec::new();
    walk(value, "", &mut found);
    found
}
