//! Recognizes the binary files that people supply in place of text, so that an error can say what
//! to do with them.

/// A binary file format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BinaryFormat {
    /// An archive or a compressed file, with the name of its format.
    #[error("it is a {0} archive: unpack it first")]
    Archive(&'static str),
    /// A database, with the name of its format.
    #[error("it is a database ({0}): export its content with the program that uses it")]
    Database(&'static str),
}

/// The offset and bytes that identify each format.
const SIGNATURES: &[(usize, &[u8], BinaryFormat)] = &[
    (0, b"PK\x03\x04", BinaryFormat::Archive("zip")),
    (0, b"PK\x05\x06", BinaryFormat::Archive("zip")),
    (0, b"\x1f\x8b\x08", BinaryFormat::Archive("gzip")),
    (4, b"1AY&SY", BinaryFormat::Archive("bzip2")),
    (0, b"\xfd7zXZ\0", BinaryFormat::Archive("compressed xz")),
    (0, b"\x28\xb5\x2f\xfd", BinaryFormat::Archive("zstd")),
    (0, b"7z\xbc\xaf\x27\x1c", BinaryFormat::Archive("7z")),
    (0, b"Rar!\x1a\x07", BinaryFormat::Archive("rar")),
    (257, b"ustar\0", BinaryFormat::Archive("tar")),
    (257, b"ustar  \0", BinaryFormat::Archive("tar")),
    (0, b"SQLite format 3\0", BinaryFormat::Database("SQLite")),
    (16, b"\xed\xda\x0c\xed", BinaryFormat::Database("Bolt")),
    (0, b"PGDMP\x01", BinaryFormat::Database("PostgreSQL dump")),
];

impl BinaryFormat {
    /// The format of a file that starts with these bytes, if it is a known one.
    #[must_use]
    pub fn detect(head: &[u8]) -> Option<Self> {
        SIGNATURES.iter().find_map(|(offset, signature, format)| {
            head.get(*offset..)?
                .starts_with(signature)
                .then_some(*format)
        })
    }
}
