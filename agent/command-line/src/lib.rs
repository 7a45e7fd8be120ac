//! What the command lines of `skep` and `skep-agent` share: the daemon's options, the command
//! `doctor`, and usage errors in one line.

pub mod doctor;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Args, FromArgMatches, Parser};
use common::formats::units::parse_bytes;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;

pub const DEFAULT_DATA_DIR: &str = "/var/lib/skep";
pub const DEFAULT_DOCKER: &str = "unix:///var/run/docker.sock";
/// This folder in the data directory has a symlink to each standby and snapshot on the node.
pub const COPY_LINKS: &str = "copies";

// Arguments of `skep volume export` and `skep-agent export`.
#[derive(Debug, Clone, Args)]
pub struct ExportOptions {
    /// Directory with the copies, such as .skep-copies on a disk from another machine
    #[arg(long, value_name = "DIR")]
    #[arg(default_value_os_t = PathBuf::from(DEFAULT_DATA_DIR).join(COPY_LINKS))]
    pub from: PathBuf,
    /// Name of the volume, path of the bind mount, or ID of the copy
    pub volume: String,
    /// New directory, which gets all volumes of the copy
    pub directory: PathBuf,
}

/// Commands that are never suggested for a misspelled one: `skep leaf` must not propose `leave`.
/// All are destructive, except the internal `dial-stdio`.
const NEVER_SUGGESTED: [&str; 9] = [
    "demote",
    "dial-stdio",
    "down",
    "leave",
    "prune",
    "purge",
    "remove",
    "restore",
    "rm",
];

// Options of `skep daemon` and `skep-agent run`.
#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub struct DaemonOptions {
    /// Directory for the cluster state and this node's certificate
    #[arg(long, default_value = DEFAULT_DATA_DIR, value_name = "DIR")]
    pub data_dir: PathBuf,
    /// Directory for sockets and other runtime files, preferably on a tmpfs
    #[arg(long, default_value = "/run/skep", value_name = "DIR")]
    pub run_dir: PathBuf,
    /// Socket on which the daemon accepts commands [default: skep.sock in --run-dir]
    #[arg(long, value_name = "SOCKET")]
    pub socket: Option<PathBuf>,
    /// Docker Engine to connect to
    #[arg(
        long,
        default_value = DEFAULT_DOCKER,
        value_name = "SOCKET"
    )]
    pub docker: String,
    #[command(flatten)]
    pub images: ImageOptions,
    /// Serve Prometheus metrics, without authentication, on this address, such as 0.0.0.0:7379
    /// [default: off]
    #[arg(long, value_name = "IP:PORT", env = "SKEP_METRICS_ADDR")]
    pub metrics_addr: Option<std::net::SocketAddr>,
    /// Log level: error, warn, info, debug or trace; add COMPONENT=LEVEL for one component, as in
    /// info,agent=debug
    #[arg(long, default_value = "info", value_name = "FILTER")]
    pub log: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Args)]
pub struct ImageOptions {
    /// Remove unused images when free disk space falls below this size; 0 disables this
    #[arg(
        long,
        value_name = "BYTES",
        env = "SKEP_MIN_FREE_SPACE",
        default_value = "1G"
    )]
    #[arg(value_parser = parse_bytes)]
    pub min_free_space: u64,
}

// Options of `skep purge` and `skep-agent purge`.
#[derive(Debug, Args)]
pub struct PurgeOptions {
    /// Confirm that this machine's membership, keys and backups are deleted
    #[arg(long, short, required = true)]
    yes: bool,
    #[command(flatten, next_help_heading = "Options with which the daemon ran")]
    pub daemon: DaemonOptions,
}

