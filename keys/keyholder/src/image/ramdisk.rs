//! Writes the cpio archives ("newc") that the kernel unpacks into its first file system.

use consigner_base::error::{Context as _, Result};

const DIRECTORY: u32 = 0o040_000;
const FILE: u32 = 0o100_000;
const CHARACTER_DEVICE: u32 = 0o020_000;

/// An archive whose entries belong to root and are dated 1970. Paths are relative to the root.
#[derive(Default)]
pub struct Ramdisk {
    bytes: Vec<u8>,
    entries: u32,
}

impl Ramdisk {
    /// Adds a directory, which must come before its files.
    pub fn add_directory(&mut self, path: &str) {
        self.write_header(path, DIRECTORY | 0o755, 0, [0, 0]);
    }

    /// Adds a character device.
    pub fn add_device(&mut self, path: &str, major: u32, minor: u32) {
        self.write_header(path, CHARACTER_DEVICE | 0o600, 0, [major, minor]);
    }

    /// Adds a file of less than 4 GiB.
    pub fn add_file(&mut self, path: &str, permissions: u32, content: &[u8]) -> Result<()> {
        let size = u32::try_from(content.len())
            .with_context(|| format!("{path} is too large for a ramdisk"))?;
        self.write_header(path, FILE | permissions, size, [0, 0]);
        self.append_padded(content);
        Ok(())
    }

    /// Ends the archive and returns its bytes. Another archive may be appended directly after it.
    #[must_use]
    pub fn finish(mut self) -> Vec<u8> {
        self.write_header("TRAILER!!!", 0, 0, [0, 0]);
        self.bytes
    }

    fn write_header(&mut self, path: &str, mode: u32, size: u32, [major, minor]: [u32; 2]) {
        self.entries += 1;
        // Inode, mode, uid, gid, links, mtime, size, major and minor of the file system's device,
        // major and minor of a device node.
        let fields = [self.entries, mode, 0, 0, 1, 0, size, 0, 0, major, minor]
            .map(|field| format!("{field:08x}"));
        self.append_padded(
            format!(
                "070701{}{:08x}00000000{path}\0",
                fields.concat(),
                path.len() + 1
            )
            .as_bytes(),
        );
    }

    fn append_padded(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
        self.bytes.resize(self.bytes.len().next_multiple_of(4), 0);
    }
}
