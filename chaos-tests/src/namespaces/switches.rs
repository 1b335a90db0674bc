//! Disturbs a machine's clock and disk, through a library that is preloaded into its programs.

use super::process::run;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use tokio::process::Command;

/// The index of a value in the file that `preload.c` reads.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Switch {
    Loaded,
    /// In seconds.
    ClockOffset,
    FsyncFails,
    /// Counts down.
    KillAtFsync,
    /// In milliseconds.
    FsyncDelay,
}

/// The file `switches` of one machine.
pub(crate) struct Switches(File);

impl Switches {
    pub fn create(dir: &Path) -> io::Result<Self> {
        let file = File::create_new(dir.join("switches"))?;
        file.set_len(4096)?;
        Ok(Self(file))
    }

    pub fn set(&self, switch: Switch, value: i64) -> io::Result<()> {
        self.0.write_all_at(&value.to_ne_bytes(), switch as u64 * 8)
    }

    /// Whether a program has loaded the library. A static binary ignores it.
    pub fn are_obeyed(&self) -> io::Result<bool> {
        let mut loaded = [0; 8];
        self.0
            .read_exact_at(&mut loaded, Switch::Loaded as u64 * 8)?;
        Ok(loaded != [0; 8])
    }
}

/// Writes `preload.so` into `dir`.
pub(crate) async fn compile_library(dir: &Path) -> io::Result<()> {
    std::fs::write(dir.join("preload.c"), include_str!("preload.c"))?;
    let arguments = "-shared -fPIC -O2 -o preload.so preload.c -ldl".split(' ');
    run(Command::new("cc").args(arguments).current_dir(dir))
        .await
        .map(drop)
}
