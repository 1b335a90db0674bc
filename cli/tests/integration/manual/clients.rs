//! The manual's commands for validator clients, on a machine that has run validators before.

use consigner_testkit::need;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

const PAGE: &str = include_str!("../../../../docs/getting-started/validator-clients.md");

/// The clients print their arguments. `keytool` appends a certificate to the store, unless it is bad.
const STUBS: &str = r#"
for client in lighthouse teku validator nimbus_validator_client lodestar grandine docker; do
  eval "$client() { echo \"\$@\"; }"
done
chown() { :; }
curl() { eval "$CURL"; }
keytool() { ! grep -q bad "$6" && cat "$6" >> "$8"; }
"#;
const TWO_KEYS: &str = r#"echo '["0xaa", "0xbb"]'"#;
const FAILED_LISTS: [&str; 5] = [
    "return 7",
    r#"echo '["0xaa"]'; return 18"#,
    r#"echo '["0xaa",'"#,
    "echo '[]'",
    "true",
];
const OLD_FOLDERS: [&str; 7] = [
    "lighthouse",
    "teku",
    "prysm",
    "nimbus-vc",
    "lodestar",
    "grandine",
    "vero",
];

fn recipes(word: &str) -> Vec<&'static str> {
    let blocks = PAGE
        .split("```sh\n")
        .skip(1)
        .map(|rest| rest.split_once("```").unwrap().0);
    blocks.filter(|block| block.contains(word)).collect()
}

/// Every file with its text, and every folder.
fn contents(folder: &Path) -> BTreeMap<PathBuf, Option<String>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(contents(&path));
        }
        found.insert(path.clone(), fs::read_to_string(path).ok());
    }
    found
}

fn write(root: &Path, name: &str, text: &str) {
    let path = root.join(name);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
}

/// Runs a recipe under `root` in a shell without `-e`. Returns whether it succeeded, and what it printed.
fn paste(root: &Path, recipe: &str, curl: &str) -> (bool, String) {
    let recipe = recipe
        .replace("/var/lib/", "./lib/")
        .replace("/etc/", "./etc/");
    let ended = need::command("bash")
        .arg("-c")
        .arg(format!("{STUBS}{recipe}"))
        .env("CURL", curl)
        .current_dir(root)
        .output()
        .unwrap();
    (
        ended.status.success(),
        String::from_utf8(ended.stdout).unwrap(),
    )
}

fn assert_does_nothing(root: &Path, recipe: &str, curl: &str) {
    let before = contents(root);
    assert_eq!(
        paste(root, recipe, curl),
        (false, String::new()),
        "{curl}\n{recipe}"
    );
    assert_eq!(contents(root), before, "{curl}\n{recipe}");
}

#[test]
#[ignore = "needs bash and jq"]
fn a_client_starts_in_a_new_folder_or_not_at_all() {
    need::command("jq").arg("--version").output().unwrap();
    let recipes = recipes("$FEE_RECIPIENT");
    assert_eq!(recipes.len(), OLD_FOLDERS.len() + 1, "Teku has two");

    for recipe in recipes {
        let machine = tempfile::tempdir().unwrap();
        let root = machine.path();
        for old in OLD_FOLDERS {
            for file in ["validator_definitions.yml", "0xcc/voting-keystore.json"] {
                write(root, &format!("lib/{old}/validators/{file}"), "old");
            }
        }
        let before = contents(root);
        if recipe.contains("curl ") {
            for curl in FAILED_LISTS {
                assert_does_nothing(root, recipe, curl);
            }
        }

        let (is_started, flags) = paste(root, recipe, TWO_KEYS);
        assert!(is_started, "{recipe}");
        let folder = flags
            .split([' ', '=', ':'])
            .find_map(|word| word.strip_prefix("./lib/"));
        let folder = root.join("lib").join(folder.unwrap());
        let mut others = contents(root);
        others.retain(|path, _| !path.starts_with(&folder));
        assert_eq!(others, before, "{recipe}");

        if recipe.contains("lighthouse vc") {
            assert!(flags.contains("--disable-auto-discover"), "{flags}");
            let entries = fs::read_to_string(folder.join("validators/validator_definitions.yml"));
            assert_eq!(
                entries.unwrap().matches("\n  type: web3signer\n").count(),
                2
            );
        }

        write(&folder, "validators/validator_definitions.yml", "edited");
        assert_does_nothing(root, recipe, TWO_KEYS);
    }
}

#[test]
#[ignore = "needs bash"]
fn only_a_complete_truststore_replaces_the_previous_one() {
    let machine = tempfile::tempdir().unwrap();
    let (root, recipe) = (machine.path(), recipes("keytool")[0]);
    write(root, "truststore.p12", "of another program");
    assert_does_nothing(root, recipe, "");

    let folder = root.join("etc/consigner-vc");
    let two = "BEGIN CERTIFICATE\nfirst\nBEGIN CERTIFICATE\nsecond\n";
    write(&folder, "truststore.p12", "previous");
    write(&folder, "ca.pem", &two.replace("second", "bad"));
    assert_does_nothing(root, recipe, "");

    write(&folder, "ca.pem", two);
    let mut expected = contents(root);
    expected.insert(folder.join("truststore.p12"), Some(two.into()));
    assert!(paste(root, recipe, "").0);
    assert_eq!(contents(root), expected);
}
