//! Child processes that are this program again, with an internal subcommand: the proxy, the server
//! of Docker's API, the sender of volumes and the watchdog.

use serde::Serialize;
use std::ffi::OsString;
use std::io;
use std::process::Command;

/// The running program. This path works even if an upgrade has replaced the executable file.
pub const OWN_PROGRAM: &str = "/proc/self/exe";

pub fn command(subcommand: &str) -> Command {
    let mut command = Command::new(OWN_PROGRAM);
    command.arg(subcommand);
    command
}

/// Returns the remaining arguments, if this process was started with the subcommand.
pub fn arguments(subcommand: &str) -> Option<impl Iterator<Item = OsString>> {
    let mut arguments = std::env::args_os().skip(1);
    (arguments.next()? == subcommand).then_some(arguments)
}

/// Encodes a message to or from a child process.
pub fn json_line(message: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    Ok(line)
}
