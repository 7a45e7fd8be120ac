//! Runs programs, and describes their results for failed scenarios.

use std::io::Write;
use std::process::{Command, Stdio};

/// The exit code of `timeout` if it has stopped the command.
const CODE_TIMED_OUT: i32 = 124;
/// Stands for a command that a signal has ended.
const CODE_SIGNALLED: i32 = 128;
const TOKEN_PREFIX: &str = "SKEP-1-";

#[derive(Clone, Debug)]
pub(crate) struct Output {
    pub(crate) command: String,
    pub(crate) code: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Output {
    pub(crate) fn new(command: String, ended: &std::process::Output) -> Output {
        Output {
            command,
            code: ended.status.code().unwrap_or(CODE_SIGNALLED),
            stdout: without_tokens(&String::from_utf8_lossy(&ended.stdout)),
            stderr: without_tokens(&String::from_utf8_lossy(&ended.stderr)),
        }
    }

    pub(crate) fn is_ok(&self) -> bool {
        self.code == 0
    }

    /// The standard output without the last line break. Panics if the command failed.
    #[track_caller]
    pub(crate) fn ok(self) -> String {
        assert!(self.is_ok(), "{}", self.describe());
        self.stdout.trim_end().to_owned()
    }

    /// Both outputs. Panics if the command succeeded or timed out.
    #[track_caller]
    pub(crate) fn refused(self) -> String {
        let has_failed = !self.is_ok() && self.code != CODE_TIMED_OUT;
        assert!(has_failed, "should have failed: {}", self.describe());
        self.stdout + &self.stderr
    }

    pub(crate) fn describe(&self) -> String {
        let result = match self.code {
            CODE_TIMED_OUT => "timed out".to_owned(),
            code => format!("exited with {code}"),
        };
        let command = &self.command;
        format!("`{command}` {result}\n{}{}", self.stdout, self.stderr)
    }
}

/// Logs are attached to bug reports, so they must not contain join tokens.
fn without_tokens(text: &str) -> String {
    let mut parts = text.split(TOKEN_PREFIX);
    let mut cleaned = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        cleaned += "TOKEN";
        cleaned += part.trim_start_matches(|it: char| !it.is_whitespace());
    }
    cleaned
}

pub(crate) fn run(command: &mut Command) -> Output {
    run_with_input(command, &[])
}

pub(crate) fn run_with_input(command: &mut Command, input: &[u8]) -> Output {
    let shown = format!("{command:?}");
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap_or_else(|error| panic!("cannot run {shown}: {error}"));

    let mut stdin = child.stdin.take().expect("it is a pipe");
    let ended = std::thread::scope(|scope| {
        // Ignores errors: a command that closes its input early prints the reason.
        scope.spawn(move || stdin.write_all(input));
        child.wait_with_output()
    });
    Output::new(shown, &ended.expect("the child exists"))
}

#[track_caller]
pub(crate) fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "`{part}` is missing in:\n{text}");
}
