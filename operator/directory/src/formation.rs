//! Records whether the directory may still form a cluster, which must happen only once.
//!
//! A copy of the directory that was made before the cluster was formed never learns of that. So the
//! permission to form names the directory's inode, and is void in a copy.

pub use consigner_safety::hosts::Formation;

use consigner_base::durable::{self, PUBLIC};
use consigner_base::error::{Context as _, Result};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::UNIX_EPOCH;

const FILE: &str = "formation";
/// Marks that the cluster was formed. It is a separate file, so that it survives if an early copy is put
/// back over the directory.
const FORMED: &str = "formed";
const FILE_BYTES_MAX: u64 = 1024;

pub fn read(dir: &Path) -> Result<Formation> {
    if dir.join(FORMED).try_exists()? {
        return Ok(Formation::Formed);
    }
    let file = dir.join(FILE);
    let text = match consigner_base::text::read(&file, FILE_BYTES_MAX) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Formation::Unknown),
        read => read.with_context(|| format!("{} cannot be read", file.display()))?,
    };

    for stage in [Formation::New, Formation::Installing, Formation::Forming] {
        if text.split_whitespace().eq(line(dir, stage)?.split(' ')) {
            return Ok(stage);
        }
    }
    Ok(Formation::Unknown)
}

/// Records a later stage, and never an earlier one.
pub fn advance(dir: &Path, stage: Formation) -> Result<()> {
    if read(dir)? >= stage {
        return Ok(());
    }
    let file = dir.join(if stage == Formation::Formed {
        FORMED
    } else {
        FILE
    });
    durable::replace(&file, (line(dir, stage)? + "\n").as_bytes(), PUBLIC)
        .with_context(|| format!("{} cannot be written", file.display()))
}

fn line(dir: &Path, stage: Formation) -> io::Result<String> {
    let word = match stage {
        Formation::Unknown => "unknown",
        Formation::New => "new",
        Formation::Installing => "installing",
        Formation::Forming => "forming",
        Formation::Formed => return Ok("formed".to_owned()),
    };

    // Include the creation time, because a file system reuses the inode of a deleted directory.
    let metadata = dir.metadata()?;
    let created = metadata.created().unwrap_or(UNIX_EPOCH);
    let created = created.duration_since(UNIX_EPOCH).unwrap_or_default();
    Ok(format!("{word} {} {}", metadata.ino(), created.as_nanos()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_keeps_the_ban_but_not_the_permission() {
        let [original, copy] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        for (stage, kept, copied) in [
            (Formation::New, Formation::New, Formation::Unknown),
            (Formation::Formed, Formation::Formed, Formation::Formed),
            (Formation::Installing, Formation::Formed, Formation::Formed),
        ] {
            advance(original.path(), stage).unwrap();
            for file in original.path().read_dir().unwrap().flatten() {
                std::fs::copy(file.path(), copy.path().join(file.file_name())).unwrap();
            }

            assert_eq!(read(original.path()), Ok(kept));
            assert_eq!(read(copy.path()), Ok(copied));
        }
    }
}