/// Options of `skep rejoin` and `skep-agent rejoin`.
#[derive(Debug, Default, Args)]
pub struct RejoinOptions {
    /// Token from `skep join-token manager`; only needed if the data directory is lost. Use the
    /// manager token even if this node is a worker; it stays a worker
    #[arg(
        long = "manager-token",
        value_name = "TOKEN",
        env = "SKEP_MANAGER_TOKEN",
        hide_env_values = true,
        requires = "manager"
    )]
    pub token: Option<String>,
    /// Replace this manager's damaged cluster state with a copy from the other managers
    #[arg(long, conflicts_with = "token")]
    pub replace_state: bool,
    /// Name of the existing node to rejoin as [default: the host name]
    #[arg(long, requires = "token")]
    pub name: Option<String>,
    /// Address at which other nodes reach this one, as IP or IP:PORT [default: detected]
    #[arg(long, value_name = "ADDRESS")]
    pub advertise_addr: Option<String>,
    /// Address of any manager of the cluster; the default port is 7373
    #[arg(value_name = "HOST:PORT")]
    pub manager: Option<String>,
}

impl DaemonOptions {
    pub fn socket(&self) -> PathBuf {
        self.socket
            .clone()
            .unwrap_or_else(|| self.run_dir.join("skep.sock"))
    }
}

/// Parses this process's arguments. After a usage error, and for `--help` and `--version`, prints
/// the message and returns the exit code.
pub fn parse<Arguments: Parser>() -> Result<Arguments, ExitCode> {
    parse_command(Arguments::command())
}

/// Like [`parse`], for a command that was modified after clap had derived it.
pub fn parse_command<Arguments: FromArgMatches>(
    command: clap::Command,
) -> Result<Arguments, ExitCode> {
    let parsed = command
        .try_get_matches()
        .and_then(|it| Arguments::from_arg_matches(&it));

    parsed.map_err(|mut error| {
        // If standard error is closed, there is nowhere to report the error.
        match in_one_line(&mut error) {
            Some(line) => drop(writeln!(std::io::stderr(), "{line}")),
            None => drop(error.print()),
        }
        ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(u8::MAX))
    })
}

/// Returns the text of a usage error, without suggestions of destructive commands.
///
/// `None` means that the user asked for the help text or the version, which clap also returns as
/// errors.
pub fn in_one_line(error: &mut clap::Error) -> Option<String> {
    match error.kind() {
        ErrorKind::DisplayHelp
        | ErrorKind::DisplayVersion
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => return None,
        _ => {}
    }

    remove_destructive_suggestions(error);
    let text = error.to_string();

    let mut parts = Vec::new();
    let mut help = "--help".to_owned();
    for line in text.lines().map(str::trim).filter(|it| !it.is_empty()) {
        if let Some(usage) = line.strip_prefix("Usage: ") {
            // The names of the command and its subcommands come before the first placeholder.
            let is_name = |word: &&str| word.starts_with(|c: char| c.is_ascii_lowercase());
            let names: Vec<&str> = usage.split_whitespace().take_while(is_name).collect();
            help = format!("{} --help", names.join(" "));
            break;
        }
        if line.starts_with("For more information") {
            break;
        }
        // clap proposes `-- --flag`, but no argument of skep starts with a dash.
        if line.contains("as a value, use") {
            continue;
        }

        parts.push(match line.strip_prefix("tip: ") {
            Some(tip) => format!("({tip})"),
            None => line.to_owned(),
        });
    }

    Some(format!("{} (see `{help}`)", parts.join(" ")))
}

fn remove_destructive_suggestions(error: &mut clap::Error) {
    let kind = ContextKind::SuggestedSubcommand;
    if let Some(ContextValue::Strings(mut commands)) = error.remove(kind) {
        commands.retain(|it| !NEVER_SUGGESTED.contains(&it.as_str()));
        if !commands.is_empty() {
            error.insert(kind, ContextValue::Strings(commands));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typos_never_suggest_destructive_commands() {
        let names = [
            "leave", "rm", "remove", "prune", "down", "promote", "demote", "ls",
        ];
        for (typo, suggestion) in [
            ("leav", ""),
            ("remov", ""),
            ("prun", ""),
            ("dwn", ""),
            ("dem", ""),
            ("promot", " (a similar subcommand exists: 'promote')"),
        ] {
            let command = clap::Command::new("skep").subcommands(names.map(clap::Command::new));
            let mut error = command
                .try_get_matches_from(["skep", typo])
                .expect_err(typo);
            let line = in_one_line(&mut error).expect("a usage error");
            let expected = format!("error: unrecognized subcommand '{typo}'{suggestion} ");
            assert!(line.starts_with(&expected), "{line}");
        }
    }
}
