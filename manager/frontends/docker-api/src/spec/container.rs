//! Reads Docker's `ContainerSpec`.

use super::{mounts, privileges, replace_unless_reordered};
use crate::fields::{Fields, Read, invalid, parse};
use common::config::{ConfigKind, ConfigRef};
use common::container::{
    ContainerSpec, Dns, HealthCheck, HostAddress, Kernel, Probe, ProbeCommand, STOP_GRACE_DEFAULT,
    Ulimit,
};
use std::collections::BTreeMap;

pub(super) fn read(given: Fields<'_>, container: &mut ContainerSpec) -> Read<()> {
    container.image = given.required("Image")?;
    container.labels = given.get("Labels")?;
    read_words(given, "Command", &mut container.entrypoint)?;
    read_words(given, "Args", &mut container.args)?;
    container.env = given.get("Env")?;
    container.hostname = given.non_empty("Hostname")?;
    container.workdir = given.non_empty("Dir")?;
    container.user = given.non_empty("User")?;
    replace_unless_reordered(&mut container.groups, given.get("Groups")?);

    container.tty = given.get("TTY")?;
    container.stdin_open = given.get("OpenStdin")?;
    container.read_only = given.get("ReadOnly")?;
    if given.can_have("Init", 37) {
        container.init = given.optional("Init")?;
    }

    container.stop_signal = given.non_empty("StopSignal")?;
    let stop_grace = given.duration("StopGracePeriod")?;
    container.stop_grace = stop_grace.unwrap_or(STOP_GRACE_DEFAULT);
    container.health = health(given.section("Healthcheck")?, container.health.as_ref())?;

    let dns = given.section("DNSConfig")?;
    container.dns = Dns {
        servers: dns.parsed_list("Nameservers")?,
        search: dns.get("Search")?,
        options: dns.get("Options")?,
    };
    container.extra_hosts = hosts(&given.get::<Vec<String>>("Hosts")?)?;

    let mounts = given.items("Mounts")?.into_iter();
    let mounts = mounts.map(|it| mounts::read(it, &container.mounts));
    let mounts = mounts.collect::<Read<_>>()?;
    replace_unless_reordered(&mut container.mounts, mounts);

    read_config_refs(given, &mut container.config_refs)?;
    read_kernel(given, &mut container.kernel)
}

/// An empty list removes the words of the image in skep, but Docker's format cannot say that.
fn read_words(given: Fields<'_>, key: &'static str, words: &mut Option<Vec<String>>) -> Read<()> {
    let new: Option<Vec<String>> = given.non_empty(key)?;
    let stays_removed = new.is_none() && words.as_ref().is_some_and(Vec::is_empty);

    if !stays_removed {
        *words = new;
    }
    Ok(())
}

fn health(given: Fields<'_>, current: Option<&HealthCheck>) -> Read<Option<HealthCheck>> {
    let words: Vec<String> = given.get("Test")?;
    let test = match words.split_first() {
        None => None,
        Some((kind, rest)) => match (kind.as_str(), rest) {
            ("NONE", _) => return Ok(Some(HealthCheck::Disabled)),
            ("CMD", [_, ..]) => Some(ProbeCommand::Exec(rest.to_vec())),
            ("CMD-SHELL", [line]) => Some(ProbeCommand::Shell(line.clone())),
            ("CMD-SHELL", [_, ..]) => Some(ProbeCommand::shell_with_arguments(rest)),
            _ => {
                return Err(invalid(
                    "Test",
                    "it must be NONE, or CMD or CMD-SHELL and a command",
                ));
            }
        },
    };

    // Zero means that the value of the image applies.
    let time = |key| Ok(given.duration(key)?.filter(|it| !it.is_zero()));
    let mut probe = Probe {
        test,
        interval: time("Interval")?,
        timeout: time("Timeout")?,
        retries: given.non_empty("Retries")?,
        start_period: time("StartPeriod")?,
        start_interval: time("StartInterval")?,
    };

    if let Some(HealthCheck::Enabled(current)) = current {
        if !given.can_have("StartInterval", 44) && probe != Probe::default() {
            probe.start_interval = current.start_interval;
        }
        if is_same_for_engine(current, &probe) {
            return Ok(Some(HealthCheck::Enabled(current.clone())));
        }
    }
    Ok((probe != Probe::default()).then_some(HealthCheck::Enabled(probe)))
}

