//! The numbered files of an audit directory, read line by line in bounded memory.

use std::io::{self, BufRead as _, BufReader, Read};
use std::ops::Range;
use std::path::PathBuf;

use super::line::{LINE_BYTES_MAX, RawLine};
use crate::disk::{DiskFile, OpenMode};
use crate::records::{Directory, FileError, failed};

const READ_BUFFER_BYTES: usize = 256 * 1024;

pub(super) fn name(number: u64) -> String {
    format!("audit-{number:08}.jsonl")
}

/// The numbers of the log files, ascending.
pub(super) fn list(dir: Directory<'_>) -> Result<Vec<u64>, FileError> {
    dir.list(|file| {
        let number = file
            .strip_prefix("audit-")?
            .strip_suffix(".jsonl")?
            .parse()
            .ok()?;
        (name(number) == file).then_some(number)
    })
}

pub(super) fn first_line(dir: Directory<'_>, number: u64) -> Result<Option<RawLine>, FileError> {
    LineReader::open(dir, number)?.next().transpose()
}

/// The lines of one file, up to the length that it had when it was opened.
pub(super) struct LineReader {
    path: PathBuf,
    reader: BufReader<FileReader>,
    pub(super) len: u64,
    offset: u64,
    lines: u64,
}

impl LineReader {
    pub(super) fn open(dir: Directory<'_>, number: u64) -> Result<Self, FileError> {
        let (file, len) = dir.open(&name(number), OpenMode::Read)?;
        let reader = BufReader::with_capacity(
            READ_BUFFER_BYTES,
            FileReader {
                file,
                offset: 0,
                len,
            },
        );
        Ok(Self {
            path: dir.path.join(name(number)),
            reader,
            len,
            offset: 0,
            lines: 0,
        })
    }

    /// The lines that begin within `range`. Their numbers are not those in the file.
    pub(super) fn lines_within(&mut self, range: Range<u64>) -> Result<Vec<RawLine>, FileError> {
        let mut read = || {
            self.reader.consume(self.reader.buffer().len());
            self.offset = range.start.saturating_sub(1);
            self.reader.get_mut().offset = self.offset;
            if range.start > 0 {
                self.offset += self.reader.skip_until(b'\n')? as u64;
            }

            let mut lines = Vec::new();
            while self.offset < range.end {
                lines.push(self.read_line()?);
            }
            Ok(lines)
        };
        read().map_err(failed("reading", &self.path))
    }

    fn read_line(&mut self) -> io::Result<RawLine> {
        let mut bytes = Vec::new();
        let mut limited = self.reader.by_ref().take(LINE_BYTES_MAX as u64 + 1);
        self.offset += limited.read_until(b'\n', &mut bytes)? as u64;

        let has_newline = bytes.pop_if(|last| *last == b'\n').is_some();
        let is_too_long = bytes.len() > LINE_BYTES_MAX;
        if is_too_long {
            self.offset += self.reader.skip_until(b'\n')? as u64;
        }

        self.lines += 1;
        Ok(RawLine {
            bytes,
            number: self.lines,
            end: self.offset,
            is_cut: !has_newline && !is_too_long,
        })
    }
}

impl Iterator for LineReader {
    type Item = Result<RawLine, FileError>;

    fn next(&mut self) -> Option<Self::Item> {
        (self.offset < self.len).then(|| self.read_line().map_err(failed("reading", &self.path)))
    }
}

struct FileReader {
    file: Box<dyn DiskFile>,
    offset: u64,
    len: u64,
}

impl Read for FileReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = usize::try_from(self.len - self.offset)
            .unwrap_or(usize::MAX)
            .min(buffer.len());
        self.file.read_exact_at(&mut buffer[..count], self.offset)?;
        self.offset += count as u64;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::RealDisk;

    #[test]
    fn two_parts_of_a_file_have_every_line_once() {
        const TEXT: &str = "one\n\nthree\nthe last is cut";
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(name(1)), TEXT).unwrap();
        let mut file = LineReader::open(Directory::new(&RealDisk, dir.path()), 1).unwrap();

        for middle in 0..=file.len {
            let later = file.lines_within(middle..file.len).unwrap();
            let earlier = file.lines_within(0..middle).unwrap();
            let lines = earlier.iter().chain(&later).map(|line| &line.bytes[..]);
            assert!(lines.eq(TEXT.lines().map(str::as_bytes)), "{middle}");
        }
    }
}
