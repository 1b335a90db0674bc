//! The files that go into an image. They are checked here, because an enclave with a wrong one
//! fails to start without saying why.

use consigner_base::bail;
use consigner_base::error::{Context as _, Result};
use std::fmt;
use std::path::{Path, PathBuf};

const BYTES_MAX: u64 = 1 << 30;
/// 64 bits, little-endian.
const ELF_MAGIC: &[u8] = b"\x7fELF\x02\x01";
const ELF_RELOCATABLE: u16 = 1;
const SEGMENT_INTERPRETER: u32 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Architecture {
    X86_64,
    Aarch64,
}

impl fmt::Display for Architecture {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::X86_64 => "x86_64",
            Self::Aarch64 => "aarch64",
        })
    }
}

/// A program, kernel or module.
pub struct Part {
    /// Used in errors. A module's file name also goes into the image.
    pub path: PathBuf,
    pub bytes: Vec<u8>,
}

impl Part {
    /// Reads a file of at most 1 GiB.
    pub fn read(path: &Path) -> Result<Self> {
        let bytes = consigner_base::file::read(path, BYTES_MAX);
        let mut bytes = bytes.with_context(|| format!("cannot read {}", path.display()))?;
        Ok(Self {
            path: path.to_owned(),
            bytes: std::mem::take(&mut bytes),
        })
    }

    /// Fails unless this is a program that runs without libraries.
    pub fn check_static(&self) -> Result<()> {
        self.program_architecture()?;

        let path = self.path.display();
        let segments = self
            .segment_types()
            .with_context(|| format!("{path} is truncated: build or copy it again"))?;
        if segments.contains(&SEGMENT_INTERPRETER) {
            bail!(
                "{path} is linked dynamically, and an enclave has no libraries: build it with deploy/enclave/build"
            );
        }
        Ok(())
    }

    pub(super) fn program_architecture(&self) -> Result<Architecture> {
        match self.elf_type_and_architecture() {
            Some((kind, architecture)) if kind != ELF_RELOCATABLE => Ok(architecture),
            _ => bail!(
                "{} is not a Linux program for x86_64 or aarch64: use the consigner-enclave \
                 built by deploy/enclave/build",
                self.path.display()
            ),
        }
    }

    pub(super) fn check_kernel(&self, architecture: Architecture) -> Result<()> {
        let (offset, magic, form) = match architecture {
            Architecture::X86_64 => (0x202, b"HdrS", "a bzImage"),
            Architecture::Aarch64 => (0x38, b"ARM\x64", "an uncompressed Image"),
        };
        if self.bytes_at(offset) != Some(*magic) {
            bail!(
                "{} is not a kernel for {architecture}, which the enclave program was built for: \
                 use {form}",
                self.path.display()
            );
        }
        Ok(())
    }

    /// The name by which the kernel's command line addresses this module.
    pub(super) fn module_name(&self, architecture: Architecture) -> Result<String> {
        let path = self.path.display();
        if self.elf_type_and_architecture() != Some((ELF_RELOCATABLE, architecture)) {
            bail!("{path} is not a kernel module for {architecture}: use an uncompressed .ko file");
        }

        let name = self
            .path
            .file_stem()
            .unwrap_or_default()
            .to_string_lossy()
            .replace('-', "_");
        if !name
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || letter == '_')
        {
            bail!(
                "{path} is not named like a kernel module: use the module's original file name, \
                 such as nsm.ko"
            );
        }
        Ok(name)
    }

    fn bytes_at<const N: usize>(&self, offset: usize) -> Option<[u8; N]> {
        self.bytes.get(offset..)?.first_chunk().copied()
    }

    /// Reads a 64-bit file offset or size.
    fn usize_at(&self, offset: usize) -> Option<usize> {
        usize::try_from(u64::from_le_bytes(self.bytes_at(offset)?)).ok()
    }

    /// The type and the machine of an ELF file.
    fn elf_type_and_architecture(&self) -> Option<(u16, Architecture)> {
        // In the ELF header, `e_type` is at offset 16 and `e_machine` at offset 18.
        let architecture = match u16::from_le_bytes(self.bytes_at(18)?) {
            62 => Architecture::X86_64,
            183 => Architecture::Aarch64,
            _ => return None,
        };
        self.bytes
            .starts_with(ELF_MAGIC)
            .then_some((u16::from_le_bytes(self.bytes_at(16)?), architecture))
    }

    /// `None` if a segment is not within the file.
    fn segment_types(&self) -> Option<Vec<u32>> {
        // `e_phoff`, `e_phentsize` and `e_phnum` of the ELF header locate the table of segments.
        let table = self.usize_at(32)?;
        let entry_size = usize::from(u16::from_le_bytes(self.bytes_at(54)?));
        let count = usize::from(u16::from_le_bytes(self.bytes_at(56)?));

        let mut types = Vec::new();
        for index in 0..count {
            let entry = table.checked_add(index * entry_size)?;
            let segment_type = u32::from_le_bytes(self.bytes_at(entry)?);
            // `p_offset` and `p_filesz` locate the segment in the file.
            let start = self.usize_at(entry + 8)?;
            let length = self.usize_at(entry + 32)?;
            if start.checked_add(length)? > self.bytes.len() {
                return None;
            }
            types.push(segment_type);
        }
        Some(types)
    }
}
