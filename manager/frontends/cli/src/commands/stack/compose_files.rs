//! The flags that select Compose files.

use crate::error::CliError;
use clap::Args;
use client::Client;
use client::stack::ComposeFiles;
use common::Name;
use common::stack::git::GitSource;
use std::path::PathBuf;
use std::str::FromStr;

#[derive(Debug, Default, PartialEq, Eq, Args)]
pub(crate) struct ProjectFlags {
    /// Compose file, or - for standard input; if there are several, later ones override earlier
    /// ones [default: compose.yml and compose.override.yml]
    #[arg(long, short = 'c', value_name = "FILE")]
    compose_file: Vec<PathBuf>,
    /// File with variables for the Compose files [default: .env in the project directory]
    #[arg(long = "env-file", value_name = "FILE")]
    env_files: Vec<PathBuf>,
    /// Also include the services of this Compose profile
    #[arg(long = "profile", value_name = "PROFILE")]
    profiles: Vec<String>,
    /// Project directory, where relative paths start [default: the directory of the first Compose
    /// file]
    #[arg(long, value_name = "DIR")]
    project_directory: Option<PathBuf>,
    /// Treat warnings as errors
    #[arg(long)]
    strict: bool,
}

/// Returns the name of the stack in the current directory, if that has a Compose file.
pub(crate) fn project_name(client: &Client) -> Result<Option<Name>, CliError> {
    let project = match client.project_name(&ProjectFlags::default().files(None, &[])) {
        Err(client::Error::NoComposeFile) => return Ok(None),
        found => found?,
    };

    // Another cluster may have a stack of the same name.
    if let Some(context) = &project.context {
        crate::commands::context::require(context, client.address())?;
    }
    Ok(Some(project.stack))
}

// The argument of the commands for a deployed stack.
#[derive(Debug, Args)]
pub(crate) struct StackName {
    /// Name of the stack [default: that of the Compose file in this directory]
    stack: Option<Name>,
}

impl StackName {
    pub(super) fn get(self, client: &Client) -> Result<Name, CliError> {
        self.stack.map_or_else(|| default_stack(client), Ok)
    }
}

pub(crate) fn default_stack(client: &Client) -> Result<Name, CliError> {
    let text = "name a stack (`skep stack ls` lists them), or run this beside its Compose file";
    project_name(client)?.ok_or_else(|| CliError::usage(text))
}

/// The first argument of `stack deploy`.
#[derive(Debug, Clone)]
pub(super) enum StackArgument {
    Name(Name),
    Git(GitSource),
}

impl FromStr for StackArgument {
    type Err = Box<dyn std::error::Error + Send + Sync>;

    fn from_str(text: &str) -> Result<StackArgument, Self::Err> {
        if text.contains(':') {
            Ok(StackArgument::Git(text.parse()?))
        } else {
            Ok(StackArgument::Name(text.parse()?))
        }
    }
}

impl ProjectFlags {
    pub(super) fn files(&self, stack: Option<&Name>, services: &[String]) -> ComposeFiles {
        let environment = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
            .collect();
        ComposeFiles {
            files: self.compose_file.clone(),
            project_directory: self.project_directory.clone(),
            environment,
            env_files: self.env_files.clone(),
            profiles: self.profiles.clone(),
            services: services.to_vec(),
            stack: stack.cloned(),
            is_strict: self.strict,
            checkout: None,
            age_key_file: None,
            standard_input: Some(|| Box::new(std::io::stdin().lock())),
        }
    }
}
