//! Creates test images in the format of `docker save`. Needs no registry and no engine, and allows
//! any name, content and architecture.

use std::path::Path;
use std::process::Command;

use archive::tar::{self, Entry, Kind};
use ring::rand::{SecureRandom as _, SystemRandom};
use serde_json::json;

use crate::hosts::binary;

const MODE_PROGRAM: u32 = 0o755;
/// Programs need this folder. The engine creates the parents of mounts.
const TMP_DIRECTORY: &str = "tmp/";
/// Enough random bytes to make a layer unique.
const ID_BYTES: usize = 16;

/// Builds an image, like a Dockerfile.
#[derive(Clone, Debug)]
pub struct Image {
    reference: String,
    files: Vec<(String, Vec<u8>)>,
    links: Vec<(String, String)>,
    /// The path and content of the only file in each layer above the first one.
    upper_layers: Vec<(String, Vec<u8>)>,
    entrypoint: Vec<String>,
    command: Vec<String>,
    environment: Vec<String>,
    volumes: Vec<String>,
    architecture: String,
}

impl Image {
    pub fn new(reference: &str) -> Image {
        assert!(
            reference.contains(':'),
            "the image name needs a tag: {reference}:latest"
        );
        Image {
            reference: reference.to_owned(),
            files: Vec::new(),
            links: Vec::new(),
            upper_layers: Vec::new(),
            entrypoint: Vec::new(),
            command: Vec::new(),
            environment: Vec::new(),
            volumes: Vec::new(),
            architecture: own_architecture().to_owned(),
        }
    }

    pub fn reference(&self) -> &str {
        &self.reference
    }

    pub fn file(mut self, path: &str, bytes: impl Into<Vec<u8>>) -> Image {
        self.files
            .push((path.trim_start_matches('/').to_owned(), bytes.into()));
        self
    }

    /// Adds a file of this machine at the same path, with the shared libraries that it needs.
    pub fn installed(mut self, path: &str) -> Image {
        let mut needed = libraries(Path::new(path));
        needed.push(path.to_owned());

        for file in needed {
            let name = file.trim_start_matches('/');
            if self.files.iter().all(|(added, _)| added != name) {
                self = self.file(name, read(Path::new(&file)));
            }
        }
        self
    }

    /// Adds a symbolic link.
    pub fn link(mut self, path: &str, to: &str) -> Image {
        self.links
            .push((path.trim_start_matches('/').to_owned(), to.to_owned()));
        self
    }

    /// Adds a layer with one file. All other files and links are in the first layer.
    pub fn layer(mut self, path: &str, bytes: impl Into<Vec<u8>>) -> Image {
        self.upper_layers
            .push((path.trim_start_matches('/').to_owned(), bytes.into()));
        self
    }

    pub fn entrypoint(mut self, words: &[&str]) -> Image {
        self.entrypoint = words.iter().map(|&word| word.to_owned()).collect();
        self
    }

    /// The default command.
    pub fn command(mut self, words: &[&str]) -> Image {
        self.command = words.iter().map(|&word| word.to_owned()).collect();
        self
    }

    /// Adds an environment variable: `NAME=value`.
    pub fn env(mut self, variable: &str) -> Image {
        self.environment.push(variable.to_owned());
        self
    }

    /// Declares a path as a volume, like `VOLUME`.
    pub fn volume(mut self, path: &str) -> Image {
        self.volumes.push(path.to_owned());
        self
    }

    /// Sets another architecture, such as `arm64`, `arm` or `amd64`.
    pub fn architecture(mut self, name: &str) -> Image {
        name.clone_into(&mut self.architecture);
        self
    }

    /// The archive for `docker load`. Equal images have equal archives.
    pub fn archive(&self) -> Vec<u8> {
        let (config, layers) = self.config_and_layers();
        let config_name = format!("{}.json", digest(config.as_bytes()));
        let layer_names: Vec<String> = layers
            .iter()
            .map(|it| format!("{}/layer.tar", digest(it)))
            .collect();
        let manifest = json!([
            { "Config": config_name, "RepoTags": [self.reference], "Layers": layer_names }
        ]);
        let mut archive = Archive::default();
        archive.file(&config_name, config.as_bytes());
        for (name, layer) in layer_names.iter().zip(&layers) {
            archive.file(name, layer);
        }
        archive.file("manifest.json", manifest.to_string().as_bytes());
        archive.end()
    }

