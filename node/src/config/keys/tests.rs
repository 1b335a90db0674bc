//! Generates `docs/reference/settings.md` from the table.

use super::{Form, KEYS, Key};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/settings.md");

const HEAD: &str = "# Settings

Generated from `node/src/config/keys/table.rs` by `CONSIGNER_UPDATE_DOCS=1 cargo test --workspace --lib reference`.

Each key is also a variable and a flag of `consigner run`: `api.tls.cert` is `CONSIGNER_API_TLS_CERT` and `--api-tls-cert`.
A flag overrides a variable, which overrides the file. Relative paths start at the directory of the file.
A duration is a whole number with the unit `ms`, `s`, `min` (or `m`), `h` or `d`, as in the flags of other commands.
";

fn row(key: &Key) -> String {
    // The chart looks its keys up in this page, so these keep their rows.
    if let Some((_, name)) = key.path.split_once(".tls.")
        && key.help.ends_with("Inherited from api.tls.")
    {
        return format!("| `{}` | inherited | See `api.tls.{name}`. |\n", key.path);
    }

    let default = match key.default {
        None if key.required => "required".to_owned(),
        None => "not set".to_owned(),
        Some("") => "empty".to_owned(),
        Some(text) => format!("`{text}`"),
    };
    let choices = if let Form::Word(words) = key.form {
        format!(" One of `{}`.", words.join("`, `"))
    } else {
        String::new()
    };

    format!("| `{}` | {default} | {}{choices} |\n", key.path, key.help)
}

fn page() -> String {
    let section = |key: &Key| {
        key.path
            .split_once('.')
            .map_or("network", |(section, _)| section)
    };

    let mut page = HEAD.to_owned();
    for keys in KEYS.chunk_by(|one, next| section(one) == section(next)) {
        page += &format!(
            "\n## {}\n\n| key | default | meaning |\n|---|---|---|\n",
            section(&keys[0])
        );
        page.extend(keys.iter().map(row));
    }

    page
}

#[test]
fn the_reference_is_generated_from_the_table() {
    if std::env::var("CONSIGNER_UPDATE_DOCS").is_ok_and(|value| value == "1") {
        std::fs::write(PAGE, page()).unwrap();
    }

    let written = std::fs::read_to_string(PAGE).unwrap();
    assert!(
        written == page(),
        "{PAGE} is out of date: run this test with CONSIGNER_UPDATE_DOCS=1"
    );
}
