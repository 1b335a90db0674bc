//! The Debian package that a run installs.

use consigner_base::bail;
use consigner_base::error::{Context as _, Result};
use consigner_directory::checksum;
use std::path::{Path, PathBuf};
use std::process::Command;

#[derive(Debug, Clone)]
pub struct Package {
    pub file: PathBuf,
    /// What to upgrade to. With `None`, the package is installed only on machines that have no Consigner.
    pub content: Option<Content>,
    pub may_downgrade: bool,
}

/// What a package file says of itself.
#[derive(Debug, Clone)]
pub struct Content {
    pub(crate) build: Build,
    pub(crate) architecture: String,
}

/// Identifies a build of the package. Two builds can have the same version, so their files are compared too.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Build {
    pub(crate) version: String,
    /// The checksum of the package's list of checksums.
    pub(crate) files: String,
}

impl Content {
    pub fn of(package: &Path) -> Result<Self> {
        let ask = |option: &str, name: &str| {
            let mut command = Command::new("dpkg-deb");
            command.args([option, "--"]).arg(package).arg(name);
            let output = command
                .output()
                .context("install dpkg on this machine, because dpkg-deb cannot be run")?;
            if !output.status.success() {
                bail!("{}", String::from_utf8_lossy(&output.stderr).trim());
            }
            Ok(String::from_utf8_lossy(&output.stdout).into_owned())
        };

        let name = ask("--field", "Package")?;
        if name.trim() != "consigner" {
            bail!("this is the package {:?}, not consigner", name.trim());
        }
        Ok(Self {
            build: Build {
                version: ask("--field", "Version")?.trim().to_owned(),
                files: checksum(ask("--info", "md5sums")?),
            },
            architecture: ask("--field", "Architecture")?.trim().to_owned(),
        })
    }

    /// Whether a machine of this `architecture` can install the package, as far as that is known.
    pub(crate) fn fits(&self, architecture: &str) -> bool {
        architecture.is_empty() || ["all", architecture].contains(&self.architecture.as_str())
    }

    pub(crate) fn is_older_than(&self, installed: &Build) -> bool {
        let mut dpkg = Command::new("dpkg");
        dpkg.args([
            "--compare-versions",
            "--",
            &self.build.version,
            "lt",
            &installed.version,
        ]);
        self.build.version != installed.version
            && dpkg.output().is_ok_and(|output| output.status.success())
    }
}
