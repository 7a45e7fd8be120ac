//! Flags that add or remove elements of lists, such as `--env-add` and `--env-rm`. Removing a
//! missing element is not an error. If an element is both added and removed, skep does what Docker
//! does: labels, hosts, sysctls and ulimits are kept with the new value, everything else is
//! removed.

use crate::args::pairs::{EnvVar, environment, parse_env, parse_label, split_name};
use crate::args::values::{
    Host, HostPattern, NamedUlimit, parse_device, parse_generic, parse_host, parse_host_pattern,
    parse_preference, parse_sysctl, parse_ulimit,
};
use crate::args::{Invalid, headings, mount::parse_mount};
use clap::Args;
use common::container::{ContainerSpec, Device, HostAddress, Kernel, Mount};
use common::service::TaskSpec;
use common::service::constraint::Constraint;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

type Pair = (String, String);

/// Defines `ListFlags`. Under each heading of the help text, a line has the form
/// `field: Element, "flag" "VALUE NAME" "help", parser;`, where the parser is optional.
macro_rules! list_flags {
    ($($heading:ident {$(
        $field:ident: $type:ty, $flag:literal $value:literal $help:literal
        $(, $parser:expr)?;
    )*})*) => {
        #[derive(Debug, Args)]
        pub(crate) struct ListFlags {$($(
            #[arg(
                long = $flag,
                value_name = $value,
                help = $help,
                help_heading = headings::$heading,
                $(value_parser = $parser)?
            )]
            $field: Vec<$type>,
        )*)*}
    };
}

list_flags! {
    CONTAINER {
        env_added: EnvVar, "env-add" "NAME=VALUE" "Environment variable to add or change",
            parse_env;
        env_removed: String, "env-rm" "NAME" "Environment variable to remove";
        container_labels_added: Pair, "container-label-add" "NAME=VALUE"
            "Container label to add or change", parse_label;
        container_labels_removed: String, "container-label-rm" "NAME" "Container label to remove";
        groups_added: String, "group-add" "GROUP" "Additional group of the container's user";
        groups_removed: String, "group-rm" "GROUP" "Group to remove";
    }
    STORAGE {
        mounts_added: Mount, "mount-add" "MOUNT"
            "Mount to add or change, such as source=data,target=/data", parse_mount;
        mounts_removed: String, "mount-rm" "TARGET" "Mount to remove, by its target path";
    }
    NETWORKING {
        hosts_added: Host, "host-add" "NAME:ADDRESS"
            "Entry for /etc/hosts, such as db:10.0.0.7 or db:host-gateway (the node)", parse_host;
        hosts_removed: HostPattern, "host-rm" "NAME[:ADDRESS]" "Entry of /etc/hosts to remove",
            parse_host_pattern;
        dns_servers_added: IpAddr, "dns-add" "ADDRESS" "DNS server to add";
        dns_servers_removed: IpAddr, "dns-rm" "ADDRESS" "DNS server to remove";
        dns_options_added: String, "dns-option-add" "OPTION" "DNS resolver option to add";
        dns_options_removed: String, "dns-option-rm" "OPTION" "DNS resolver option to remove";
        dns_search_added: String, "dns-search-add" "DOMAIN" "DNS search domain to add";
        dns_search_removed: String, "dns-search-rm" "DOMAIN" "DNS search domain to remove";
    }
    PLACEMENT {
        constraints_added: Constraint, "constraint-add" "CONSTRAINT"
            "Constraint to add, such as node.labels.zone==west";
        constraints_removed: Constraint, "constraint-rm" "CONSTRAINT" "Constraint to remove";
        spread_added: String, "placement-pref-add" "PREFERENCE"
            "Placement preference to add, such as spread=node.labels.zone", parse_preference;
        spread_removed: String, "placement-pref-rm" "PREFERENCE" "Placement preference to remove",
            parse_preference;
    }
    RESOURCES {
        generic_added: (String, u64), "generic-resource-add" "KIND=NUMBER"
            "Generic resource to reserve, such as gpu=2", parse_generic;
        generic_removed: String, "generic-resource-rm" "KIND" "Generic resource to remove";
        ulimits_added: NamedUlimit, "ulimit-add" "NAME=SOFT[:HARD]"
            "Ulimit to add or change, such as nofile=1024:2048", parse_ulimit;
        ulimits_removed: String, "ulimit-rm" "NAME" "Ulimit to remove";
    }
    SECURITY {
        devices_added: Device, "device-add" "DEVICE"
            "Device of the node to add or change, such as /dev/ttyUSB0", parse_device;
        devices_removed: String, "device-rm" "TARGET"
            "Device to remove, by its path in the container";
        security_options_added: String, "security-opt-add" "OPTION" "Security option to add";
        security_options_removed: String, "security-opt-rm" "OPTION" "Security option to remove";
        sysctls_added: Pair, "sysctl-add" "NAME=VALUE" "Kernel parameter to add or change",
            parse_sysctl;
        sysctls_removed: String, "sysctl-rm" "NAME" "Kernel parameter to remove";
    }
}

