//! `--network` of services: `back`, or `name=back,alias=db,driver-opt=a=b`.

use super::options::{Options, any};
use super::{Invalid, headings, pairs::parse_label};
use clap::Args;
use common::{container::ContainerNetwork, network::Attachment, service::TaskSpec};

#[derive(Debug, Clone, PartialEq, Eq)]
struct NetworkArg {
    /// `host` and `none` are not networks of the cluster.
    name: String,
    attachment: Attachment,
}

#[derive(Debug, Args)]
#[command(next_help_heading = headings::NETWORKING)]
pub(crate) struct NetworkFlags {
    /// Network to attach: NAME, `host` (the node's network) or `none`; long form:
    /// name=NAME,alias=ALIAS
    #[arg(long = "network", value_name = "NETWORK", value_parser = parse_network)]
    networks: Vec<NetworkArg>,
}

#[derive(Debug, Args)]
#[command(next_help_heading = headings::NETWORKING)]
pub(crate) struct NetworkUpdateFlags {
    /// Network to attach: NAME or name=NAME,alias=ALIAS
    #[arg(long = "network-add", value_name = "NETWORK", value_parser = parse_network)]
    networks_added: Vec<NetworkArg>,
    /// Network to detach
    #[arg(long = "network-rm", value_name = "NETWORK")]
    networks_removed: Vec<String>,
}

impl NetworkFlags {
    pub(super) fn apply(&self, task: &mut TaskSpec) -> Result<(), Invalid> {
        attach(task, &self.networks)
    }
}

impl NetworkUpdateFlags {
    pub(super) fn apply(&self, task: &mut TaskSpec) -> Result<(), Invalid> {
        for name in &self.networks_removed {
            if ContainerNetwork::parse_mode(name).is_some_and(|it| it == task.container.network) {
                task.container.network = ContainerNetwork::Engine;
            }

            let has_id = |it: &Attachment| it.network.is_some_and(|id| id.to_string() == *name);
            task.networks
                .retain(|known, it| known != name && !has_id(it));
        }

        attach(task, &self.networks_added)
    }
}

fn attach(task: &mut TaskSpec, networks: &[NetworkArg]) -> Result<(), Invalid> {
    for NetworkArg { name, attachment } in networks {
        match ContainerNetwork::parse_mode(name) {
            Some(network) => task.container.network = network,
            None => {
                task.networks.insert(name.clone(), attachment.clone());
            }
        }
    }

    if task.container.network != ContainerNetwork::Engine && !task.networks.is_empty() {
        return Err(Invalid::ExclusiveNetwork(
            task.container.network.to_string(),
        ));
    }
    Ok(())
}

fn parse_network(text: &str) -> Result<NetworkArg, Invalid> {
    let mut options = Options::parse_or_word(text, "name")?;
    let name = options.take("name", any)?.filter(|it| !it.is_empty());
    let aliases = options.take_all("alias", any)?;
    let driver_options = options.take_all("driver-opt", parse_label)?;
    options.finish("name, alias or driver-opt")?;

    let Some(name) = name else {
        return Err(Invalid::MissingPart {
            part: "name",
            expected: "NETWORK or name=NETWORK,alias=…",
        });
    };
    let attachment = Attachment {
        aliases,
        driver_options: driver_options.into_iter().collect(),
        ..Attachment::default()
    };
    if ContainerNetwork::parse_mode(&name).is_some() && attachment != Attachment::default() {
        return Err(Invalid::NetworkTakesNoOptions(name));
    }

    Ok(NetworkArg { name, attachment })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_and_long_forms() {
        let network = |name: &str, attachment| NetworkArg {
            name: name.to_owned(),
            attachment,
        };
        let full = Attachment {
            aliases: vec!["db".to_owned(), "sql".to_owned()],
            driver_options: [("a".to_owned(), "b=c".to_owned())].into(),
            ..Attachment::default()
        };
        for (text, expected) in [
            ("back", network("back", Attachment::default())),
            ("name=back", network("back", Attachment::default())),
            (
                "name=back,alias=db,alias=sql,driver-opt=a=b=c",
                network("back", full),
            ),
            ("host", network("host", Attachment::default())),
        ] {
            assert_eq!(parse_network(text).unwrap(), expected, "{text}");
        }
        for (text, words) in [
            ("", "the name is missing"),
            ("alias=db", "the name is missing"),
            ("name=a,name=b", "`name` is given twice"),
            ("name=a,ip=b", "unknown option `ip`"),
            ("name=host,alias=b", "the network `host` takes no options"),
        ] {
            let error = parse_network(text).expect_err(text).to_string();
            assert!(error.contains(words), "{text}: {error}");
        }
    }
}
