//! Size-limited reads into zeroized memory, since any file may hold a secret and any path may be a
//! device.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use zeroize::Zeroizing;

/// Initial buffer size for a source of unknown length.
const STREAM_BYTES: u64 = 8 << 10;

/// Reads a whole file. Pipes work too, such as `<(pass show ..)`.
///
/// # Errors
/// An I/O error, or [`io::ErrorKind::FileTooLarge`] past `bytes_max`. Errors do not include the
/// path.
pub fn read(path: &Path, bytes_max: u64) -> io::Result<Zeroizing<Vec<u8>>> {
    read_open(&File::open(path)?, bytes_max)
}

/// Like [`read`], for an open file.
pub fn read_open(file: &File, bytes_max: u64) -> io::Result<Zeroizing<Vec<u8>>> {
    match file.metadata()?.len() {
        0 => read_stream(file, bytes_max),
        length if length > bytes_max => Err(too_large(bytes_max)),
        length => read_to_end_wiped(file, length, bytes_max),
    }
}

/// Like [`read`], for any reader, such as standard input.
pub fn read_stream(reader: impl Read, bytes_max: u64) -> io::Result<Zeroizing<Vec<u8>>> {
    read_to_end_wiped(reader, STREAM_BYTES, bytes_max)
}

/// Reads the start of a regular file: enough to tell what kind of file it is.
pub fn head(path: &Path) -> io::Result<Zeroizing<Vec<u8>>> {
    read_stream(File::open(path)?.take(STREAM_BYTES), STREAM_BYTES)
}

/// Reads `reader` to its end. The buffer is grown manually, because `Vec` reallocation leaves
/// unwiped copies behind.
fn read_to_end_wiped(
    mut reader: impl Read,
    expected: u64,
    bytes_max: u64,
) -> io::Result<Zeroizing<Vec<u8>>> {
    let mut bytes = Zeroizing::new(Vec::new());
    let mut length = expected.min(bytes_max);

    loop {
        // One extra byte shows whether the source ends here.
        let capacity = usize::try_from(length + 1).map_err(|_| too_large(bytes_max))?;
        let mut larger = Zeroizing::new(Vec::with_capacity(capacity));
        larger.extend_from_slice(&bytes);
        bytes = larger;

        reader
            .by_ref()
            .take((capacity - bytes.len()) as u64)
            .read_to_end(&mut bytes)?;

        if bytes.len() < capacity {
            return Ok(bytes);
        }
        if length == bytes_max {
            return Err(too_large(bytes_max));
        }
        length = length.saturating_mul(2).min(bytes_max);
    }
}

fn too_large(bytes_max: u64) -> io::Error {
    let units = [(30, "GiB"), (20, "MiB"), (10, "KiB")];
    // Use the largest unit that divides the limit evenly.
    let (shift, unit) = units
        .into_iter()
        .find(|(shift, _)| bytes_max.trailing_zeros() >= *shift)
        .unwrap_or((0, "bytes"));

    io::Error::new(
        io::ErrorKind::FileTooLarge,
        format!("larger than {} {unit}", bytes_max >> shift),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_is_read_up_to_the_limit_and_refused_past_it() {
        let content: Vec<u8> = (0..=255).cycle().take(100 << 10).collect();
        for length in [0, 1, 8 << 10, (8 << 10) + 1, 100 << 10] {
            assert_eq!(
                *read_stream(&content[..length], 100 << 10).unwrap(),
                content[..length]
            );
        }

        assert_eq!(
            read_stream(&content[..], 99 << 10).unwrap_err().to_string(),
            "larger than 99 KiB"
        );
        assert_eq!(
            read_stream(&content[..11], 10).unwrap_err().to_string(),
            "larger than 10 bytes"
        );
    }

    #[test]
    fn files_and_endless_devices_have_the_same_limit() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "12345").unwrap();
        assert_eq!(*read(file.path(), 5).unwrap(), b"12345");
        for path in [file.path(), Path::new("/dev/zero")] {
            assert_eq!(
                read(path, 4).unwrap_err().kind(),
                io::ErrorKind::FileTooLarge
            );
        }
    }
}
