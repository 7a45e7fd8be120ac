//! Runs `lego`, which gets a certificate with the DNS-01 challenge from any of its DNS providers.
//!
//! lego keeps its ACME account in a folder, which is in memory here. It is reused, because CAs
//! limit how many accounts one address may create.

use crate::files::if_exists;
use common::domains::{AcmeSettings, CertifiedKey, DomainName};
use common::secret::Secret;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::time::Duration;
use tokio::process::Command;

const PROGRAM: &str = "lego";
/// lego has timeouts of its own, which users can raise for slow providers.
const TIME_LIMIT: Duration = Duration::from_mins(30);
/// Version 5 reads this variable, but version 4 has only a flag.
const RESOLVERS: &str = "LEGO_DNS_RESOLVERS";
/// Shorter values, such as a port or `true`, would blank out parts of other words.
const REDACTED_BYTES_MIN: usize = 8;

/// The `lego` of this machine, with a folder for its files.
#[derive(Debug, Clone)]
pub struct Lego {
    folder: PathBuf,
}

/// The variables with which a provider logs in.
#[derive(Debug, Default)]
pub struct Credentials(Vec<(String, Secret)>);

/// Why lego has not got a certificate. No message contains a credential.
#[derive(Debug, thiserror::Error)]
pub enum LegoError {
    #[error("lego is not installed")]
    NotInstalled,
    #[error("the installed lego doesn't have the DNS provider {0}")]
    UnknownProvider(String),
    #[error("line {0} of the DNS secret is not VARIABLE=VALUE")]
    BadCredentials(usize),
    #[error("lego can't reach the CA: {0}")]
    Unreachable(String),
    #[error("the CA has refused lego's order: {0}")]
    RateLimited(String),
    #[error("lego has failed: {0}")]
    Failed(String),
    #[error("cannot run lego: {0}")]
    Io(#[from] io::Error),
}

/// Debian has version 4. Version 5 takes its flags after the subcommand, and has other files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Syntax {
    Version4,
    Version5,
}

impl Syntax {
    /// Debian's build calls its version `dev`, so this goes by the help text.
    async fn of_installed() -> Result<Syntax, LegoError> {
        let help = output(command().args(["run", "--help"])).await?;

        if String::from_utf8_lossy(&help.stdout).contains("--domains") {
            Ok(Syntax::Version5)
        } else {
            Ok(Syntax::Version4)
        }
    }
}

impl Credentials {
    /// Reads lines of `VARIABLE=VALUE`, as in a `.env` file.
    pub fn parse(content: &Secret) -> Result<Credentials, LegoError> {
        let text = String::from_utf8_lossy(content.reveal());
        let mut variables = Vec::new();

        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }

            let is_name = |it: &str| {
                it.bytes()
                    .all(|it| it.is_ascii_uppercase() || it.is_ascii_digit() || it == b'_')
            };
            let pair = line.split_once('=').filter(|(name, _)| is_name(name));
            let (name, value) = pair.ok_or(LegoError::BadCredentials(number))?;

            let value = value.trim_matches(['"', '\'']);
            variables.push((name.to_owned(), Secret::new(value.into())));
        }
        Ok(Credentials(variables))
    }

    fn variables(&self) -> impl Iterator<Item = (&str, String)> {
        let text = |value: &Secret| String::from_utf8_lossy(value.reveal()).into_owned();
        self.0
            .iter()
            .map(move |(name, value)| (name.as_str(), text(value)))
    }

    fn redact(&self, message: &str) -> String {
        let mut message = message.to_owned();

        for (name, value) in self.variables() {
            if value.len() >= REDACTED_BYTES_MIN {
                message = message.replace(&value, &format!("${name}"));
            }
        }
        message
    }
}

impl Lego {
    pub fn in_run_dir(run_dir: &Path) -> Lego {
        Lego {
            folder: run_dir.join(PROGRAM),
        }
    }

    pub async fn order(
        &self,
        name: &DomainName,
        settings: &AcmeSettings,
        credentials: &Credentials,
    ) -> Result<CertifiedKey, LegoError> {
        let syntax = Syntax::of_installed().await?;
        let folder = self.folder.join(format!("{syntax:?}"));
        let certificates = folder.join("certificates");
        if_exists(fs::remove_dir_all(&certificates))?;

        let arguments = ["--domains", name.as_str(), "--accept-tos"];
        if let Err(error) = run(syntax, &folder, &arguments, settings, credentials).await {
            if error.to_string().contains("accountDoesNotExist") {
                if_exists(fs::remove_dir_all(&folder))?;
            }
            return Err(error);
        }

        let file = name.as_str().replace('*', "_");
        let key = CertifiedKey {
            chain_pem: fs::read_to_string(certificates.join(format!("{file}.crt")))?,
            key_pem: Secret::new(fs::read(certificates.join(format!("{file}.key")))?),
        };
        fs::remove_dir_all(certificates)?;
        Ok(key)
    }

