//! The Enclave Image File, version 4: a header with a table of sections, then the sections. Numbers
//! are big-endian.

use super::parts::Architecture;
use super::signature::Signer;
use crate::attestation::Pcr;
use aws_lc_rs::digest::{Context, SHA384};
use consigner_base::error::Result;
use serde_json::json;

const MAGIC: &[u8] = b".eif";
const VERSION: u16 = 4;
/// The header requires a memory size and a CPU count, but nitro-cli ignores both.
const DEFAULT_MEMORY_BYTES: u64 = 512 << 20;
const DEFAULT_CPUS: u64 = 2;
const TABLE_ROWS: usize = 32;
const HEADER_BYTES: usize = 548;

#[derive(Clone, Copy)]
enum Section {
    Kernel = 1,
    CommandLine = 2,
    Ramdisk = 3,
    Signature = 4,
    Metadata = 5,
}

/// What the Nitro Secure Module reports of an enclave that runs the image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Measurements {
    /// Kernel, command line and all ramdisks.
    pub pcr0: Pcr,
    /// Kernel, command line and the first ramdisk.
    pub pcr1: Pcr,
    /// The second ramdisk.
    pub pcr2: Pcr,
    /// The signer's certificate.
    pub pcr8: Option<Pcr>,
}

pub(super) fn write(
    architecture: Architecture,
    kernel: &[u8],
    command_line: &str,
    [first_ramdisk, second_ramdisk]: &[Vec<u8>; 2],
    signer: Option<&Signer>,
) -> Result<(Vec<u8>, Measurements)> {
    let command_line = command_line.as_bytes();
    let measurements = Measurements {
        pcr0: measure(&[kernel, command_line, first_ramdisk, second_ramdisk]),
        pcr1: measure(&[kernel, command_line, first_ramdisk]),
        pcr2: measure(&[second_ramdisk]),
        pcr8: signer.map(|signer| measure_signer(signer.certificate())),
    };

    let metadata = metadata();
    let signature = signer
        .map(|signer| signer.sign(&measurements.pcr0))
        .transpose()?;
    let mut sections = vec![
        (Section::Kernel, kernel),
        (Section::CommandLine, command_line),
        (Section::Metadata, metadata.as_bytes()),
        (Section::Ramdisk, first_ramdisk),
        (Section::Ramdisk, second_ramdisk),
    ];
    sections.extend(
        signature
            .as_deref()
            .map(|signature| (Section::Signature, signature)),
    );

    let mut body = Vec::new();
    let mut offsets = [0; TABLE_ROWS];
    let mut sizes = [0; TABLE_ROWS];
    for (row, (kind, data)) in sections.iter().enumerate() {
        offsets[row] = (HEADER_BYTES + body.len()) as u64;
        sizes[row] = data.len() as u64;
        body.extend((*kind as u16).to_be_bytes());
        body.extend([0; 2]); // Flags.
        body.extend(sizes[row].to_be_bytes());
        body.extend_from_slice(data);
    }

    let flags = u16::from(architecture == Architecture::Aarch64);
    let mut header = MAGIC.to_vec();
    header.extend(VERSION.to_be_bytes());
    header.extend(flags.to_be_bytes());
    header.extend(DEFAULT_MEMORY_BYTES.to_be_bytes());
    header.extend(DEFAULT_CPUS.to_be_bytes());
    header.extend([0; 2]); // Reserved.
    header.extend(u16::try_from(sections.len())?.to_be_bytes());
    header.extend(offsets.into_iter().chain(sizes).flat_map(u64::to_be_bytes));
    header.extend([0; 4]); // Reserved.

    let mut checksum = crc32fast::Hasher::new();
    checksum.update(&header);
    checksum.update(&body);
    Ok((
        [&header[..], &checksum.finalize().to_be_bytes(), &body].concat(),
        measurements,
    ))
}

/// PCR8 of the images that are signed with this certificate.
#[must_use]
pub fn measure_signer(certificate: &[u8]) -> Pcr {
    measure(&[certificate])
}

/// The value of a PCR that starts as zeros and is extended once, with the digest of the parts.
fn measure(parts: &[&[u8]]) -> Pcr {
    let sha384 = |parts: &[&[u8]]| {
        let mut context = Context::new(&SHA384);
        parts.iter().for_each(|part| context.update(part));
        let mut digest = [0; 48];
        digest.copy_from_slice(context.finish().as_ref());
        digest
    };
    sha384(&[&[0; 48], &sha384(parts)])
}

/// The metadata section, which is required but not measured. It names neither the time nor the
/// machine of the build, so that images are reproducible.
fn metadata() -> String {
    let version = env!("CARGO_PKG_VERSION");
    let build = json!({
        "BuildTime": "1970-01-01T00:00:00Z",
        "BuildTool": "consigner",
        "BuildToolVersion": version,
        "OperatingSystem": "Linux",
        "KernelVersion": "unknown",
    });
    json!({
        "ImageName": "consigner-keyholder",
        "ImageVersion": version,
        "BuildMetadata": build,
        "DockerInfo": {},
        "CustomMetadata": {},
    })
    .to_string()
}
