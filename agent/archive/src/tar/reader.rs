//! Reads tar archives piece by piece.
//!
//! The reader of the crate `tar` pulls its input from a blocking source. This one is given the
//! pieces as they arrive, and passes the content of files on without copying it.

use super::{BLOCK, padding};
use crate::ArchiveError;
use bytes::{Buf as _, Bytes};
use std::ops::Range;

/// Extended headers contain little more than a path.
const EXTENSION_MAX: u64 = 64 << 10;

// The fields of a header, as POSIX defines them for the format ustar.
const NAME: Range<usize> = 0..100;
const SIZE: Range<usize> = 124..136;
const KIND: usize = 156;
const MAGIC: Range<usize> = 257..263;
const PREFIX: Range<usize> = 345..500;

// The kinds of extended headers.
const PAX_LOCAL: u8 = b'x';
const PAX_GLOBAL: u8 = b'g';
const GNU_LONG_NAME: u8 = b'L';
const GNU_LONG_LINK: u8 = b'K';

/// A file, directory or link of the archive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) path: String,
    /// The size of its content, which is 0 for directories and links.
    pub(crate) size: u64,
    pub(crate) is_file: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Part {
    Begin(Entry),
    /// A piece of the current file, which is never empty.
    Content(Bytes),
    /// The current entry is complete.
    End,
}

/// A reader that receives the archive in pieces of any size.
#[derive(Debug, Default)]
pub(crate) struct Reader {
    state: State,
    /// The path of the next entry, if an extended header has set it.
    path: Option<String>,
    /// The size of the next entry, if an extended header has set it.
    size: Option<u64>,
    pub(crate) has_extended_headers: bool,
}

#[derive(Debug)]
enum State {
    Header(Vec<u8>),
    Extension {
        kind: u8,
        size: u64,
        content: Vec<u8>,
    },
    Content {
        left: u64,
        padding: usize,
    },
    Padding(usize),
    /// Behind the last entry.
    Ended,
}

impl Default for State {
    fn default() -> State {
        State::Header(Vec::with_capacity(BLOCK))
    }
}

impl Reader {
    /// Whether all entries were read.
    pub(crate) fn has_ended(&self) -> bool {
        matches!(self.state, State::Ended)
    }

    /// Removes the next part from `input`. Returns `None` if more input is needed.
    pub(crate) fn next(&mut self, input: &mut Bytes) -> Result<Option<Part>, ArchiveError> {
        loop {
            match &mut self.state {
                State::Content { left: 0, padding } => {
                    self.state = State::Padding(*padding);
                    return Ok(Some(Part::End));
                }
                State::Ended => {
                    input.clear();
                    return Ok(None);
                }
                _ if input.is_empty() => return Ok(None),
                State::Header(header) => {
                    take(input, header, BLOCK);
                    if header.len() == BLOCK {
                        let header = std::mem::take(header);
                        if let Some(entry) = self.on_header(&header)? {
                            return Ok(Some(Part::Begin(entry)));
                        }
                    }
                }
                State::Extension {
                    kind,
                    size,
                    content,
                } => {
                    take(input, content, *size as usize);
                    if content.len() as u64 == *size {
                        let kind = *kind;
                        let size = *size;
                        let content = std::mem::take(content);
                        self.on_extension(kind, &content)?;
                        self.state = State::Padding(padding(size));
                    }
                }
                State::Content { left, .. } => {
                    let length = input
                        .len()
                        .min(usize::try_from(*left).unwrap_or(usize::MAX));
                    *left -= length as u64;
                    return Ok(Some(Part::Content(input.split_to(length))));
                }
                State::Padding(0) => self.state = State::default(),
                State::Padding(left) => {
                    let length = input.len().min(*left);
                    *left -= length;
                    input.advance(length);
                }
            }
        }
    }

    fn on_header(&mut self, header: &[u8]) -> Result<Option<Entry>, ArchiveError> {
        // An empty block ends the archive.
        if header.iter().all(|it| *it == 0) {
            self.state = State::Ended;
            return Ok(None);
        }

        let kind = header[KIND];
        let size = number(&header[SIZE]).ok_or(ArchiveError::Damaged("a size is invalid"))?;
        if matches!(kind, PAX_LOCAL | PAX_GLOBAL | GNU_LONG_NAME | GNU_LONG_LINK) {
            if size > EXTENSION_MAX {
                return Err(ArchiveError::Damaged("a header is too long"));
            }
            self.has_extended_headers = true;
            self.state = State::Extension {
                kind,
                size,
                content: Vec::new(),
            };
            return Ok(None);
        }

        let name = text(&header[NAME]);
        let prefix = text(&header[PREFIX]);
        let is_ustar = header[MAGIC] == *b"ustar\0";
        let path = if is_ustar && !prefix.is_empty() {
            format!("{prefix}/{name}")
        } else {
            name
        };

        let is_file = matches!(kind, b'0' | 0);
        let size = self.size.take().unwrap_or(size);
        let size = if is_file { size } else { 0 };
        self.state = State::Content {
            left: size,
            padding: padding(size),
        };
        Ok(Some(Entry {
            path: self.path.take().unwrap_or(path),
            size,
            is_file,
        }))
    }

    /// Reads a path or size that does not fit into a normal header.
    fn on_extension(&mut self, kind: u8, content: &[u8]) -> Result<(), ArchiveError> {
        match kind {
            GNU_LONG_NAME => self.path = Some(text(content)),
            PAX_LOCAL => {
                for (key, value) in records(content) {
                    match key {
                        "path" => self.path = Some(value.to_owned()),
                        "size" => {
                            let size = value.parse();
                            self.size =
                                Some(size.map_err(|_| ArchiveError::Damaged("a size is invalid"))?);
                        }
                        _ => {}
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// Moves bytes from `input` until `target` has `length` bytes.
fn take(input: &mut Bytes, target: &mut Vec<u8>, length: usize) {
    let missing = input.len().min(length - target.len());
    target.extend_from_slice(&input.split_to(missing));
}

/// Returns the keys and values of a PAX header. Each record is `LENGTH KEY=VALUE` and a line feed.
fn records(content: &[u8]) -> impl Iterator<Item = (&str, &str)> {
    let lines = std::str::from_utf8(content).unwrap_or_default().lines();
    lines.filter_map(|line| line.split_once(' ')?.1.split_once('='))
}

fn text(field: &[u8]) -> String {
    let end = field.iter().position(|it| *it == 0).unwrap_or(field.len());
    String::from_utf8_lossy(&field[..end]).into_owned()
}

/// Reads octal digits, or a binary number if the first bit is set.
fn number(field: &[u8]) -> Option<u64> {
    if field[0] & 0x80 != 0 {
        let (high, low) = field.split_at(field.len() - 8);
        let is_small = high[0] == 0x80 && high[1..].iter().all(|it| *it == 0);
        if !is_small {
            return None;
        }
        return Some(u64::from_be_bytes(low.try_into().ok()?));
    }

    let digits = text(field);
    match digits.trim() {
        "" => Some(0),
        digits => u64::from_str_radix(digits, 8).ok(),
    }
}
