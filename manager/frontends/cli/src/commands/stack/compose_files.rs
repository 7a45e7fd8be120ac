//! The flags that select Compose files.

use crate::commands::context;
use crate::error::CliError;
use clap::{Arg, Args};
use client::Client;
use client::stack::ComposeFiles;
use common::Name;
use common::stack::git::GitSource;
use compose::Loaded;
use std::path::PathBuf;
use std::str::FromStr;

// As with Docker Compose, these can come before the command. Most commands also accept them after.
#[derive(Debug, Default, Args)]
pub(crate) struct ProjectFlags {
    /// Compose file, or - for standard input; later files override earlier ones
    #[arg(long = "file", short = 'f', value_name = "FILE")]
    files: Vec<PathBuf>,
    #[command(flatten)]
    name: ProjectNameFlag,
    /// File with variables, instead of .env
    #[arg(long = "env-file", value_name = "FILE")]
    env_files: Vec<PathBuf>,
    /// Also include the services of this profile
    #[arg(long = "profile", value_name = "PROFILE")]
    profiles: Vec<String>,
    /// Directory where relative paths start, instead of the first file's
    #[arg(long, value_name = "DIR")]
    project_directory: Option<PathBuf>,
}

// For commands in which `-f` has another meaning.
#[derive(Debug, Default, Args)]
pub(crate) struct ProjectNameFlag {
    /// Name of the stack, instead of the one from the file or its directory
    #[arg(long, short = 'p', value_name = "STACK")]
    project_name: Option<Name>,
}

/// Gives `--file` the spelling of `docker stack`, where an argument names the stack.
pub(super) fn in_swarm_spelling(flag: Arg) -> Arg {
    match flag.get_id().as_str() {
        "files" => flag
            .long("compose-file")
            .short('c')
            .alias("file")
            .short_alias('f'),
        "project_name" => flag.hide(true).conflicts_with("stack"),
        _ => flag,
    }
}

/// Returns the project that `docker compose` would find here without any flag.
pub(crate) fn default_project() -> ComposeFiles {
    let environment = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect();

    ComposeFiles {
        environment,
        standard_input: Some(|| Box::new(std::io::stdin().lock())),
        ..ComposeFiles::default()
    }
}

/// Whether flags have chosen the files of the project, or how to read them.
pub(super) fn has_file_flags(project: &ComposeFiles) -> bool {
    !project.files.is_empty()
        || !project.env_files.is_empty()
        || !project.profiles.is_empty()
        || project.project_directory.is_some()
}

/// Returns the name of the stack that the user works on, if there is a Compose file or `-p`.
pub(crate) fn project_name(client: &Client) -> Result<Option<Name>, CliError> {
    let project = match client.project_name(client.project()) {
        Err(client::Error::NoComposeFile) => return Ok(client.project().stack.clone()),
        found => found?,
    };

    // Another cluster may have a stack of the same name.
    if let Some(context) = &project.context {
        context::require(context, client.address())?;
    }
    Ok(Some(project.stack))
}

/// Loads the project, with these services even if their profiles are off. No names mean all.
pub(super) fn load(client: &Client, services: &[String]) -> Result<Loaded, CliError> {
    let files = ComposeFiles {
        services: services.to_vec(),
        ..client.project().clone()
    };
    let loaded = client.load_compose_files(&files)?;

    if let Some(context) = &loaded.project.context {
        context::require(context, client.address())?;
    }
    Ok(loaded)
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
    let text = "there is no Compose file here. Change to its directory, or name a stack with `skep -p STACK`\n  `skep ls` lists the stacks.";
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
    /// Returns a client whose project has these flags, after those that came before the command.
    pub(crate) fn select(&self, client: &Client) -> Client {
        let mut project = client.project().clone();
        project.files.extend_from_slice(&self.files);
        project.env_files.extend_from_slice(&self.env_files);
        project.profiles.extend_from_slice(&self.profiles);
        if let Some(directory) = &self.project_directory {
            project.project_directory = Some(directory.clone());
        }

        self.name.select(&client.clone().in_project(project))
    }
}

impl ProjectNameFlag {
    pub(crate) fn select(&self, client: &Client) -> Client {
        let mut project = client.project().clone();
        if let Some(name) = &self.project_name {
            project.stack = Some(name.clone());
        }
        client.clone().in_project(project)
    }
}