/// A Compose file may have written the zeros that Docker's format leaves out.
fn is_same_for_engine(one: &Probe, other: &Probe) -> bool {
    let times = |it: &Probe| {
        [it.interval, it.timeout, it.start_period, it.start_interval].map(Option::unwrap_or_default)
    };

    one.test == other.test
        && one.retries.unwrap_or_default() == other.retries.unwrap_or_default()
        && times(one) == times(other)
}

/// Each line is an address and its names, as in `/etc/hosts`.
fn hosts(lines: &[String]) -> Read<BTreeMap<String, Vec<HostAddress>>> {
    let mut hosts: BTreeMap<String, Vec<HostAddress>> = BTreeMap::new();

    for line in lines {
        let mut words = line.split_whitespace();
        let address = match words.next().unwrap_or_default() {
            "host-gateway" => HostAddress::HostGateway,
            address => HostAddress::Ip(parse("Hosts", address)?),
        };

        for name in words {
            hosts.entry(name.to_owned()).or_default().push(address);
        }
    }
    Ok(hosts)
}

fn read_config_refs(given: Fields<'_>, current: &mut Vec<ConfigRef>) -> Read<()> {
    // The files that a deployment has sent along have no form in Docker's API.
    let mut all = current.clone();
    all.retain(|it| !matches!(it.kind, ConfigKind::Config | ConfigKind::Secret));

    for (kind, list_key, id_key, name_key) in [
        (ConfigKind::Config, "Configs", "ConfigID", "ConfigName"),
        (ConfigKind::Secret, "Secrets", "SecretID", "SecretName"),
    ] {
        for reference in given.items(list_key)? {
            let id = reference.parsed(id_key)?.unwrap_or_default();
            let defaults = ConfigRef::of(id, kind, reference.required(name_key)?);

            let file = reference.section("File")?;
            all.push(ConfigRef {
                target: file.required("Name")?,
                uid: file.parsed("UID")?.unwrap_or(defaults.uid),
                gid: file.parsed("GID")?.unwrap_or(defaults.gid),
                mode: file.optional("Mode")?.unwrap_or(defaults.mode),
                ..defaults
            });
        }
    }

    replace_unless_reordered(current, all);
    Ok(())
}

fn read_kernel(given: Fields<'_>, kernel: &mut Kernel) -> Read<()> {
    privileges::read(given.section("Privileges")?, &mut kernel.security_options)?;

    if given.can_have("Sysctls", 40) {
        kernel.sysctls = given.get("Sysctls")?;
    }
    if given.can_have("CapabilityAdd", 41) {
        replace_unless_reordered(&mut kernel.capabilities_added, given.get("CapabilityAdd")?);
    }
    if given.can_have("CapabilityDrop", 41) {
        replace_unless_reordered(
            &mut kernel.capabilities_dropped,
            given.get("CapabilityDrop")?,
        );
    }

    if given.can_have("Ulimits", 41) {
        kernel.ulimits.clear();
        for limit in given.items("Ulimits")? {
            let soft = limit.get("Soft")?;
            let hard = limit.get("Hard")?;
            kernel
                .ulimits
                .insert(limit.required("Name")?, Ulimit { soft, hard });
        }
    }

    if given.can_have("OomScoreAdj", 46) {
        let adjustment = given.non_empty("OomScoreAdj")?;
        if adjustment.is_some() || kernel.oom_score_adjustment != Some(0) {
            kernel.oom_score_adjustment = adjustment;
        }
    }
    Ok(())
}
