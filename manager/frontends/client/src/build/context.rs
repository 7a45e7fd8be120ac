//! The context of an image build: the files of a directory as a tar archive.

use crate::error::Error;
use archive::tar::{self, Entry, Kind};
use archive::{Digest, Hasher};
use common::image::ImageRef;
use compose::dockerignore::IgnoreRules;
use proto::{v1, v1::build_image_request::Of};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Metadata};
use std::io::{ErrorKind, Read};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use tokio::sync::mpsc;

const PIECE_BYTES: usize = 64 << 10;
/// The name of a Dockerfile from outside the context.
const OTHER_DOCKERFILE: &str = ".Dockerfile.skep";
const DOCKERFILE: &str = "Dockerfile";

/// Where the Dockerfile comes from.
#[derive(Debug)]
pub enum Dockerfile {
    /// `None` means the file `Dockerfile` in the context.
    File(Option<PathBuf>),
    Text(Vec<u8>),
}

/// The files of a directory that `.dockerignore` does not exclude.
#[derive(Debug)]
pub struct Context {
    directory: PathBuf,
    /// The path of the Dockerfile in the archive.
    pub(super) dockerfile: String,
    dockerfile_text: Vec<u8>,
    /// The paths are relative to the directory, and sorted. The Dockerfile is not among them.
    files: Vec<(PathBuf, Metadata)>,
}

impl Context {
    pub(super) fn base_images(
        &self,
        arguments: &BTreeMap<String, String>,
        target: &str,
    ) -> BTreeSet<ImageRef> {
        let dockerfile = String::from_utf8_lossy(&self.dockerfile_text);
        compose::dockerfile::base_images(&dockerfile, arguments, target)
    }

    /// Lists the files, so that most errors occur before the build begins.
    pub fn open(directory: &Path, dockerfile: Dockerfile) -> Result<Context, Error> {
        if !directory.is_dir() {
            return Err(Error::ContextIsNoDirectory(directory.to_owned()));
        }

        let mut own_rules = None;
        let mut name = OTHER_DOCKERFILE.to_owned();
        let text = match dockerfile {
            Dockerfile::Text(text) => text,
            Dockerfile::File(path) => {
                let path = path.unwrap_or_else(|| directory.join(DOCKERFILE));
                let text = fs::read(&path).map_err(|it| Error::unreadable(&path, it))?;
                name = path_in(directory, &path).unwrap_or(name);
                own_rules = read_rules(&path.with_added_extension("dockerignore"))?;
                text
            }
        };

        // As in Docker, the rules beside the Dockerfile replace those of the directory.
        let rules = match own_rules {
            Some(rules) => rules,
            None => read_rules(&directory.join(".dockerignore"))?.unwrap_or_default(),
        };

        let mut files = Vec::new();
        list(directory, Path::new(""), &rules, &mut files)?;
        files.retain(|(path, _)| path.as_os_str() != name.as_str());

        Ok(Context {
            directory: directory.to_owned(),
            dockerfile: name,
            dockerfile_text: text,
            files,
        })
    }

    /// Adds the names, permissions and contents. Times and owners differ between two checkouts, and
    /// Docker's cache ignores them too.
    pub(super) fn hash(&self, hasher: &mut Hasher) -> Result<(), Error> {
        hasher.update(Digest::of(&self.dockerfile_text).hex().as_bytes());

        for (path, metadata) in &self.files {
            let on_disk = self.directory.join(path);
            let content = content_digest(&on_disk, metadata);
            let content = content.map_err(|it| Error::unreadable(&on_disk, it))?;

            hasher.update(path.as_os_str().as_bytes());
            hasher.update(format!("\0{:o} {content}\n", metadata.mode()).as_bytes());
        }
        Ok(())
    }

    /// Sends the archive. Returns early if the receiver is dropped.
    pub(super) async fn send(&self, to: mpsc::Sender<v1::BuildImageRequest>) -> Result<(), Error> {
        let mut archive = Archive {
            piece: Vec::new(),
            to,
        };

        // The Dockerfile is first, because BuildKit recognizes an archive by a simple header at its
        // start.
        let bytes = self.dockerfile_text.len() as u64;
        let entry = Entry {
            path: self.dockerfile.as_bytes(),
            kind: Kind::File { bytes },
            mode: 0o644,
            modified: 0,
        };
        archive.write(&tar::header(&entry)).await;
        archive.write(&self.dockerfile_text).await;
        archive.pad(bytes).await;

        for (path, metadata) in &self.files {
            if archive.to.is_closed() {
                return Ok(());
            }
            let on_disk = self.directory.join(path);
            let sent = archive.add(path, &on_disk, metadata).await;
            sent.map_err(|it| Error::unreadable(&on_disk, it))?;
        }

        archive.write(&tar::END).await;
        archive.flush().await;
        archive.send(Of::Complete(v1::Empty {})).await;
        Ok(())
    }
}

fn content_digest(path: &Path, metadata: &Metadata) -> std::io::Result<Digest> {
    let mut hasher = Hasher::default();
    if metadata.is_symlink() {
        hasher.update(fs::read_link(path)?.as_os_str().as_bytes());
    } else if metadata.is_file() {
        std::io::copy(&mut File::open(path)?, &mut hasher)?;
    }
    Ok(hasher.finish())
}

