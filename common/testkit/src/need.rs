//! Prerequisites of the full suite: root, other programs, and the official vectors.
//!
//! A test that has one is marked `#[ignore = "needs ..."]` and asks for it here. If it is missing,
//! the test fails and says how to get it. `.ci/tiers.toml` names the few that CI may go without.

use crate::is_full_suite;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::process::Command;

const VECTORS: &str = "CONSIGNER_VECTORS";
const MOTO: &str = "CONSIGNER_MOTO";
const BAO: &str = "CONSIGNER_BAO";

/// Where several clones can share one copy of the vectors.
const SHARED_VECTORS: &str = "../shared/vectors";

/// Ends the test for lack of a prerequisite.
#[track_caller]
pub fn missing(name: &str, advice: impl Display) -> ! {
    assert_full_suite(name);
    panic!("missing prerequisite {name}: {advice}");
}

/// Requires that the test runs as root.
#[track_caller]
pub fn root() {
    require(
        "root",
        rustix::process::geteuid().is_root().then_some(()),
        "run the full suite as root",
    );
}

/// The variables under which a program's wall clock is wrong by so many seconds.
#[track_caller]
pub fn wrong_clock(seconds: i64) -> [(&'static str, String); 3] {
    let folders = std::fs::read_dir("/usr/lib")
        .into_iter()
        .flatten()
        .flatten();
    let library = folders
        .map(|folder| folder.path().join("faketime/libfaketimeMT.so.1"))
        .find(|library| library.exists());
    let advice = "libfaketime was not found; .ci/install installs it";
    let library = require("faketime", library, advice);

    [
        ("LD_PRELOAD", library.display().to_string()),
        ("FAKETIME", format!("{seconds:+}s")),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
    ]
}

/// Requires an installed program.
#[track_caller]
pub fn program(name: &str) -> PathBuf {
    require(
        name,
        find_program(name),
        "it is not on PATH; .ci/install installs it",
    )
}

/// Requires an installed program, and returns a [command](crate::process::command) that runs it.
#[track_caller]
pub fn command(name: &str) -> Command {
    crate::process::command(program(name))
}

/// Requires moto, which stands in for AWS.
pub fn moto() -> PathBuf {
    std::env::var_os(MOTO).map_or_else(|| program("moto_server"), PathBuf::from)
}

/// Requires OpenBao, which stands in for Vault.
pub fn bao() -> PathBuf {
    std::env::var_os(BAO).map_or_else(|| program("bao"), PathBuf::from)
}

/// Requires a package that `.ci/components` has installed. Returns the directory from which Node.js
/// finds it.
#[track_caller]
pub fn npm_package(name: &str) -> PathBuf {
    let directory = components().join("npm");
    let is_installed = directory.join("node_modules").join(name).is_dir();
    require(
        name,
        is_installed.then_some(directory),
        ".ci/components installs it with npm",
    )
}

/// Requires a file or folder of the test vectors, which are not part of the repository.
#[track_caller]
pub fn vectors(relative: &str) -> PathBuf {
    let default = if workspace().join(SHARED_VECTORS).is_dir() {
        SHARED_VECTORS
    } else {
        "target/vectors"
    };
    let root = std::env::var_os(VECTORS).unwrap_or_else(|| default.into());
    let path = workspace().join(root).join(relative);

    let has_content = path.is_file()
        || path
            .read_dir()
            .is_ok_and(|mut entries| entries.next().is_some());
    let advice = format!(
        "{} is not there; set {VECTORS}, or remove any older target/vectors and run `.ci/install \
         vectors`. That gets only the public vectors, so `.ci/full-suite` leaves out the tests of \
         the others",
        path.display()
    );
    require(
        &format!("vectors/{relative}"),
        has_content.then_some(path),
        advice,
    )
}

/// Requires something that the caller has looked for.
#[track_caller]
pub fn require<T>(name: &str, found: Option<T>, advice: impl Display) -> T {
    assert_full_suite(name);
    let Some(found) = found else {
        missing(name, advice)
    };
    found
}

/// Searches what `.ci/components` has installed, `PATH`, and the directories that only root has in
/// its `PATH`.
pub fn find_program(name: &str) -> Option<PathBuf> {
    let mut directories = vec![components().join("bin")];
    directories.extend(std::env::split_paths(
        &std::env::var_os("PATH").unwrap_or_default(),
    ));
    directories.extend(["/usr/sbin".into(), "/sbin".into()]);

    directories
        .iter()
        .map(|directory| directory.join(name))
        .find(|file| file.is_file())
}

/// Where `.ci/components` installs.
pub fn components() -> PathBuf {
    workspace().join("target/components")
}

pub(crate) fn workspace() -> &'static Path {
    let testkit = Path::new(env!("CARGO_MANIFEST_DIR"));
    testkit.parent().and_then(Path::parent).unwrap()
}

/// Keeps prerequisites out of the quick suite even on machines that happen to have them.
#[track_caller]
fn assert_full_suite(name: &str) {
    assert!(
        is_full_suite(),
        "the quick suite has no prerequisites; mark this test #[ignore = \"needs {name}\"]"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure(test: fn() -> PathBuf) -> String {
        *std::panic::catch_unwind(test)
            .unwrap_err()
            .downcast()
            .unwrap()
    }

    #[test]
    fn a_missing_prerequisite_fails_the_test_and_is_named() {
        assert!(failure(|| program("no-such-program")).contains("no-such-program"));
        assert!(failure(|| vectors("no-such-folder")).contains("vectors/no-such-folder"));
    }
}
