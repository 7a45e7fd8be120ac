//! Runs commands with a time limit. The output helps to explain failed tests.

use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// Longer than any command of a test takes. A hanging command must not block all tests.
const LIMIT_SECONDS: &str = "120";
/// The exit code of `timeout` if it has stopped the command.
const CODE_TIMED_OUT: i32 = 124;
/// Stands for a command that a signal has ended.
const CODE_SIGNALLED: i32 = 128;

/// The output and exit code of a command.
#[derive(Clone, Debug)]
pub struct Output {
    pub command: String,
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
}

impl Output {
    pub fn is_ok(&self) -> bool {
        self.code == 0
    }

    /// The standard output without the last line break. Panics if the command failed.
    #[track_caller]
    pub fn ok(self) -> String {
        assert!(self.is_ok(), "{}", self.describe());
        self.stdout.trim_end().to_owned()
    }

    /// The standard error. Panics if the command succeeded or timed out.
    #[track_caller]
    pub fn refused(self) -> String {
        assert!(
            !self.is_ok() && self.code != CODE_TIMED_OUT,
            "should have failed: {}",
            self.describe()
        );
        self.stderr.trim_end().to_owned()
    }

    /// The lines of the standard output. Panics if the command failed.
    #[track_caller]
    pub fn lines(self) -> Vec<String> {
        self.ok().lines().map(str::to_owned).collect()
    }

    fn describe(&self) -> String {
        let Output {
            command,
            code,
            stdout,
            stderr,
        } = self;
        let late = if *code == CODE_TIMED_OUT {
            " (timed out)"
        } else {
            ""
        };
        format!("`{command}` exited with {code}{late}\n{stdout}{stderr}")
    }
}

/// Runs a command and waits for its end.
pub fn run<Word: AsRef<str>>(words: &[Word]) -> Output {
    run_with_input(words, &[])
}

/// Runs a command with standard input, and waits for its end.
pub(super) fn run_with_input<Word: AsRef<str>>(words: &[Word], input: &[u8]) -> Output {
    let words: Vec<&str> = words.iter().map(AsRef::as_ref).collect();
    let shown = words.join(" ");
    let mut child = Command::new("timeout")
        .args(["--kill-after=5", LIMIT_SECONDS])
        .args(&words)
        // The times that skep prints must not depend on this machine.
        .env("TZ", "UTC")
        .stdin(if input.is_empty() {
            Stdio::null()
        } else {
            Stdio::piped()
        })
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap_or_else(|error| panic!("cannot run `timeout` from coreutils: {error}"));
    let stdin = child.stdin.take();
    let ended = std::thread::scope(|scope| {
        // Ignores errors: a command that closes its input early prints the reason.
        scope.spawn(move || stdin.map(|mut stdin| stdin.write_all(input)));
        child.wait_with_output()
    });
    let ended = ended.unwrap_or_else(|error| panic!("cannot wait for `{shown}`: {error}"));
    Output {
        command: shown,
        code: ended.status.code().unwrap_or(CODE_SIGNALLED),
        stdout: String::from_utf8_lossy(&ended.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&ended.stderr).into_owned(),
    }
}

/// Returns the variable with which the systemd unit configures glibc's allocator, as `NAME=VALUE`.
pub fn allocator_settings() -> &'static str {
    let unit = include_str!("../../../deploy/systemd/skep.service");

    let mut variables = unit
        .lines()
        .filter_map(|it| it.strip_prefix("Environment="));
    let settings = variables.find(|it| it.starts_with("GLIBC_TUNABLES="));
    settings.expect("the unit has this variable")
}

/// The path of a program of this workspace. Looks in `SKEP_BIN_DIR`, or else in cargo's output
/// folder.
pub fn binary(name: &str) -> PathBuf {
    let folder = std::env::var_os("SKEP_BIN_DIR").map_or_else(default_folder, PathBuf::from);
    let path = folder.join(name);
    assert!(
        path.exists(),
        "{} is missing: build the workspace with `cargo build --workspace` (deploy/test does), or \
         set SKEP_BIN_DIR to its folder",
        path.display()
    );
    path
}

/// The nearest folder above the running program that contains `skep`. Cargo puts programs into a
/// folder such as `target/debug`, and tests some levels below it.
fn default_folder() -> PathBuf {
    let program = std::env::current_exe().expect("the running program has a path");
    let folder = program.parent().expect("a program has a parent folder");

    let with_skep = folder.ancestors().find(|it| it.join("skep").is_file());
    with_skep.unwrap_or(folder).to_path_buf()
}