/// Returns the path of a file relative to a directory, or `None` if it is outside.
fn path_in(directory: &Path, file: &Path) -> Option<String> {
    let directory = fs::canonicalize(directory).ok()?;
    let file = fs::canonicalize(file).ok()?;

    let relative = file.strip_prefix(directory).ok()?;
    relative.to_str().map(str::to_owned)
}

fn read_rules(path: &Path) -> Result<Option<IgnoreRules>, Error> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(Some(IgnoreRules::parse(&text))),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Error::unreadable(path, error)),
    }
}

/// Adds what is in `directory`, a path relative to `root`, to `files`.
fn list(
    root: &Path,
    directory: &Path,
    rules: &IgnoreRules,
    files: &mut Vec<(PathBuf, Metadata)>,
) -> Result<(), Error> {
    let on_disk = root.join(directory);
    let entries = fs::read_dir(&on_disk).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let mut entries = entries.map_err(|it| Error::unreadable(&on_disk, it))?;
    entries.sort_by_key(fs::DirEntry::file_name);

    for entry in entries {
        let path = directory.join(entry.file_name());
        let name = path.to_string_lossy();
        let is_ignored = rules.is_ignored(&name);
        if is_ignored && !rules.has_exception_in(&name) {
            continue;
        }

        let metadata = entry
            .metadata()
            .map_err(|it| Error::unreadable(&entry.path(), it))?;
        let is_directory = metadata.is_dir();
        if !is_ignored {
            files.push((path.clone(), metadata));
        }
        if is_directory {
            list(root, &path, rules, files)?;
        }
    }
    Ok(())
}

/// Sends an archive in pieces.
struct Archive {
    piece: Vec<u8>,
    to: mpsc::Sender<v1::BuildImageRequest>,
}

impl Archive {
    async fn write(&mut self, bytes: &[u8]) {
        self.piece.extend_from_slice(bytes);
        if self.piece.len() >= PIECE_BYTES {
            self.flush().await;
        }
    }

    /// Writes the zeros behind a file of this size.
    async fn pad(&mut self, bytes: u64) {
        self.write(&tar::END[..tar::padding(bytes)]).await;
    }

    async fn flush(&mut self) {
        let piece = std::mem::take(&mut self.piece);
        self.send(Of::Context(piece)).await;
    }

    async fn send(&self, of: Of) {
        // This fails only if the build has ended. Its result has the reason.
        drop(self.to.send(v1::BuildImageRequest { of: Some(of) }).await);
    }

    async fn add(
        &mut self,
        path: &Path,
        on_disk: &Path,
        metadata: &Metadata,
    ) -> std::io::Result<()> {
        let target = if metadata.is_symlink() {
            fs::read_link(on_disk)?
        } else {
            PathBuf::new()
        };
        let kind = if metadata.is_dir() {
            Kind::Directory
        } else if metadata.is_symlink() {
            Kind::SymbolicLink {
                target: target.as_os_str().as_bytes(),
            }
        } else if metadata.is_file() {
            Kind::File {
                bytes: metadata.len(),
            }
        } else {
            // Sockets and devices are not part of an image.
            return Ok(());
        };

        let entry = Entry {
            path: path.as_os_str().as_bytes(),
            kind,
            mode: metadata.mode(),
            modified: u64::try_from(metadata.mtime()).unwrap_or_default(),
        };
        self.write(&tar::header(&entry)).await;

        match kind {
            Kind::File { bytes } => self.add_content(on_disk, bytes).await,
            Kind::Directory | Kind::SymbolicLink { .. } => Ok(()),
        }
    }

    /// Writes exactly as many bytes as the header has announced.
    async fn add_content(&mut self, on_disk: &Path, bytes: u64) -> std::io::Result<()> {
        let mut file = File::open(on_disk)?.take(bytes);
        let mut buffer = vec![0; PIECE_BYTES];

        let mut left = bytes;
        while left > 0 {
            let length = file.read(&mut buffer)?;
            if length == 0 {
                return Err(std::io::Error::other(
                    "the file has changed during the build",
                ));
            }
            left -= length as u64;
            self.write(&buffer[..length]).await;
        }

        self.pad(bytes).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignored_files_are_not_listed() {
        let directory = std::env::temp_dir().join(format!("skep-context-{}", std::process::id()));
        for path in [
            "src/a",
            "src/b",
            "target/c",
            "docs/d",
            "docs/e",
            "Dockerfile",
        ] {
            let path = directory.join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "text").unwrap();
        }
        fs::write(
            directory.join(".dockerignore"),
            "target\nsrc/b\ndocs\n!docs/e\n",
        )
        .unwrap();
        let context = Context::open(&directory, Dockerfile::File(None));
        fs::remove_dir_all(&directory).unwrap();
        let context = context.unwrap();
        assert_eq!(context.dockerfile, "Dockerfile");
        let paths: Vec<&str> = context
            .files
            .iter()
            .map(|it| it.0.to_str().unwrap())
            .collect();
        assert_eq!(paths, [".dockerignore", "docs/e", "src", "src/a"]);
    }
}
