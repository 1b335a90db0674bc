//! Seals a master key's file with the host's TPM, in the form that systemd passes to a unit.
//!
//! The file itself stays behind empty, and the sealed key lies beside it under the same name with
//! [`SUFFIX`].

use crate::error::{Context as _, Result};
use crate::{bail, file};
use std::ffi::OsStr;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use zeroize::Zeroizing;

pub const SUFFIX: &str = ".tpm";

/// Above the longest passphrase, and within a pipe's buffer even when sealed.
pub const KEY_BYTES_MAX: u64 = 16 << 10;
const SEALED_BYTES_MAX: u64 = 2 * KEY_BYTES_MAX;

/// For one call. Some chips take many seconds to derive their primary key.
const TIMEOUT: &str = "30s";

/// systemd's default, PCR 7, changes with the firmware and with its list of revoked boot loaders.
/// With no PCR at all, systemd 252 cannot open its own result. No step of a boot extends PCR 23.
const PCRS: &str = "--tpm2-pcrs=23";

/// Fails unless the TPM gives the same key back.
pub fn seal(key: &[u8]) -> Result<Zeroizing<Vec<u8>>> {
    let sealed = systemd_creds(&["encrypt", "--with-key=tpm2", PCRS], key)?;
    if *systemd_creds(&["decrypt"], &sealed)? != key {
        bail!("the TPM has not given the key back");
    }
    Ok(sealed)
}

/// The sealed key that stands in for an empty or missing file.
pub fn sealed_file(path: &Path) -> Option<PathBuf> {
    let sealed = PathBuf::from([path.as_os_str(), SUFFIX.as_ref()].join(OsStr::new("")));
    let has_content = path.metadata().is_ok_and(|metadata| metadata.len() > 0);
    (!has_content && sealed.exists()).then_some(sealed)
}

/// For root's commands. A node gets its key from systemd.
pub fn unseal(sealed: &Path) -> Result<Zeroizing<Vec<u8>>> {
    systemd_creds(&["decrypt"], &file::read(sealed, SEALED_BYTES_MAX)?)
}

fn systemd_creds(words: &[&str], input: &[u8]) -> Result<Zeroizing<Vec<u8>>> {
    let mut child = Command::new("timeout")
        .args([TIMEOUT, "systemd-creds"])
        .args(words)
        // Without a name, the file may be moved.
        .args(["--name=", "-", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .context("systemd-creds cannot be run")?;

    // A command that fails early reads nothing, and its own message says more.
    let _broken_pipe = child.stdin.take().map(|mut pipe| pipe.write_all(input));
    let pipe = child.stdout.take().context("systemd-creds has no output")?;
    let output = file::read_stream(pipe, SEALED_BYTES_MAX);

    let end = child.wait_with_output()?;
    if !end.status.success() {
        let said = String::from_utf8_lossy(&end.stderr);
        let reason = said.lines().last().unwrap_or("the TPM does not answer");
        bail!("systemd-creds: {}", reason.trim_end_matches('.'));
    }
    Ok(output?)
}