    /// Fails if lego is missing, or lacks the provider.
    ///
    /// Debian's build lists providers that it doesn't have, so only a run can tell. That run has no
    /// credentials and doesn't accept the CA's terms, so it ends before it creates anything.
    pub async fn check(&self, settings: &AcmeSettings) -> Result<(), LegoError> {
        let syntax = Syntax::of_installed().await?;
        let folder = self.folder.join("check");
        let arguments = ["--domains", "check.invalid"];

        let ended = run(
            syntax,
            &folder,
            &arguments,
            settings,
            &Credentials::default(),
        )
        .await;
        if_exists(fs::remove_dir_all(folder))?;

        match ended {
            Ok(()) | Err(LegoError::Failed(_) | LegoError::RateLimited(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    pub fn erase_files(&self) -> io::Result<()> {
        if_exists(fs::remove_dir_all(&self.folder)).map(drop)
    }
}

async fn run(
    syntax: Syntax,
    folder: &Path,
    arguments: &[&str],
    settings: &AcmeSettings,
    credentials: &Credentials,
) -> Result<(), LegoError> {
    let provider = settings.dns_provider.as_deref().unwrap_or_default();
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(folder)?;

    let mut lego = command();
    lego.current_dir(folder).envs(credentials.variables());
    lego.args((syntax == Syntax::Version5).then_some("run"));
    lego.args(arguments).arg("--path").arg(folder);
    lego.args(["--server", &settings.directory_url, "--dns", provider]);
    lego.args(settings.email.iter().flat_map(|it| ["--email", it]));

    if let Some((_, resolvers)) = credentials.variables().find(|(it, _)| *it == RESOLVERS) {
        lego.args(resolvers.split(',').flat_map(|it| ["--dns.resolvers", it]));
    }
    if let Some(root) = &settings.root_pem {
        fs::write(folder.join("root.pem"), root)?;
        lego.env("LEGO_CA_CERTIFICATES", folder.join("root.pem"));
    }
    lego.args((syntax == Syntax::Version4).then_some("run"));

    let ended = output(&mut lego).await?;
    if ended.status.success() {
        return Ok(());
    }

    let log = String::from_utf8_lossy_owned([ended.stdout, ended.stderr].concat());
    Err(failure(&credentials.redact(&log), provider))
}

fn command() -> Command {
    let mut command = Command::new(PROGRAM);
    command.env("LEGO_LOG_FORMAT", "text");
    command.stdin(Stdio::null()).kill_on_drop(true);
    command
}

async fn output(command: &mut Command) -> Result<Output, LegoError> {
    let ended = tokio::time::timeout(TIME_LIMIT, command.output()).await;

    if_exists(ended.map_err(io::Error::from)?)?.ok_or(LegoError::NotInstalled)
}

/// lego has only one exit code for failures, so the cause comes from the last line of its log.
fn failure(log: &str, provider: &str) -> LegoError {
    let last_line = log.lines().rfind(|it| !it.trim().is_empty());
    let last_line = last_line.unwrap_or("it gave no reason");

    // Version 4 begins a line with the time, and version 5 ends it with the error.
    let reason = match last_line.split_once(" error=") {
        Some((_, error)) => error.trim_matches('"'),
        None => last_line.trim_start_matches(|it: char| it.is_ascii_digit() || "/: ".contains(it)),
    };

    let reason = reason.trim().to_owned();
    if reason.contains("unrecognized DNS provider") {
        LegoError::UnknownProvider(provider.to_owned())
    } else if reason.contains("get directory at") {
        LegoError::Unreachable(reason)
    } else if reason.contains("rateLimited") {
        LegoError::RateLimited(reason)
    } else {
        LegoError::Failed(reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Credentials, LegoError> {
        Credentials::parse(&Secret::new(text.into()))
    }

    #[test]
    fn credentials_are_variables_and_never_appear_in_a_message() {
        let credentials = parse("# DNS\nAPI_TOKEN=\"hunter2=x\"\n\nTTL=60\n").unwrap();
        let redacted = credentials.redact("GET /?token=hunter2=x failed after 60 s");
        assert_eq!(redacted, "GET /?token=$API_TOKEN failed after 60 s");

        for bare_token in ["hunter2", "aHVudGVyMg=="] {
            let error = parse(bare_token).unwrap_err().to_string();
            assert_eq!(error, "line 1 of the DNS secret is not VARIABLE=VALUE");
        }
    }

    #[test]
    fn the_logs_of_both_versions_give_the_reason() {
        for log in [
            "2027/01/02 03:04:05 Saved key\n2027/01/02 03:04:05 duckdns: no token\n",
            "time=2027-01-02T03:04:05Z level=ERROR msg=Error error=\"duckdns: no token\"\n",
        ] {
            let error = failure(log, "duckdns").to_string();
            assert_eq!(error, "lego has failed: duckdns: no token");
        }
    }
}
