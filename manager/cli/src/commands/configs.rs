//! `skep config …` and `skep secret …`, which have the same subcommands.

use crate::args::filter::ConfigFilter;
use crate::args::objects::{Inspect, Ls, Names};
use crate::args::pairs::parse_label;
use crate::error::CliError;
use crate::render::configs;
use crate::target::{Target, warn_if_stale};
use crate::terminal::out;
use crate::views::convert_all;
use clap::Subcommand;
use common::config::{ConfigKind, NewConfig};
use common::formats::units::display_bytes;
use common::{ConfigId, Name, Stamp};
use proto::convert::{ConfigView, read_secrets_key};
use proto::v1;
use runtime::sealing::SecretsKey;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::{collections::BTreeMap, fs::File};
use zeroize::Zeroizing;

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
    target: &Target,
    kind: ConfigKind,
    command: ConfigCommand,
) -> Result<(), CliError> {
    match command {
        ConfigCommand::Create {
            labels, name, file, ..
        } => {
            let plaintext = read(kind, &file)?;
            let key = sealing_key(target).await?;
            let labels = labels.into_iter().collect();
            let new = new_config(&key, kind, (name, labels), &plaintext)?;
            let request = v1::CreateConfigRequest::from(&new);
            let answer = warn_if_stale(target.control().await?.create_config(request).await?);
            out::line(&ConfigId(answer.id).to_string())
        }
        ConfigCommand::Ls(given) => {
            let (mut found, now) = find(target, of_kind(kind)).await?;
            let old = configs::superseded(&found);
            found.retain(|it| configs::matches(it, &given.filters));
            if given.quiet {
                return out::lines(found.iter().map(|it| it.id));
            }
            out::write(configs::list(kind, (&found, &old), now).render(&given.format)?)
        }
        ConfigCommand::Inspect(given) => {
            let configs = given.json.names;
            let request = v1::ListConfigsRequest {
                configs,
                with_content: true,
                ..of_kind(kind)
            };
            let (found, _) = find(target, request).await?;
            if !given.pretty {
                return out::write(configs::inspect(&found).render(&given.json.format)?);
            }
            let pages: Vec<String> = found.iter().map(configs::pretty).collect();
            out::write(pages.join("\n"))
        }
        ConfigCommand::Rm(Names { names }) => {
            let kind = v1::ConfigKind::from(kind).into();
            let request = v1::RemoveConfigsRequest {
                kind,
                configs: names.clone(),
            };
            warn_if_stale(target.control().await?.remove_configs(request).await?);
            out::lines(names.iter())
        }
    }
}

/// The key that encrypts secrets before they are sent. Managers store it, but never decrypt them.
pub(super) async fn sealing_key(target: &Target) -> Result<SecretsKey, CliError> {
    let answer = warn_if_stale(
        target
            .control()
            .await?
            .get_sealing_key(v1::Empty {})
            .await?,
    );
    SecretsKey::new(&read_secrets_key(answer.key)?).map_err(|it| CliError::Failed(it.to_string()))
}

/// Encrypts the content if it is a secret.
pub(super) fn new_config(
    key: &SecretsKey,
    kind: ConfigKind,
    (name, labels): (Name, BTreeMap<String, String>),
    plaintext: &[u8],
) -> Result<NewConfig, CliError> {
    let content = key.content(kind, &name, plaintext);
    let content = content.map_err(|it| CliError::Failed(format!("{kind} {name}: {it}")))?;
    Ok(NewConfig {
        name,
        labels,
        stack: None,
        digest: key.digest(plaintext),
        content,
    })
}

/// Reads into a buffer of the maximum size, which is wiped later. A growing buffer would leave
/// copies in memory.
pub(super) fn read(kind: ConfigKind, path: &Path) -> Result<Zeroizing<Vec<u8>>, CliError> {
    let bytes_max = kind.bytes_max();
    let mut content = Zeroizing::new(Vec::with_capacity(bytes_max + 2));
    let source: Box<dyn Read> = if path == Path::new("-") {
        Box::new(io::stdin().lock())
    } else {
        Box::new(File::open(path).map_err(|it| CliError::unreadable(path, &it))?)
    };
    let result = source.take(bytes_max as u64 + 1).read_to_end(&mut content);
    result.map_err(|it| CliError::unreadable(path, &it))?;
    if content.len() > bytes_max {
        return Err(CliError::Usage(format!(
            "{}: a {kind} is limited to {}: use a volume or an image for larger files",
            path.display(),
            display_bytes(bytes_max as u64)
        )));
    }
    Ok(content)
}

/// Finds configs or secrets. Also returns the time of the response.
async fn find(
    target: &Target,
    request: v1::ListConfigsRequest,
) -> Result<(Vec<ConfigView>, Stamp), CliError> {
    let answer = warn_if_stale(target.control().await?.list_configs(request).await?);
    Ok((
        convert_all(answer.configs)?,
        answer.now.map(Stamp::from).unwrap_or_default(),
    ))
}

fn of_kind(kind: ConfigKind) -> v1::ListConfigsRequest {
    v1::ListConfigsRequest {
        kind: v1::ConfigKind::from(kind).into(),
        ..Default::default()
    }
}

/// All configs or all secrets.
pub(super) async fn list(target: &Target, kind: ConfigKind) -> Result<Vec<ConfigView>, CliError> {
    Ok(find(target, of_kind(kind)).await?.0)
}
