//! `skep context`: names for the addresses of clusters, in the user's configuration directory.

use crate::args::format::ListFormat;
use crate::error::CliError;
use crate::render::contexts::{self, ContextView};
use crate::terminal::out;
use clap::Subcommand;
use client::Address;
use common::Name;
use runtime::files::write_atomic;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::{env, fs, iter};

/// The context of the daemon on this machine. It is not stored.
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

/// The content of `contexts.json`.
#[derive(Default, Serialize, Deserialize)]
struct Contexts {
    current: Option<String>,
    hosts: BTreeMap<String, String>,
}

/// Uses the first of `--context`, `--host`, `SKEP_HOST`, `SKEP_CONTEXT` and the current context.
pub(super) fn address(context: Option<String>, host: Option<Address>) -> Result<Address, CliError> {
    if context.is_none()
        && let Some(host) = host
    {
        return Ok(host);
    }

    let contexts = Contexts::load()?;
    contexts.address(&contexts.selected(context))
}

/// Fails unless the command talks to the context that `x-context` in a Compose file names.
pub(super) fn require(name: &str, actual: &Address) -> Result<(), CliError> {
    let remedy = match Contexts::load()?.address(name) {
        Ok(wanted) if wanted == *actual => return Ok(()),
        Ok(_) => format!("use `skep --context {name} stack …`"),
        Err(_) => format!("create it with `skep context create {name} HOST`"),
    };

    Err(CliError::Failed(format!(
        "the stack is meant for the context {name} (x-context), not for {actual}: {remedy}"
    )))
}

pub(super) fn run(
    context: Option<String>,
    host: Option<Address>,
    command: ContextCommand,
) -> Result<(), CliError> {
    let mut contexts = Contexts::load()?;

    // As in Docker, a host takes the place of the default context.
    let (selected, default_host) = match (context, host) {
        (None, Some(host)) => (DEFAULT.to_owned(), host),
        (context, _) => (contexts.selected(context), Address::default()),
    };

    let changed = match command {
        ContextCommand::Show => return out::line(&selected),
        ContextCommand::Ls { quiet, format } => {
            let all = contexts.into_views(&selected, &default_host);
            if quiet {
                return out::lines(all.iter().map(|it| &it.name));
            }
            return out::write(contexts::list(&all).render(&format)?);
        }
        ContextCommand::Create { name, host } => {
            contexts.create(name.as_str(), &host)?;
            vec![name.to_string()]
        }
        ContextCommand::Use { name } => {
            contexts.make_current(&name)?;
            vec![name]
        }
        ContextCommand::Rm { force, names } => {
            for name in &names {
                contexts.remove(name, force)?;
            }
            names
        }
    };

    contexts.save()?;
    out::lines(changed)
}

impl Contexts {
    fn load() -> Result<Contexts, CliError> {
        let Some(file) = file().filter(|it| it.exists()) else {
            return Ok(Contexts::default());
        };

        let text = fs::read(&file).map_err(|it| CliError::unreadable(&file, it))?;
        serde_json::from_slice(&text).map_err(|it| CliError::unreadable(&file, it.into()))
    }

    fn save(&self) -> Result<(), CliError> {
        let file = file().ok_or_else(|| CliError::failed("HOME is not set"))?;
        let folder = file.parent().expect("it is in a directory");
        let text = serde_json::to_vec_pretty(self).expect("all keys are strings");

        let failed = |error| CliError::Failed(format!("cannot write {}: {error}", file.display()));
        fs::create_dir_all(folder).map_err(failed)?;
        write_atomic(&file, &text).map_err(failed)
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

    /// Returns the name of the context to use. `flag` is the value of `--context`.
    fn selected(&self, flag: Option<String>) -> String {
        let variable = env::var("SKEP_CONTEXT").ok().filter(|it| !it.is_empty());
        flag.or(variable)
            .or_else(|| self.current.clone())
            .unwrap_or_else(|| DEFAULT.to_owned())
    }

    fn into_views(self, selected: &str, default_host: &Address) -> Vec<ContextView> {
        let default = (DEFAULT.to_owned(), default_host.to_string());
        iter::once(default)
            .chain(self.hosts)
            .map(|(name, host)| ContextView {
                is_current: name == selected,
                name,
                host,
            })
            .collect()
    }

    fn create(&mut self, name: &str, host: &Address) -> Result<(), CliError> {
        if self.address(name).is_ok() {
            return Err(CliError::Failed(format!(
                "the context {name} already exists"
            )));
        }

        self.hosts.insert(name.to_owned(), host.to_string());
        Ok(())
    }

    fn make_current(&mut self, name: &str) -> Result<(), CliError> {
        self.address(name)?;

        for variable in ["SKEP_HOST", "SKEP_CONTEXT"] {
            if env::var_os(variable).is_some() {
                out::warning(&format!(
                    "{variable} is set, and overrides the current context"
                ));
            }
        }

        self.current = Some(name.to_owned());
        Ok(())
    }

    fn remove(&mut self, name: &str, force: bool) -> Result<(), CliError> {
        if self.hosts.remove(name).is_none() {
            // Only the default context has an address without being stored.
            self.address(name)?;
            return Err(CliError::failed("the default context cannot be removed"));
        }

        if self.current.as_deref() == Some(name) {
            if !force {
                return Err(CliError::Failed(format!(
                    "{name} is the current context: add --force"
                )));
            }
            self.current = None;
        }
        Ok(())
    }
}

fn file() -> Option<PathBuf> {
    let folder = match env::var_os("XDG_CONFIG_HOME") {
        Some(folder) if !folder.is_empty() => PathBuf::from(folder),
        Some(_) | None => env::home_dir()?.join(".config"),
    };
    Some(folder.join("skep/contexts.json"))
}
