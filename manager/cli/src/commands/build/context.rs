//! The context of an image build: the files of a directory as a tar archive.

use crate::error::CliError;
use common::formats::tar::{self, Entry, Kind};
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
pub(crate) enum Dockerfile {
    /// `None`: `Dockerfile` in the context.
    File(Option<PathBuf>),
    Text(Vec<u8>),
}

#[derive(Debug)]
pub(crate) struct Context {
    directory: PathBuf,
    /// The path of the Dockerfile in the archive.
    pub(crate) dockerfile: String,
    dockerfile_text: Vec<u8>,
    /// Relative to the directory, sorted, and without the Dockerfile.
    files: Vec<(PathBuf, Metadata)>,
}

impl Context {
    pub(crate) fn base_images(
        &self,
        arguments: &BTreeMap<String, String>,
        target: &str,
    ) -> BTreeSet<ImageRef> {
        let dockerfile = String::from_utf8_lossy(&self.dockerfile_text);
        compose::dockerfile::base_images(&dockerfile, arguments, target)
    }

    /// Lists the files, so that most errors occur before the build begins.
    pub(crate) fn open(directory: &Path, dockerfile: Dockerfile) -> Result<Context, CliError> {
        if !directory.is_dir() {
            let path = directory.display();
            return Err(CliError::Failed(format!(
                "{path} is not a directory: images can only be built from a local directory"
            )));
        }
        let (dockerfile, text, rules) = match dockerfile {
            Dockerfile::Text(text) => (OTHER_DOCKERFILE.to_owned(), text, None),
            Dockerfile::File(path) => {
                let path = path.unwrap_or_else(|| directory.join(DOCKERFILE));
                let text = fs::read(&path).map_err(|it| CliError::unreadable(&path, &it))?;
                let mut rules = path.clone().into_os_string();
                rules.push(".dockerignore");
                (
                    name_in(directory, &path),
                    text,
                    read_rules(Path::new(&rules))?,
                )
            }
        };
        let rules = match rules {
            Some(rules) => rules,
            None => read_rules(&directory.join(".dockerignore"))?.unwrap_or_default(),
        };
        let mut files = Vec::new();
        list(directory, Path::new(""), &rules, &mut files)?;
        files.retain(|(path, _)| path.as_os_str() != dockerfile.as_str());
        let directory = directory.to_owned();
        Ok(Context {
            directory,
            dockerfile,
            dockerfile_text: text,
            files,
        })
    }

    /// Sends the archive. Returns early if the receiver is dropped.
    pub(super) async fn send(
        &self,
        to: mpsc::Sender<v1::BuildImageRequest>,
    ) -> Result<(), CliError> {
        let mut archive = Archive {
            piece: Vec::new(),
            to,
        };
        // First, because BuildKit recognizes an archive by a simple header at its start.
        let bytes = self.dockerfile_text.len() as u64;
        let (path, kind) = (self.dockerfile.as_bytes(), Kind::File { bytes });
        archive
            .write(&tar::header(&Entry {
                path,
                kind,
                mode: 0o644,
                modified: 0,
            }))
            .await;
        archive.write(&self.dockerfile_text).await;
        archive.pad(bytes).await;
        for (path, metadata) in &self.files {
            if archive.to.is_closed() {
                return Ok(());
            }
            let on_disk = self.directory.join(path);
            let sent = archive.add(path, &on_disk, metadata).await;
            sent.map_err(|it| CliError::unreadable(&on_disk, &it))?;
        }
        archive.write(&tar::END).await;
        archive.flush().await;
        archive.send(Of::Complete(v1::Empty {})).await;
        Ok(())
    }
}

/// The path of a Dockerfile in the archive.
fn name_in(directory: &Path, dockerfile: &Path) -> String {
    let absolute = |path: &Path| fs::canonicalize(path).ok();
    let (directory, file) = (absolute(directory), absolute(dockerfile));
    let path = directory.zip(file).and_then(|(directory, file)| {
        Some(file.strip_prefix(directory).ok()?.to_str()?.to_owned())
    });
    path.unwrap_or_else(|| OTHER_DOCKERFILE.to_owned())
}

fn read_rules(path: &Path) -> Result<Option<IgnoreRules>, CliError> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(Some(IgnoreRules::parse(&text))),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(CliError::unreadable(path, &error)),
    }
}

fn list(
    root: &Path,
    directory: &Path,
    rules: &IgnoreRules,
    files: &mut Vec<(PathBuf, Metadata)>,
) -> Result<(), CliError> {
    let on_disk = root.join(directory);
    let entries = fs::read_dir(&on_disk).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let mut entries = entries.map_err(|it| CliError::unreadable(&on_disk, &it))?;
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
            .map_err(|it| CliError::unreadable(&entry.path(), &it))?;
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
        let modified = u64::try_from(metadata.mtime()).unwrap_or_default();
        let path = path.as_os_str().as_bytes();
        self.write(&tar::header(&Entry {
            path,
            kind,
            mode: metadata.mode(),
            modified,
        }))
        .await;
        let Kind::File { bytes } = kind else {
            return Ok(());
        };
        let mut file = File::open(on_disk)?.take(bytes);
        let (mut buffer, mut left) = (vec![0; PIECE_BYTES], bytes);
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
