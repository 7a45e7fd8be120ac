//! The flags that `skep exec` and `skep run` share.

use super::pairs::{EnvVar, environment, parse_env};
use clap::Args;

#[derive(Debug, Args)]
pub(crate) struct ProcessFlags {
    /// Environment variable; NAME alone takes the value from your shell
    #[arg(long, short, value_name = "NAME=VALUE", value_parser = parse_env)]
    env: Vec<EnvVar>,
    /// User name or UID, and optionally a group
    #[arg(long, short, value_name = "USER[:GROUP]")]
    pub(crate) user: Option<String>,
    /// Working directory in the container
    #[arg(long, short, value_name = "PATH")]
    pub(crate) workdir: Option<String>,
}

impl ProcessFlags {
    pub(crate) fn environment(&self) -> Vec<String> {
        environment(self.env.iter(), &|name| std::env::var(name).ok())
    }
}
