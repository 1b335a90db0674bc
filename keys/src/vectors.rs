//! Reads the official test vectors, which are not part of the project.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "tests")]

use consigner_testkit::need;
use serde_json::Value;
use std::fs;
use std::path::PathBuf;

/// All JSON files of one vector folder with their names.
pub(crate) fn load(folder: &str) -> Vec<(String, Value)> {
    let folder = need::vectors(folder);
    let read = |path: PathBuf| {
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        (
            name,
            serde_json::from_slice(&fs::read(&path).unwrap()).unwrap(),
        )
    };
    fs::read_dir(folder)
        .unwrap()
        .map(|entry| read(entry.unwrap().path()))
        .collect()
}

/// A member that is text.
pub(crate) fn text<'a>(value: &'a Value, pointer: &str) -> &'a str {
    value
        .pointer(pointer)
        .and_then(Value::as_str)
        .expect(pointer)
}
