//! Builds and controls the disk shim: a library that intercepts a real program's file operations to
//! simulate disk faults. `shim.c` describes how it works and how to use it manually.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const SOURCE: &str = include_str!("shim.c");

/// The faults to simulate. The default is a healthy disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DiskFaults {
    /// The additional duration of each sync.
    pub sync_ms: u64,
    /// Writes that enlarge a file fail.
    pub is_full: bool,
}

/// All paths must be valid in the program's mount namespace.
#[derive(Debug, Clone)]
pub struct Shim {
    library: PathBuf,
    /// The shim ignores files outside this folder.
    folder: PathBuf,
    control: PathBuf,
    journal: Option<PathBuf>,
}

impl Shim {
    /// Compiles the library into `home`, which also contains its control file. `folder` contains
    /// the program's files.
    pub fn build(home: &Path, folder: &Path) -> Shim {
        let library = home.join("shim.so");
        let arguments = [
            "-shared", "-fPIC", "-O2", "-Wall", "-Wextra", "-Werror", "-x", "c", "-",
        ];
        let mut compiler = Command::new("cc")
            .args(arguments)
            .arg("-o")
            .arg(&library)
            .stdin(Stdio::piped())
            .spawn()
            .expect("there is a C compiler (deploy/test installs gcc)");
        let mut input = compiler.stdin.take().expect("standard input is piped");
        input
            .write_all(SOURCE.as_bytes())
            .expect("the compiler reads its input");
        drop(input);
        assert!(
            compiler.wait().expect("the compiler was started").success(),
            "the shim does not compile"
        );
        let control = home.join("disk.control");
        Shim {
            library,
            folder: folder.to_owned(),
            control,
            journal: None,
        }
    }

    /// Also records every operation in a journal.
    pub fn with_journal(self, journal: PathBuf) -> Shim {
        Shim {
            journal: Some(journal),
            ..self
        }
    }

    /// Environment variables for the program.
    pub fn variables(&self) -> Vec<(&'static str, &Path)> {
        let mut variables = vec![
            ("LD_PRELOAD", self.library.as_path()),
            ("SKEP_SHIM_FOLDER", self.folder.as_path()),
            ("SKEP_SHIM_CONTROL", self.control.as_path()),
        ];
        variables.extend(self.journal.as_deref().map(|it| ("SKEP_SHIM_JOURNAL", it)));
        variables
    }

    /// Affects the next operation. Uses a rename, so that the program never reads a partial file.
    pub fn set_faults(&self, faults: DiskFaults) {
        let text = format!(
            "sync_ms={}\nfull={}\n",
            faults.sync_ms,
            u8::from(faults.is_full)
        );
        let fresh = self.control.with_extension("fresh");
        let written = fs::write(&fresh, text).and_then(|()| fs::rename(&fresh, &self.control));
        written.unwrap_or_else(|error| panic!("{}: {error}", self.control.display()));
    }
}
