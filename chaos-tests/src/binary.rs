//! Locates the `consigner` binary under test.

use consigner_testkit::cluster::PROGRAM_IS_BUILT;
use std::path::{Path, PathBuf};

/// Names a binary to test instead of the one that belongs to this build.
pub const VARIABLE: &str = "CONSIGNER_BIN";

/// Why there is no binary.
#[derive(Debug, thiserror::Error)]
pub enum BinaryError {
    /// The file does not exist.
    #[error("{} is not there; build it with `cargo build -p consigner-cli` or set {VARIABLE}", .0.display())]
    Missing(PathBuf),
    /// This program is not below a cargo target directory.
    #[error("cannot determine the target directory from {}; set {VARIABLE}", .0.display())]
    Place(PathBuf),
    /// This program cannot find its own file.
    #[error("cannot locate this program; set {VARIABLE}")]
    OwnPath(#[source] std::io::Error),
    /// The command that built the tests has left out the binary, which may therefore be stale.
    #[error(
        "this command does not build consigner; use `cargo test --workspace --test integration`, or set {VARIABLE}"
    )]
    NotBuilt,
}

/// The binary beside this program, or the one that [`VARIABLE`] names.
pub fn beside() -> Result<PathBuf, BinaryError> {
    match named() {
        Some(path) => existing(path),
        None => existing(profile_dir()?.join("consigner")),
    }
}

/// Like [`beside`], for tests: refuses a binary that was not built together with them.
pub fn under_test() -> Result<PathBuf, BinaryError> {
    if named().is_none() && !PROGRAM_IS_BUILT {
        return Err(BinaryError::NotBuilt);
    }
    beside()
}

/// Links the debug build into `dir`, under the name that makes it support one more rules version.
pub fn next_release(dir: &Path) -> std::io::Result<PathBuf> {
    let profile = profile_dir().map_err(std::io::Error::other)?;
    let debug_build = existing(profile.with_file_name("debug").join("consigner"))
        .map_err(std::io::Error::other)?;

    let link = dir.join("consigner-next-rules");
    std::os::unix::fs::symlink(debug_build, &link)?;
    Ok(link)
}

/// The absolute path of a binary. A link is not followed, because [`next_release`] depends on its
/// name.
pub fn absolute(path: PathBuf) -> Result<PathBuf, BinaryError> {
    existing(std::path::absolute(&path).unwrap_or(path))
}

fn named() -> Option<PathBuf> {
    std::env::var_os(VARIABLE).map(PathBuf::from)
}

fn existing(path: PathBuf) -> Result<PathBuf, BinaryError> {
    if path.is_file() {
        Ok(path)
    } else {
        Err(BinaryError::Missing(path))
    }
}

/// The directory of `consigner-chaos`. Cargo keeps a test somewhere below that, at a depth that it does
/// not promise.
fn profile_dir() -> Result<PathBuf, BinaryError> {
    let executable = std::env::current_exe().map_err(BinaryError::OwnPath)?;
    executable
        .ancestors()
        .find(|dir| dir.join("consigner-chaos").is_file())
        .map(Path::to_path_buf)
        .ok_or(BinaryError::Place(executable))
}
