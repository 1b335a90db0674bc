//! Puts the commit into the version of a release build, so that two builds of one version can be
//! told apart.
//!
//! A build without Git, as in a container, names the commit in `CONSIGNER_COMMIT`.

use std::path::Path;
use std::process::Command;

const COMMIT_VARIABLE: &str = "CONSIGNER_COMMIT";
const COMMIT_DIGITS: usize = 8;

fn main() {
    println!("cargo::rerun-if-env-changed={COMMIT_VARIABLE}");

    let named = std::env::var(COMMIT_VARIABLE)
        .ok()
        .filter(|commit| !commit.is_empty());
    let suffix = named
        .or_else(checked_out_commit)
        .map(|commit| format!("+{commit:.COMMIT_DIGITS$}"));
    println!(
        "cargo::rustc-env=CONSIGNER_VERSION={}{}",
        env!("CARGO_PKG_VERSION"),
        suffix.unwrap_or_default()
    );
}

fn checked_out_commit() -> Option<String> {
    // Otherwise each commit, even of a document, would compile this crate and its tests again.
    if std::env::var("PROFILE").as_deref() != Ok("release") {
        return None;
    }

    // Otherwise a source archive that is unpacked inside of another repository would get that one's
    // commit.
    if !Path::new("../.git").exists() {
        return None;
    }

    // Cargo builds again each time if a file that it watches is missing.
    let branch = git(&["symbolic-ref", "HEAD"]);
    let watched = ["HEAD", "logs/HEAD", "packed-refs"]
        .into_iter()
        .chain(branch.as_deref());
    for file in watched.filter_map(|name| git(&["rev-parse", "--git-path", name])) {
        if Path::new(&file).exists() {
            println!("cargo::rerun-if-changed={file}");
        }
    }

    git(&["rev-parse", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git")
        .args(arguments)
        .output()
        .ok()
        .filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
