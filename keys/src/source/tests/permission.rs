//! Which files are refused because of their permissions.

use crate::development::interop_secret;
use crate::keystore::Kdf;
use crate::source::*;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

fn write(path: &Path, text: &str, mode: u32) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

fn refused(candidate: &Candidate) -> Option<String> {
    match &candidate.material {
        Material::Failed(error @ SourceError::OpenToOthers(..)) => Some(error.to_string()),
        Material::Failed(other) => panic!("{other}"),
        Material::Keystore { .. }
        | Material::Wallet { .. }
        | Material::Raw(_)
        | Material::Remote(_) => None,
    }
}

#[test]
fn a_key_configuration_with_a_secret_that_others_can_read_is_refused_unless_allowed() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    let secret = interop_secret(3).expose_hex();
    let raw = format!("type: file-raw\nprivateKey: \"{}\"\n", secret.as_str());
    write(&root.join("open.yaml"), &raw, 0o644);
    write(&root.join("private.yaml"), &raw, 0o600);
    let source = KeyConfigSource {
        directory: root.to_path_buf(),
    };

    let candidates = source.read_with(LoosePermissions::Refuse).unwrap();
    let message = refused(&candidates[0]).expect("it is refused");
    let file = root.join("open.yaml").display().to_string();
    assert!(
        message.starts_with(&format!("{file} has mode 644"))
            && message.contains(&format!("chmod 600 {file}")),
        "{message}"
    );
    assert!(!message.contains(secret.as_str()));
    assert_eq!(refused(&candidates[1]), None);

    let candidates = source.read_with(LoosePermissions::Warn).unwrap();
    assert!(
        candidates
            .iter()
            .all(|candidate| refused(candidate).is_none())
    );
    assert_eq!(candidates[0].warnings.len(), 1);
}

#[test]
fn definitions_that_others_can_read_are_refused_only_for_the_passwords_in_them() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    let mut definitions = String::new();

    for index in [1, 2, 3] {
        let keystore = Keystore::encrypt(
            &interop_secret(index),
            &Password::new("p"),
            "",
            Kdf::Pbkdf2 { c: 2 },
        );
        write(
            &root.join(format!("{index}.json")),
            &keystore.unwrap().to_json(),
            0o600,
        );
        let public_key = interop_secret(index).public_key();
        definitions += &format!("- enabled: true\n  voting_public_key: \"{public_key}\"\n");
        definitions += if index == 1 {
            ""
        } else {
            "  voting_keystore_password: p\n"
        };
    }

    write(&root.join("1.txt"), "p", 0o600);
    write(&root.join("validator_definitions.yml"), &definitions, 0o644);
    let source = DirectorySource {
        keystores: root.to_path_buf(),
        passwords: Passwords::Beside,
    };

    let candidates = source.read_with(LoosePermissions::Refuse).unwrap();
    assert_eq!(
        candidates
            .iter()
            .map(|candidate| refused(candidate).is_some())
            .collect::<Vec<_>>(),
        [false, true, true]
    );

    let candidates = source.read_with(LoosePermissions::Warn).unwrap();
    assert!(
        candidates
            .iter()
            .all(|candidate| refused(candidate).is_none())
    );
    // Reported once.
    assert_eq!(
        candidates
            .iter()
            .map(|candidate| candidate.warnings.len())
            .collect::<Vec<_>>(),
        [0, 1, 0]
    );
}

#[test]
fn keystores_and_passwords_that_others_can_read_are_refused_one_by_one() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    let keystore = |index: u64| {
        let cost = Kdf::Pbkdf2 { c: 2 };
        Keystore::encrypt(&interop_secret(index), &Password::new("p"), "", cost)
            .unwrap()
            .to_json()
    };

    for (name, index, keystore_mode, password_mode) in [
        ("a", 1, 0o600, 0o600),
        ("b", 2, 0o440, 0o600),
        ("c", 3, 0o600, 0o604),
        ("d", 4, 0o644, 0o600),
    ] {
        write(
            &root.join(format!("{name}.json")),
            &keystore(index),
            keystore_mode,
        );
        write(&root.join(format!("{name}.txt")), "p", password_mode);
    }

    let source = DirectorySource {
        keystores: root.to_path_buf(),
        passwords: Passwords::Beside,
    };

    let named = |name: &str| Some(root.join(name).display().to_string());
    let candidates = source.read_with(LoosePermissions::Refuse).unwrap();
    let file = |candidate: &Candidate| {
        refused(candidate).map(|message| message.split(" has mode").next().unwrap().to_owned())
    };
    let files: Vec<_> = candidates.iter().map(file).collect();
    assert_eq!(
        files,
        [None, named("b.json"), named("c.txt"), named("d.json")]
    );

    let candidates = source.read_with(LoosePermissions::Warn).unwrap();
    assert!(
        candidates
            .iter()
            .all(|candidate| refused(candidate).is_none())
    );
    let warnings = candidates[0]
        .warnings
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>();
    assert!(
        warnings.len() == 1
            && warnings[0].starts_with("2 keystore(s)")
            && warnings[0].contains("b.json"),
        "{warnings:?}"
    );
    assert_eq!(candidates[2].warnings.len(), 1);

    // One password for all: nothing can be opened without it.
    let passwords = Passwords::File(root.join("c.txt"));
    let error = DirectorySource {
        keystores: root.to_path_buf(),
        passwords,
    }
    .read_with(LoosePermissions::Refuse)
    .unwrap_err();
    assert!(matches!(error, SourceError::OpenToOthers(..)), "{error}");
}
