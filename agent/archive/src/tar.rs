//! Writes tar archives: image archives, and the files for image builds.

pub(crate) mod reader;

const BLOCK: usize = 512;
const PATH_MAX: usize = 100;
/// The path of an entry that contains the path of the next one.
const LONG_PATH: &[u8] = b"././@LongLink";

/// Two empty blocks end an archive.
pub const END: [u8; 2 * BLOCK] = [0; 2 * BLOCK];

/// The owner is always root.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Entry<'a> {
    pub path: &'a [u8],
    pub kind: Kind<'a>,
    pub mode: u32,
    /// Seconds since 1970.
    pub modified: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind<'a> {
    File { bytes: u64 },
    Directory,
    SymbolicLink { target: &'a [u8] },
}

/// The header of an entry. The content of a file and its [`padding`] follow.
pub fn header(entry: &Entry<'_>) -> Vec<u8> {
    let target: &[u8] = match entry.kind {
        Kind::SymbolicLink { target } => target,
        Kind::File { .. } | Kind::Directory => b"",
    };
    let mut header = Vec::with_capacity(BLOCK);
    for (kind, path) in [(b'K', target), (b'L', entry.path)] {
        if path.len() > PATH_MAX {
            let bytes = path.len() as u64 + 1;
            let long = Entry {
                path: LONG_PATH,
                kind: Kind::File { bytes },
                ..*entry
            };
            header.extend(block(&long, kind, b""));
            header.extend(path);
            header.resize(header.len() + 1 + padding(bytes), 0);
        }
    }
    let kind = match entry.kind {
        Kind::File { .. } => b'0',
        Kind::SymbolicLink { .. } => b'2',
        Kind::Directory => b'5',
    };
    header.extend(block(entry, kind, target));
    header
}

fn block(entry: &Entry<'_>, kind: u8, target: &[u8]) -> [u8; BLOCK] {
    let size = match entry.kind {
        Kind::File { bytes } => bytes,
        Kind::Directory | Kind::SymbolicLink { .. } => 0,
    };
    let mut block = [0; BLOCK];
    let mut set = |at: usize, value: &[u8]| block[at..at + value.len()].copy_from_slice(value);
    set(0, &entry.path[..entry.path.len().min(PATH_MAX)]);
    set(100, format!("{:07o}\0", entry.mode & 0o7777).as_bytes());
    set(108, b"0000000\0");
    set(116, b"0000000\0");
    if size < 1 << 33 {
        set(124, format!("{size:011o}\0").as_bytes());
    } else {
        set(124, &[0x80]);
        set(128, &size.to_be_bytes());
    }
    set(
        136,
        format!("{:011o}\0", entry.modified.min((1 << 33) - 1)).as_bytes(),
    );
    // The checksum field contains spaces while the sum is calculated.
    set(148, b"        ");
    set(156, &[kind]);
    set(157, &target[..target.len().min(PATH_MAX)]);
    set(257, b"ustar\x0000");
    let sum: u32 = block.iter().map(|it| u32::from(*it)).sum();
    block[148..156].copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
    block
}

/// The number of zeros behind a file of this size.
pub fn padding(bytes: u64) -> usize {
    (bytes.next_multiple_of(BLOCK as u64) - bytes) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers() {
        let file = Kind::File { bytes: 513 };
        let entry = Entry {
            path: b"a/b",
            kind: file,
            mode: 0o755,
            modified: 8,
        };
        let short = header(&entry);
        assert_eq!(
            (short.len(), &short[..4], short[156]),
            (BLOCK, &b"a/b\0"[..], b'0')
        );
        assert_eq!(&short[100..108], b"0000755\0");
        assert_eq!(&short[124..148], b"00000001001\x0000000000010\0");
        assert_eq!(padding(513), 511);

        let target = [b'x'; 512];
        let kind = Kind::SymbolicLink { target: &target };
        let long = header(&Entry {
            path: b"link",
            kind,
            ..entry
        });
        // A header, the target with its zero, and the link itself.
        assert_eq!(long.len(), 4 * BLOCK);
        assert_eq!((long[156], long[3 * BLOCK + 156]), (b'K', b'2'));
        assert_eq!(&long[BLOCK..2 * BLOCK], &target);
    }
}
