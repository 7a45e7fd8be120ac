//! The specs of the networks that a stack creates.

use super::stack::{DEFAULT_BRIDGE, NODE_NETWORKS, fault, parse_name, stack, stack_labels};
use crate::load::Loaded;
use crate::model::{self, Owner};
use crate::problem::{Fault, Report, quote};
use common::network::{AddressPool, NetworkDriver, NetworkSpec};

/// Converts the networks that services of the project use, except for external ones.
pub(super) fn networks(loaded: &Loaded, report: &Report) -> Vec<NetworkSpec> {
    let spec = |(key, network): (&String, &model::Network)| {
        NetworkConverter {
            loaded,
            key,
            network,
            report,
        }
        .spec()
    };
    loaded.project.networks.iter().filter_map(spec).collect()
}

/// Converts one network.
struct NetworkConverter<'a> {
    loaded: &'a Loaded,
    key: &'a str,
    network: &'a model::Network,
    report: &'a Report,
}

impl NetworkConverter<'_> {
    fn spec(&self) -> Option<NetworkSpec> {
        let network = self.network;
        let name = network.owner.name();
        let is_external = matches!(network.owner, Owner::External { .. });
        if is_external && NODE_NETWORKS.contains(&name) {
            return None;
        }

        if is_external && name == DEFAULT_BRIDGE {
            let text = "the network `bridge` is left out: it would connect only the containers of one node";
            let hint = "services reach the outside without it, and each other on any other network";
            self.report.warn(self.fault(&[], text).hint(hint));
            return None;
        }

        // The stack does not create an external network, but its name must be valid too.
        let path = ["networks", self.key, "name"];
        let name = parse_name(self.loaded, self.report, &path, "network", name)?;
        if is_external {
            return None;
        }

        self.warn_about_ignored_keys();
        let mut spec = NetworkSpec {
            labels: stack_labels(self.loaded, &network.labels),
            stack: Some(stack(self.loaded)),
            driver: self.driver(),
            internal: network.internal,
            attachable: network.attachable,
            ipv6: network.ipv6.unwrap_or(false),
            pools: network
                .pools
                .iter()
                .filter_map(|it| self.pool(it))
                .collect(),
            ..NetworkSpec::new(name)
        };

        if let Err(bad) = spec.set_options(network.driver_options.clone()) {
            self.report
                .error(self.fault(&["driver_opts", "encrypted"], bad.to_string()));
        }

        Some(spec)
    }

    fn driver(&self) -> NetworkDriver {
        let Some(given) = self.network.driver.as_deref() else {
            return NetworkDriver::default();
        };

        if let Some((_, driver)) = NetworkDriver::VALUES
            .iter()
            .find(|(word, _)| *word == given)
        {
            return *driver;
        }

        // An overlay is a bridge on each node. Options without an effect have their own warning.
        if given == "bridge" {
            return NetworkDriver::default();
        }

        if matches!(given, "macvlan" | "ipvlan") {
            let text = format!("a {given} network names an interface of one machine");
            let hint = "create it with `docker network create` on each node that may run the \
                        service, and declare it with `external: true`";
            self.report.error(self.fault(&["driver"], text).hint(hint));
        } else {
            let text = format!("unknown network driver {}", quote(given));
            let fault = self.fault(&["driver"], text);
            self.report.error(fault.hint("use `overlay`, the default"));
        }

        NetworkDriver::default()
    }

    fn pool(&self, pool: &model::AddressPool) -> Option<AddressPool> {
        let model::AddressPool {
            subnet,
            range,
            gateway,
            taken,
        } = pool;
        if subnet.is_none() && (range.is_some() || gateway.is_some() || !taken.is_empty()) {
            let text = "`ipam.config` has addresses but no `subnet`";
            self.report.error(self.fault(&["ipam", "config"], text));
        }

        Some(AddressPool {
            subnet: (*subnet)?,
            range: *range,
            gateway: *gateway,
            taken: taken.clone(),
        })
    }

    fn warn_about_ignored_keys(&self) {
        if self.network.ipv4 == Some(false) {
            let text = "`enable_ipv4: false` is ignored: every network has IPv4 addresses";
            self.report.warn(self.fault(&["enable_ipv4"], text));
        }

        let driver = self.network.ipam_driver.as_deref();
        let ignored = [
            ("driver", driver.is_some_and(|it| it != "default")),
            ("options", !self.network.ipam_options.is_empty()),
        ];
        for (key, _) in ignored.into_iter().filter(|(_, is_set)| *is_set) {
            let text = format!("`ipam.{key}` is ignored: the managers allocate the addresses");
            self.report.warn(self.fault(&["ipam", key], text));
        }
    }

    fn fault(&self, path: &[&str], text: impl Into<String>) -> Fault {
        fault(
            self.loaded,
            &[&["networks", self.key][..], path].concat(),
            text,
        )
    }
}