    fn config_and_layers(&self) -> (String, Vec<Vec<u8>>) {
        let mut first = Archive::default();
        first.folder(TMP_DIRECTORY, 0o1777);
        for (path, bytes) in &self.files {
            first.file(path, bytes);
        }
        for (path, to) in &self.links {
            first.link(path, to);
        }
        let upper = self.upper_layers.iter().map(|(path, bytes)| {
            let mut layer = Archive::default();
            layer.file(path, bytes);
            layer.end()
        });
        let layers: Vec<Vec<u8>> = std::iter::once(first.end()).chain(upper).collect();
        let digests: Vec<String> = layers
            .iter()
            .map(|it| format!("sha256:{}", digest(it)))
            .collect();
        let step = json!({ "created": "1970-01-01T00:00:00Z", "created_by": "skep's tests" });
        let volumes: serde_json::Map<_, _> = self
            .volumes
            .iter()
            .map(|it| (it.clone(), json!({})))
            .collect();
        let config = json!({
            "architecture": self.architecture,
            "os": "linux",
            "created": "1970-01-01T00:00:00Z",
            "config": {
                "Entrypoint": self.entrypoint,
                "Cmd": self.command,
                "Env": self.environment,
                // Otherwise, a node with one test image would have all of them.
                "Labels": { "name": self.reference },
                "WorkingDir": "/",
                "Volumes": volumes,
            },
            "rootfs": { "type": "layers", "diff_ids": digests },
            "history": vec![step; layers.len()],
        })
        .to_string();
        (config, layers)
    }
}

/// An image with the program `testbox`, whose arguments select what it does. By default it sleeps.
/// It is also installed as `sh`, for health checks.
pub fn testbox(reference: &str) -> Image {
    testbox_at(reference, "/testbox")
        .entrypoint(&["/testbox"])
        .command(&["sleep"])
}

/// An image with `testbox` at another path, to replace another program. Has no entrypoint.
pub fn testbox_at(reference: &str, path: &str) -> Image {
    let program = binary("testbox");
    let mut image = Image::new(reference)
        .file(path, read(&program))
        .link("bin/sh", path);
    for library in libraries(&program) {
        image = image.file(&library, read(Path::new(&library)));
    }
    image
}

/// A `testbox` image with several layers of random data. It has no layer in common with other
/// images, so a node must copy all of them.
pub fn large(reference: &str, layers: usize, layer_bytes: usize) -> Image {
    let image = testbox(reference).file("random", random(ID_BYTES));
    (0..layers).fold(image, |it, number| {
        it.layer(&format!("random{number}"), random(layer_bytes))
    })
}

fn random(bytes: usize) -> Vec<u8> {
    let mut random = vec![0; bytes];
    SystemRandom::new()
        .fill(&mut random)
        .expect("the kernel has random numbers");
    random
}

/// The shared libraries and the loader of a program. Empty if it is statically linked.
fn libraries(program: &Path) -> Vec<String> {
    let output = Command::new("ldd")
        .arg(program)
        .output()
        .expect("ldd is part of the C library");
    let text = String::from_utf8_lossy(&output.stdout);
    text.split_whitespace()
        .filter(|word| word.starts_with('/'))
        .map(str::to_owned)
        .collect()
}

fn read(path: &Path) -> Vec<u8> {
    std::fs::read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn own_architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

pub(crate) fn digest(bytes: &[u8]) -> String {
    hex::encode(ring::digest::digest(&ring::digest::SHA256, bytes))
}

/// A tar archive in memory.
#[derive(Default)]
struct Archive {
    bytes: Vec<u8>,
}

impl Archive {
    fn folder(&mut self, path: &str, mode: u32) {
        self.header(path, mode, Kind::Directory);
    }

    fn file(&mut self, path: &str, bytes: &[u8]) {
        let size = bytes.len() as u64;
        self.header(path, MODE_PROGRAM, Kind::File { bytes: size });
        self.bytes.extend_from_slice(bytes);
        self.bytes.resize(self.bytes.len() + tar::padding(size), 0);
    }

    fn link(&mut self, path: &str, to: &str) {
        self.header(
            path,
            MODE_PROGRAM,
            Kind::SymbolicLink {
                target: to.as_bytes(),
            },
        );
    }

    fn end(mut self) -> Vec<u8> {
        self.bytes.extend(tar::END);
        self.bytes
    }

    fn header(&mut self, path: &str, mode: u32, kind: Kind<'_>) {
        let entry = Entry {
            path: path.as_bytes(),
            kind,
            mode,
            modified: 0,
        };
        self.bytes.extend(tar::header(&entry));
    }
}