impl ListFlags {
    pub(super) fn apply_to_task(&self, task: &mut TaskSpec) {
        add_and_remove(
            &mut task.constraints,
            &self.constraints_added,
            &self.constraints_removed,
        );
        set_pairs(
            &mut task.generic,
            &self.generic_removed,
            &self.generic_added,
        );
        add_and_remove(&mut task.spread, &self.spread_added, &self.spread_removed);
    }

    pub(super) fn apply_to_container(
        &self,
        container: &mut ContainerSpec,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<(), Invalid> {
        self.apply_to_environment(&mut container.env, variable);
        set_pairs(
            &mut container.labels,
            &self.container_labels_removed,
            &self.container_labels_added,
        );
        self.apply_to_mounts(&mut container.mounts)?;
        self.apply_to_hosts(&mut container.extra_hosts);

        let dns = &mut container.dns;
        add_and_remove(
            &mut dns.servers,
            &self.dns_servers_added,
            &self.dns_servers_removed,
        );
        add_and_remove(
            &mut dns.options,
            &self.dns_options_added,
            &self.dns_options_removed,
        );
        add_and_remove(
            &mut dns.search,
            &self.dns_search_added,
            &self.dns_search_removed,
        );
        add_and_remove(
            &mut container.groups,
            &self.groups_added,
            &self.groups_removed,
        );
        self.apply_to_kernel(&mut container.kernel);
        Ok(())
    }

    fn apply_to_kernel(&self, kernel: &mut Kernel) {
        set_pairs(
            &mut kernel.sysctls,
            &self.sysctls_removed,
            &self.sysctls_added,
        );
        set_pairs(
            &mut kernel.ulimits,
            &self.ulimits_removed,
            &self.ulimits_added,
        );

        let replaced = |it: &Device| self.devices_added.iter().any(|new| new.target == it.target);
        kernel.devices.retain(|it| !replaced(it));
        kernel.devices.extend_from_slice(&self.devices_added);
        kernel
            .devices
            .retain(|it| !self.devices_removed.contains(&it.target));
        add_and_remove(
            &mut kernel.security_options,
            &self.security_options_added,
            &self.security_options_removed,
        );
    }

    fn apply_to_environment(
        &self,
        env: &mut Vec<String>,
        variable: &dyn Fn(&str) -> Option<String>,
    ) {
        let parse = |pair: &String| {
            let (name, value) = split_name(pair);
            EnvVar::Value {
                name: name.to_owned(),
                value: value.unwrap_or_default().to_owned(),
            }
        };
        let before: Vec<EnvVar> = env.iter().map(parse).collect();
        *env = environment(before.iter().chain(&self.env_added), variable);

        env.retain(|pair| {
            let (name, _) = split_name(pair);
            !self.env_removed.iter().any(|it| it == name)
        });
    }

    fn apply_to_mounts(&self, mounts: &mut Vec<Mount>) -> Result<(), Invalid> {
        let mut targets = BTreeSet::new();
        for target in self.mounts_added.iter().map(|it| it.target.as_str()) {
            if !targets.insert(target) {
                return Err(Invalid::RepeatedMountTarget(target.to_owned()));
            }
        }

        mounts.retain(|it| !targets.contains(it.target.as_str()));
        mounts.extend_from_slice(&self.mounts_added);
        mounts.retain(|it| !self.mounts_removed.contains(&it.target));
        Ok(())
    }

    fn apply_to_hosts(&self, hosts: &mut BTreeMap<String, Vec<HostAddress>>) {
        for (name, address) in &self.hosts_removed {
            match (address, hosts.get_mut(name)) {
                (Some(address), Some(addresses)) => addresses.retain(|it| it != address),
                (None, Some(addresses)) => addresses.clear(),
                (_, None) => {}
            }
        }

        for (name, address) in &self.hosts_added {
            let addresses = hosts.entry(name.clone()).or_default();
            if !addresses.contains(address) {
                addresses.push(*address);
            }
        }

        hosts.retain(|_, addresses| !addresses.is_empty());
    }
}

/// Adds and removes values, without duplicates.
fn add_and_remove<T: Clone + PartialEq>(values: &mut Vec<T>, added: &[T], removed: &[T]) {
    for value in added {
        if !values.contains(value) {
            values.push(value.clone());
        }
    }
    values.retain(|it| !removed.contains(it));
}

/// Removes names first, so that a name that is also added stays, with its new value.
pub(super) fn set_pairs<T: Clone>(
    pairs: &mut BTreeMap<String, T>,
    removed: &[String],
    added: &[(String, T)],
) {
    pairs.retain(|name, _| !removed.contains(name));
    pairs.extend(added.iter().cloned());
}
