//! The command line, which `deploy/dev/vm-test` describes.

use std::path::PathBuf;

use crate::platform::{PLATFORMS, Platform};
use crate::qemu::Acceleration;
use crate::scenarios::{SCENARIOS, Scenario};
use crate::web;

#[derive(Debug)]
pub(crate) struct Options {
    pub(crate) action: Action,
    pub(crate) platforms: Vec<&'static Platform>,
    pub(crate) scenarios: Vec<&'static Scenario>,
    pub(crate) settings: Settings,
}

#[derive(Debug)]
pub(crate) enum Action {
    Run,
    List,
    Stop,
    ServeRequest(PathBuf),
}

#[derive(Debug)]
pub(crate) struct Settings {
    /// An absolute path without symbolic links.
    pub(crate) cache: PathBuf,
    /// Each folder has `skep` and `skep-agent` for one architecture.
    pub(crate) programs: Vec<PathBuf>,
    pub(crate) acceleration: Acceleration,
    pub(crate) lifetime: Lifetime,
}

/// How long the machines live.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lifetime {
    Run,
    Keep,
}

impl Settings {
    pub(crate) fn labs(&self) -> PathBuf {
        self.cache.join("labs")
    }

    pub(crate) fn web_root(&self) -> PathBuf {
        self.cache.join("web")
    }
}

impl Options {
    /// Returns the first word that is wrong.
    pub(crate) fn parse(arguments: &[String]) -> Result<Options, &str> {
        let mut action = Action::Run;
        let mut platforms = Vec::new();
        let mut scenarios = Vec::new();
        let mut settings = Settings {
            cache: PathBuf::new(),
            programs: Vec::new(),
            acceleration: Acceleration::IfAvailable,
            lifetime: Lifetime::Run,
        };

        let mut words = arguments.iter().map(String::as_str);
        while let Some(word) = words.next() {
            let mut value = || words.next().ok_or(word);
            match word {
                "--list" => action = Action::List,
                "--stop" => action = Action::Stop,
                web::FLAG => action = Action::ServeRequest(value()?.into()),
                "--cache" => settings.cache = value()?.into(),
                "--programs" => settings.programs.push(value()?.into()),
                "--emulate" => settings.acceleration = Acceleration::Never,
                "--keep" => settings.lifetime = Lifetime::Keep,
                "--on" => match value()? {
                    "all" => platforms.extend(PLATFORMS),
                    name => {
                        platforms.push(PLATFORMS.iter().find(|it| it.name == name).ok_or(name)?)
                    }
                },
                name => scenarios.push(SCENARIOS.iter().find(|it| it.name == name).ok_or(name)?),
            }
        }

        if platforms.is_empty() {
            platforms.push(&PLATFORMS[0]);
        }
        if scenarios.is_empty() {
            scenarios.extend(SCENARIOS);
        }
        Ok(Options {
            action,
            platforms,
            scenarios,
            settings,
        })
    }
}
