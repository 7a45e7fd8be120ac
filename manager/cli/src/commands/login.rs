//! `skep login`, `skep logout` and `--with-registry-auth`.

mod docker_config;

use super::configs;
use crate::args::choices::parse_switch;
use crate::args::format::ListFormat;
use crate::error::CliError;
use crate::render::logins;
use crate::target::{Target, warn_if_stale};
use crate::terminal::out;
use clap::{ArgAction, Args};
use common::config::ConfigKind;
use common::image::ImageRef;
use common::image::registry::{Registry, RegistryCredentials};
use common::{Stamp, secret::Secret};
use console::Term;
use proto::v1;
use std::collections::BTreeSet;
use std::{convert::Infallible, io, path::Path};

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

fn parse_password(text: &str) -> Result<Secret, Infallible> {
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
    pub(super) async fn apply<'a>(
        &self,
        target: &Target,
        images: impl Iterator<Item = &'a ImageRef>,
    ) -> Result<(), CliError> {
        if !self.with_registry_auth {
            return Ok(());
        }
        let registries: BTreeSet<Registry> = images.map(ImageRef::registry).collect();
        for registry in registries {
            match docker_config::find(&registry) {
                Ok(Some(credentials)) => offer(target, &registry, &credentials).await?,
                Ok(None) => {}
                Err(error) => out::warning(&error.to_string()),
            }
        }
        Ok(())
    }
}

/// All services use the cluster's login. So only a valid one of the same user replaces it.
async fn offer(
    target: &Target,
    registry: &Registry,
    new: &RegistryCredentials,
) -> Result<(), CliError> {
    let logins = target
        .control()
        .await?
        .list_logins(v1::Empty {})
        .await?
        .into_inner()
        .logins;
    let problem = match logins.iter().find(|it| it.registry == registry.to_string()) {
        None => None,
        Some(old) if old.user != new.user => Some(format!("it is that of {}", old.user)),
        Some(_) => verify(target, registry, new)
            .await
            .err()
            .map(|it| it.to_string()),
    };
    let Some(problem) = problem else {
        return store(target, registry, new).await;
    };
    out::warning(&format!(
        "the cluster keeps its login to {registry} ({problem}); `skep login {registry}` replaces it"
    ));
    Ok(())
}

async fn verify(
    target: &Target,
    registry: &Registry,
    credentials: &RegistryCredentials,
) -> Result<(), CliError> {
    if let crate::target::Address::Operator(_) = target.address() {
        out::note("Operators cannot test a login: the next pull shows whether it works.");
        return Ok(());
    }
    let request = v1::CheckLoginRequest {
        registry: registry.to_string(),
        user: credentials.user.clone(),
        password: credentials.password.reveal().to_vec(),
    };
    warn_if_stale(target.local().await?.check_login(request).await?);
    Ok(())
}

pub(super) async fn login(target: &Target, given: Login) -> Result<(), CliError> {
    if given.ls {
        let answer = warn_if_stale(target.control().await?.list_logins(v1::Empty {}).await?);
        let now = answer.now.map(Stamp::from).unwrap_or_default();
        return out::write(logins::list(&answer.logins, now).render(&given.format)?);
    }
    let credentials = credentials(&given)?;
    let Login {
        registry,
        no_verify,
        ..
    } = given;
    if !no_verify {
        verify(target, &registry, &credentials).await?;
    }
    store(target, &registry, &credentials).await?;
    out::line("Login Succeeded")
}

pub(super) async fn logout(target: &Target, registry: &Registry) -> Result<(), CliError> {
    let request = v1::LogoutRequest {
        registry: registry.to_string(),
    };
    warn_if_stale(target.control().await?.logout(request).await?);
    out::line(&format!("Removed the login to {registry}"))
}

fn credentials(given: &Login) -> Result<RegistryCredentials, CliError> {
    let user = match &given.user {
        Some(user) => user.clone(),
        None => match docker_config::find(&given.registry)? {
            Some(found) => return Ok(found),
            None => ask("Username: ", Term::read_line)?,
        },
    };
    let password = match &given.password {
        Some(password) => password.clone(),
        None if given.password_stdin => {
            let content = configs::read(ConfigKind::Secret, Path::new("-"))?;
            let line = content.strip_suffix(b"\n").unwrap_or(&content);
            Secret::new(line.strip_suffix(b"\r").unwrap_or(line).to_vec())
        }
        None => Secret::new(ask("Password: ", Term::read_secure_line)?.into_bytes()),
    };
    Ok(RegistryCredentials { user, password })
}

fn ask(question: &str, answer: fn(&Term) -> io::Result<String>) -> Result<String, CliError> {
    out::ask(question, answer, "use -u USER and --password-stdin")
}

/// Encrypts the credentials before they are sent: managers store them, but never decrypt them.
async fn store(
    target: &Target,
    registry: &Registry,
    credentials: &RegistryCredentials,
) -> Result<(), CliError> {
    let key = configs::sealing_key(target).await?;
    let sealed = key.seal_login(registry, credentials);
    let sealed = sealed.map_err(|error| CliError::Failed(format!("{registry}: {error}")))?;
    let request = v1::LoginRequest {
        registry: registry.to_string(),
        user: credentials.user.clone(),
        sealed: sealed.bytes().to_vec(),
    };
    warn_if_stale(target.control().await?.login(request).await?);
    Ok(())
}
