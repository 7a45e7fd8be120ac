//! `skep context`: names for the addresses of clusters, in the user's configuration directory.

use crate::args::format::ListFormat;
use crate::error::CliError;
use crate::render::contexts::{self, ContextView};
use crate::target::Address;
use crate::terminal::out;
use clap::Subcommand;
use common::Name;
use runtime::files::write_atomic;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::{env, fs, path::PathBuf};

/// The daemon on this machine.
const DEFAULT: &str = "default";

#[derive(Debug, Subcommand)]
pub(super) enum ContextCommand {
    /// Create a context
    #[command(after_help = "Example:\n  skep context create home ssh://pi@rasp1")]
    Create {
        /// Name of the context
        name: Name,
        /// Manager to connect to, such as ssh://pi@rasp1
        host: Address,
    },
    /// Set the current context
    Use {
        /// Name of the context; `default` is the daemon on this machine
        name: String,
    },
    /// Print the name of the current context
    Show,
    /// List contexts
    #[command(alias = "list")]
    Ls {
        /// Only print names
        #[arg(long, short)]
        quiet: bool,
        #[arg(long, default_value = "table", help = ListFormat::HELP)]
        format: ListFormat,
    },
    /// Remove contexts
    #[command(alias = "remove")]
    Rm {
        /// Remove a context even if it is the current one
        #[arg(long, short)]
        force: bool,
        /// Name of a context
        #[arg(value_name = "CONTEXT", required = true)]
        names: Vec<String>,
    },
}

#[derive(Default, Serialize, Deserialize)]
struct Contexts {
    current: Option<String>,
    hosts: BTreeMap<String, String>,
}

fn file() -> Option<PathBuf> {
    let given = env::var_os("XDG_CONFIG_HOME")
        .filter(|it| !it.is_empty())
        .map(PathBuf::from);
    Some(
        given
            .or_else(|| Some(env::home_dir()?.join(".config")))?
            .join("skep/contexts.json"),
    )
}

impl Contexts {
    fn load() -> Result<Contexts, CliError> {
        let Some(file) = file().filter(|it| it.exists()) else {
            return Ok(Contexts::default());
        };
        let read = fs::read(&file).and_then(|it| Ok(serde_json::from_slice(&it)?));
        read.map_err(|it| CliError::unreadable(&file, &it))
    }

    fn save(&self) -> Result<(), CliError> {
        let file = file().ok_or_else(|| CliError::Failed("HOME is not set".to_owned()))?;
        let text = serde_json::to_vec_pretty(self).expect("all keys are strings");
        let folder = fs::create_dir_all(file.parent().expect("it is in a directory"));
        let saved = folder.and_then(|()| write_atomic(&file, &text));
        saved.map_err(|it| CliError::Failed(format!("cannot write {}: {it}", file.display())))
    }

    fn address(&self, name: &str) -> Result<Address, CliError> {
        match self.hosts.get(name) {
            Some(host) => host
                .parse()
                .map_err(|it| CliError::Failed(format!("{name}: {it}"))),
            None if name == DEFAULT => Ok(Address::default()),
            None => Err(CliError::Failed(format!(
                "no such context: {name} (`skep context ls` lists them)"
            ))),
        }
    }

    /// `given`: by `--context`.
    fn selected(&self, given: Option<String>) -> String {
        let variable = || env::var("SKEP_CONTEXT").ok().filter(|it| !it.is_empty());
        given
            .or_else(variable)
            .or(self.current.clone())
            .unwrap_or_else(|| DEFAULT.to_owned())
    }
}

/// The first of `--context`, `--host`, `SKEP_HOST`, `SKEP_CONTEXT` and the current context.
pub(super) fn address(context: Option<String>, host: Option<Address>) -> Result<Address, CliError> {
    if let Some(host) = host.filter(|_| context.is_none()) {
        return Ok(host);
    }
    let contexts = Contexts::load()?;
    contexts.address(&contexts.selected(context))
}

/// For `x-context` in a Compose file.
pub(super) fn require(name: &str, actual: &Address) -> Result<(), CliError> {
    let wanted = Contexts::load()?.address(name);
    let remedy = match wanted {
        Ok(wanted) if wanted == *actual => return Ok(()),
        Ok(_) => format!("use `skep --context {name} stack …`"),
        Err(_) => format!("create it with `skep context create {name} HOST`"),
    };
    Err(CliError::Failed(format!(
        "the stack is meant for the context {name} (x-context), not for {actual}: {remedy}"
    )))
}

pub(super) fn run(
    given: Option<String>,
    host: Option<Address>,
    command: ContextCommand,
) -> Result<(), CliError> {
    let mut contexts = Contexts::load()?;
    // As in Docker, a host takes the place of the default context.
    let host = host.filter(|_| given.is_none());
    let selected = if host.is_some() {
        DEFAULT.to_owned()
    } else {
        contexts.selected(given)
    };
    let changed = match command {
        ContextCommand::Show => return out::line(&selected),
        ContextCommand::Ls { quiet, format } => {
            let default = (DEFAULT.to_owned(), host.unwrap_or_default().to_string());
            let all = std::iter::once(default).chain(contexts.hosts);
            let all = all.map(|(name, host)| ContextView {
                is_current: name == selected,
                name,
                host,
            });
            return match quiet {
                true => out::lines(all.map(|it| it.name)),
                false => out::write(contexts::list(&all.collect::<Vec<_>>()).render(&format)?),
            };
        }
        ContextCommand::Create { name, host } => {
            if contexts.address(name.as_str()).is_ok() {
                return Err(CliError::Failed(format!(
                    "the context {name} already exists"
                )));
            }
            contexts.hosts.insert(name.to_string(), host.to_string());
            vec![name.to_string()]
        }
        ContextCommand::Use { name } => {
            contexts.address(&name)?;
            for variable in ["SKEP_HOST", "SKEP_CONTEXT"] {
                if env::var_os(variable).is_some() {
                    out::warning(&format!(
                        "{variable} is set, and overrides the current context"
                    ));
                }
            }
            contexts.current = Some(name.clone());
            vec![name]
        }
        ContextCommand::Rm { force, names } => {
            names
                .iter()
                .try_for_each(|it| remove(&mut contexts, it, force))?;
            names
        }
    };
    contexts.save()?;
    out::lines(changed.iter())
}

fn remove(contexts: &mut Contexts, name: &str, force: bool) -> Result<(), CliError> {
    if contexts.hosts.remove(name).is_none() {
        contexts.address(name)?;
        return Err(CliError::Failed(
            "the default context cannot be removed".to_owned(),
        ));
    }
    if contexts.current.take_if(|it| it == name).is_some() && !force {
        return Err(CliError::Failed(format!(
            "{name} is the current context: add --force"
        )));
    }
    Ok(())
}
