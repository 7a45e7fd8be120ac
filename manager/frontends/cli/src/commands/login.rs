//! `skep login`, `skep logout` and `--with-registry-auth`.

use crate::args::choices::parse_switch;
use crate::args::format::ListFormat;
use crate::error::CliError;
use crate::render::logins;
use crate::terminal::out;
use clap::{ArgAction, Args};
use client::Client;
use client::configs::read_content;
use client::logins::docker_login;
use common::command::{Command, Risks};
use common::config::ConfigKind;
use common::image::ImageRef;
use common::image::registry::{Registry, RegistryCredentials};
use common::secret::Secret;
use console::Term;
use std::io;
use std::path::Path;

#[derive(Debug, Args)]
pub(super) struct Login {
    /// User name; if omitted, use the credentials saved by `docker login` on this machine
    #[arg(long = "username", short, value_name = "USER")]
    user: Option<String>,
    /// Password (visible in the process list; prefer --password-stdin)
    #[arg(long, short, value_parser = parse_password, requires = "user")]
    password: Option<Secret>,
    /// Read the password from standard input
    #[arg(long, requires = "user", conflicts_with = "password")]
    password_stdin: bool,
    /// Do not ask the registry whether the login is valid
    #[arg(long)]
    no_verify: bool,
    /// List all logins, without passwords
    #[arg(long, conflicts_with_all = ["user", "no_verify"])]
    ls: bool,
    /// Output format of --ls: table, json or a Go template
    #[arg(long, default_value = "table")]
    format: ListFormat,
    /// Address of the registry
    #[arg(default_value = "docker.io")]
    registry: Registry,
}

fn parse_password(text: &str) -> Result<Secret, !> {
    Ok(Secret::new(text.as_bytes().to_vec()))
}

#[derive(Debug, Args)]
pub(super) struct RegistryAuthFlag {
    /// Let all nodes pull private images with your Docker login from this machine
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, value_parser = parse_switch)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(default_value = "false", hide_default_value = true)]
    with_registry_auth: bool,
}

impl RegistryAuthFlag {
    /// Logs in to the registries for which Docker has a login, if the flag is given.
    pub(super) async fn apply(
        &self,
        client: &Client,
        images: impl IntoIterator<Item = &ImageRef>,
    ) -> Result<(), CliError> {
        if self.with_registry_auth {
            client.share_docker_logins(images).await?;
        }
        Ok(())
    }
}

pub(super) async fn login(client: &Client, given: Login) -> Result<(), CliError> {
    if given.ls {
        let answer = client.logins().await?;
        return out::write(logins::list(&answer.value, answer.now).render(&given.format)?);
    }

    let credentials = credentials(&given)?;
    if !given.no_verify {
        client.verify_login(&given.registry, &credentials).await?;
    }

    client.login(&given.registry, &credentials).await?;
    out::line("Login Succeeded")
}

pub(super) async fn logout(client: &Client, registry: &Registry) -> Result<(), CliError> {
    let command = Command::Logout {
        registry: registry.clone(),
    };
    client.execute(&command, Risks::Refuse).await?;
    out::line(&format!("Removed the login to {registry}"))
}

/// Takes the credentials from the flags, or else from Docker, or else asks for them.
fn credentials(given: &Login) -> Result<RegistryCredentials, CliError> {
    let user = match &given.user {
        Some(user) => user.clone(),
        None => match docker_login(&given.registry)? {
            Some(found) => return Ok(found),
            None => ask("Username: ", Term::read_line)?,
        },
    };

    let password = match &given.password {
        Some(password) => password.clone(),
        None if given.password_stdin => read_password()?,
        None => Secret::new(ask("Password: ", Term::read_secure_line)?.into_bytes()),
    };

    Ok(RegistryCredentials { user, password })
}

/// Reads standard input without its last line break.
fn read_password() -> Result<Secret, CliError> {
    let content = read_content(ConfigKind::Secret, io::stdin().lock(), Path::new("-"))?;

    let line = content.trim_suffix(b"\n");
    let line = line.trim_suffix(b"\r");
    Ok(Secret::new(line.to_vec()))
}

fn ask(question: &str, answer: fn(&Term) -> io::Result<String>) -> Result<String, CliError> {
    out::ask(question, answer, "use -u USER and --password-stdin")
}
