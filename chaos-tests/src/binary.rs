//! Locates the `consigner` binary under test.
//!
//! A test of another package gets no `CARGO_BIN_EXE_consigner`, and a stale binary would prove nothing, so tests have
//! cargo build it.

use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::process::Command;
use tokio::sync::OnceCell;

/// Names a binary to test instead of the one that belongs to this build.
pub const VARIABLE: &str = "CONSIGNER_BIN";

/// A build from nothing takes about ten minutes on two cores, more when they are shared.
const BUILD_DEADLINE: Duration = Duration::from_secs(1800);

/// A test target that exists only in the binary's package.
const TEST_BESIDE_THE_BINARY: &str = "layers";

/// Why there is no binary.
#[derive(Debug, thiserror::Error)]
pub enum BinaryError {
    /// The file does not exist.
    #[error("{} is not there; build it with `cargo build -p consigner-cli` or set {VARIABLE}", .0.display())]
    Missing(PathBuf),
    /// This program is not below a cargo target directory.
    #[error("cannot tell the target directory from {}; set {VARIABLE}", .0.display())]
    Place(PathBuf),
    /// Cargo could not be run, or not in time.
    #[error("cargo could not build consigner")]
    Cargo(#[source] std::io::Error),
    /// Cargo failed.
    #[error("cargo could not build consigner:\n{0}")]
    Build(String),
}

/// The binary beside this program, or the one that [`VARIABLE`] names. Builds nothing.
pub fn beside() -> Result<PathBuf, BinaryError> {
    match named() {
        Some(path) => existing(path),
        None => existing(profile_dir()?.join("consigner")),
    }
}

/// The binary of the same target directory and profile as this test, brought up to date once per process.
pub async fn up_to_date() -> Result<PathBuf, BinaryError> {
    static BUILT: OnceCell<PathBuf> = OnceCell::const_new();
    if let Some(path) = named() {
        return existing(path);
    }
    BUILT.get_or_try_init(build).await.cloned()
}

async fn build() -> Result<PathBuf, BinaryError> {
    let dir = profile_dir()?;
    let target = target_dir()?;
    let place = || BinaryError::Place(dir.clone());
    let profile = match dir.file_name().and_then(|name| name.to_str()).ok_or_else(place)? {
        "debug" => "dev",
        other => other,
    };
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    // Builds the binary as `cargo test --workspace` does, along with a test of its package, so this is a no-op under
    // that command. Selects by target name: selecting the package would rebuild every dependency with fewer features.
    command.args([
        "test",
        "--workspace",
        "--no-run",
        "--quiet",
        "--test",
        TEST_BESIDE_THE_BINARY,
        "--profile",
        profile,
    ]);
    command.arg("--target-dir").arg(target).current_dir(env!("CARGO_MANIFEST_DIR")).kill_on_drop(true);
    let output = tokio::time::timeout(BUILD_DEADLINE, command.output())
        .await
        .map_err(|_| BinaryError::Cargo(std::io::ErrorKind::TimedOut.into()))?
        .map_err(BinaryError::Cargo)?;
    if !output.status.success() {
        return Err(BinaryError::Build(String::from_utf8_lossy(&output.stderr).into_owned()));
    }
    existing(dir.join("consigner"))
}

fn named() -> Option<PathBuf> {
    std::env::var_os(VARIABLE).map(PathBuf::from)
}

fn existing(path: PathBuf) -> Result<PathBuf, BinaryError> {
    if path.is_file() { Ok(path) } else { Err(BinaryError::Missing(path)) }
}

/// The cargo target directory that contains this program.
pub fn target_dir() -> Result<PathBuf, BinaryError> {
    let dir = profile_dir()?;
    dir.parent().map(Path::to_path_buf).ok_or(BinaryError::Place(dir))
}

/// `target/<profile>`, from `target/<profile>/consigner-chaos` or `target/<profile>/deps/<test>`.
fn profile_dir() -> Result<PathBuf, BinaryError> {
    let own = std::env::current_exe().map_err(BinaryError::Cargo)?;
    let dir = own.parent().ok_or_else(|| BinaryError::Place(own.clone()))?;
    let is_deps = dir.file_name().is_some_and(|name| name == "deps");
    let dir = if is_deps { dir.parent().unwrap_or(dir) } else { dir };
    Ok(Path::to_path_buf(dir))
}

#[cfg(test)]
mod tests {
    /// Also when the environment names a binary for all other tests.
    #[tokio::test]
    async fn cargo_builds_the_binary_under_test() {
        let binary = super::build().await.unwrap();
        let output = super::Command::new(binary).arg("--version").output().await.unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).starts_with("consigner"), "{output:?}");
    }
}
