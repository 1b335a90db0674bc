//! `keys generate` with files that an editor has saved.

use super::{Files, PASSWORD, dev, json, output};
use consigner_keys::generate::Mnemonic;
use consigner_keys::keystore::{Keystore, Password};

const WORDS: &str = "legal winner thank year wave sausage worth useful legal winner thank yellow";

fn key_of(passphrase: &str, index: u32) -> String {
    Mnemonic::parse(WORDS)
        .unwrap()
        .seed(passphrase)
        .validator(index)
        .unwrap()
        .public_key()
        .to_string()
}

/// Generates one key in `out`. Returns the exit code, the key's line of the report, and the
/// messages.
fn generate(
    files: &Files,
    out: &str,
    (password, passphrase): (&str, &str),
    more: &[&str],
) -> (i32, serde_json::Value, String) {
    let mnemonic = files.write("mnemonic", &format!("\u{feff}{WORDS}\r\n"));
    let password = files.write("password", password);
    let passphrase = files.write("passphrase", passphrase);
    let out = files.path(out).display().to_string();

    let mut arguments = vec![
        "keys",
        "generate",
        "--count=1",
        "--network=hoodi",
        "--kdf=pbkdf2",
        "--json",
    ];
    arguments.extend(["--out", &out, "--password-file", &password]);
    arguments.extend([
        "--mnemonic-file",
        &mnemonic,
        "--mnemonic-passphrase-file",
        &passphrase,
    ]);
    arguments.extend(more);

    let (code, stdout, stderr) = output(&arguments);
    (
        code,
        if code == 0 {
            json(&stdout)["data"][0].clone()
        } else {
            serde_json::Value::Null
        },
        stderr,
    )
}

#[test]
fn a_marked_passphrase_never_makes_other_keys_silently() {
    let files = Files::new();
    let password = format!("\u{feff}{PASSWORD}\r\n");
    let marked = (password.as_str(), "\u{feff}open sesame\r\n");
    let typed = key_of("open sesame", 0);
    let saved = |index| key_of("\u{feff}open sesame", index);

    let (_, key, stderr) = generate(&files, "new", marked, &[]);
    assert_eq!(key["pubkey"], typed, "{stderr}");
    assert!(
        stderr.contains(&typed[..18])
            && stderr.contains(&saved(0)[..18])
            && stderr.contains("read as typed"),
        "{stderr}"
    );

    let keystore =
        Keystore::parse(&std::fs::read(key["keystore"].as_str().unwrap()).unwrap()).unwrap();
    keystore.decrypt(&Password::new(PASSWORD)).unwrap();

    let work = tempfile::tempdir().unwrap();
    let _dev = dev(work.path(), 1, &[]);
    let cluster = work.path().to_str().unwrap();
    let (_, key, stderr) = generate(
        &files,
        "old",
        marked,
        &[
            "--mnemonic-passphrase-as=saved",
            "--import",
            "--dir",
            cluster,
        ],
    );
    assert_eq!(key["pubkey"], saved(0), "{stderr}");

    for (out, more) in [
        ("old", vec!["--start-index=1"]),
        ("other", vec!["--start-index=1", "--dir", cluster]),
    ] {
        let (_, key, stderr) = generate(&files, out, marked, &more);
        assert!(
            key["pubkey"] == saved(1) && stderr.contains("read as saved, like the keys that exist"),
            "{stderr}"
        );
    }

    let (code, _, stderr) = generate(
        &files,
        "new",
        marked,
        &["--start-index=1", "--dir", cluster],
    );
    assert!(
        code == 1 && stderr.contains("keys exist for both readings"),
        "{stderr}"
    );

    let retyped = (PASSWORD, "open sesame\n");
    let (code, _, stderr) = generate(&files, "old", retyped, &["--start-index=2"]);
    assert!(
        code == 1 && stderr.contains("--mnemonic-passphrase-as marked"),
        "{stderr}"
    );

    let (_, key, stderr) = generate(
        &files,
        "old",
        retyped,
        &["--start-index=2", "--mnemonic-passphrase-as=marked"],
    );
    assert_eq!(key["pubkey"], saved(2), "{stderr}");
}

#[test]
fn runs_in_the_same_second_keep_their_files_apart() {
    let files = Files::new();
    let out = files.path("out");
    std::fs::create_dir(&out).unwrap();
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    for time in now..now + 60 {
        std::fs::write(out.join(format!("deposit_data-{time}.json")), "[]").unwrap();
    }

    let (code, _, stderr) = generate(&files, "out", (PASSWORD, "open sesame"), &[]);
    assert_eq!(
        (code, std::fs::read_dir(&out).unwrap().count()),
        (0, 62),
        "{stderr}"
    );
}

#[test]
fn nothing_is_made_of_a_file_with_a_second_line() {
    let files = Files::new();
    let two_lines = "correct horse battery\nsince May\n";

    for secrets in [(two_lines, "open sesame"), (PASSWORD, two_lines)] {
        let (code, _, stderr) = generate(&files, "new", secrets, &[]);
        assert!(
            code == 2 && stderr.contains("line 2 is not empty") && !files.path("new").exists(),
            "{stderr}"
        );
    }

    let (_, key, stderr) = generate(
        &files,
        "new",
        (PASSWORD, two_lines),
        &["--mnemonic-passphrase-as=saved"],
    );
    assert_eq!(key["pubkey"], key_of(two_lines.trim_end(), 0), "{stderr}");
}
