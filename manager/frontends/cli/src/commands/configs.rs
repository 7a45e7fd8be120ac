//! `skep config …` and `skep secret …`, which have the same subcommands.

use crate::args::filter::ConfigFilter;
use crate::args::objects::{Inspect, Ls, Names};
use crate::args::pairs::parse_label;
use crate::error::CliError;
use crate::render::configs;
use crate::terminal::out;
use clap::Subcommand;
use client::Client;
use client::configs::{ConfigHeader, read_content, read_file};
use common::Name;
use common::command::{Command, Risks};
use common::config::ConfigKind;
use common::service::placeholder::files::{TEMPLATE_DRIVER, TEMPLATE_LABEL};
use std::io;
use std::path::{Path, PathBuf};

/// The help texts are those of `skep config`; `describe_secrets` replaces them for `skep secret`.
#[derive(Debug, Subcommand)]
pub(super) enum ConfigCommand {
    /// Create a config from a file or standard input
    #[command(after_help = "\
Examples:
  skep config create nginx.conf ./nginx.conf
  skep service create --config source=nginx.conf,target=/etc/nginx/nginx.conf nginx")]
    Create {
        /// Label
        #[arg(long = "label", short, value_name = "NAME=VALUE", value_parser = parse_label)]
        labels: Vec<(String, String)>,
        /// Fill in the placeholders of the content for each task
        #[arg(long, value_name = "DRIVER", value_parser = [TEMPLATE_DRIVER])]
        template_driver: Option<String>,
        #[command(flatten)]
        unsupported: crate::args::unsupported_flags::UnsupportedConfigFlags,
        /// Unique name
        name: Name,
        /// File with the content; `-` is standard input
        #[arg(value_name = "FILE|-")]
        file: PathBuf,
    },
    /// List configs
    #[command(alias = "list")]
    Ls(Ls<ConfigFilter>),
    /// Show detailed information about configs, with their content
    Inspect(Inspect),
    /// Remove configs, unless a service uses them
    #[command(alias = "remove")]
    Rm(Names),
}

pub(super) fn describe_secrets(command: clap::Command) -> clap::Command {
    match command.get_name() {
        "create" => command
            .about("Create a secret from a file or standard input")
            .after_help(
                "\
Examples:
  skep secret create db-password ./password.txt
  openssl rand -hex 32 | skep secret create api-key -
  skep service create --secret db-password redis      # mounts /run/secrets/db-password",
            ),
        "ls" => command.about("List secrets"),
        "inspect" => {
            command.about("Show detailed information about secrets, without their content")
        }
        "rm" => command.about("Remove secrets, unless a service uses them"),
        _ => command,
    }
}

pub(super) async fn run(
    client: &Client,
    kind: ConfigKind,
    command: ConfigCommand,
) -> Result<(), CliError> {
    match command {
        ConfigCommand::Create {
            mut labels,
            template_driver,
            name,
            file,
            ..
        } => {
            labels.extend(template_driver.map(|it| (TEMPLATE_LABEL.to_owned(), it)));
            let header = ConfigHeader {
                kind,
                name,
                labels: labels.into_iter().collect(),
            };
            create(client, header, &file).await
        }
        ConfigCommand::Ls(given) => list(client, kind, &given).await,
        ConfigCommand::Inspect(given) => inspect(client, kind, &given).await,
        ConfigCommand::Rm(Names { names }) => {
            let command = Command::RemoveConfigs {
                kind,
                configs: names.clone(),
            };
            client.execute(&command, Risks::Refuse).await?;
            out::lines(&names)
        }
    }
}

async fn create(client: &Client, header: ConfigHeader, file: &Path) -> Result<(), CliError> {
    let content = if file == Path::new("-") {
        read_content(header.kind, io::stdin().lock(), file)?
    } else {
        read_file(header.kind, file)?
    };

    let id = client.create_config(header, &content).await?;
    out::line(&id.to_string())
}

async fn list(client: &Client, kind: ConfigKind, given: &Ls<ConfigFilter>) -> Result<(), CliError> {
    let answer = client.configs(kind).await?;
    let mut found = answer.value;

    // A version is old also if the filters hide the newer one.
    let old = configs::superseded(&found);
    found.retain(|it| configs::matches(it, &given.filters));

    if given.quiet {
        return out::lines(found.iter().map(|it| it.id));
    }
    out::write(configs::list(kind, &found, &old, answer.now).render(&given.format)?)
}

async fn inspect(client: &Client, kind: ConfigKind, given: &Inspect) -> Result<(), CliError> {
    let found = client.inspect_configs(kind, &given.json.names).await?.value;
    if !given.pretty {
        return out::write(configs::inspect(&found).render(&given.json.format)?);
    }

    let pages: Vec<String> = found.iter().map(configs::pretty).collect();
    out::write(pages.join("\n"))
}
