//! The options of containers that need only their own key.

use super::fields::{Fields, parse_address};
use crate::problem::{Fault, quote};
use crate::shell_words;
use crate::yaml::node::{Value, YamlNode};
use common::container::{
    CgroupNamespace, ContainerSpec, DockerApi, HostAddress, ImageShare, IpcNamespace, PidNamespace,
    PullPolicy, STOP_GRACE_DEFAULT, Swap, UserNamespace, UtsNamespace,
};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::IpAddr;
use std::str::FromStr;

/// Sets the options. Each key must also be in the schema.
pub(super) fn read(fields: &Fields<'_>, container: &mut ContainerSpec) {
    container.pull_policy = fields.pull_policy("pull_policy");
    container.image_share = fields.choice_or_default("x-image-share", ImageShare::VALUES);
    container.docker_api = fields.choice_or_default("x-docker-api", DockerApi::VALUES);
    container.platform = fields.parsed("platform");
    container.entrypoint = fields.command("entrypoint");
    container.args = fields.command("command");
    container.env = fields.environment("environment");
    container.labels = fields.pairs("labels");
    container.annotations = fields.pairs("annotations");
    container.hostname = fields.non_empty_text("hostname");
    container.domain_name = fields.non_empty_text("domainname");
    container.workdir = fields.non_empty_text("working_dir");
    container.user = fields.non_empty_text("user");
    container.groups = fields.texts("group_add");
    container.stop_signal = fields.non_empty_text("stop_signal");
    container.stop_grace = fields.duration_or("stop_grace_period", STOP_GRACE_DEFAULT);
    container.init = fields.flag("init");
    container.tty = fields.is_set("tty");
    container.stdin_open = fields.is_set("stdin_open");
    container.read_only = fields.is_set("read_only");
    container.dns.servers = fields.name_servers("dns");
    container.dns.search = fields.texts("dns_search");
    container.dns.options = fields.texts("dns_opt");
    container.extra_hosts = fields.extra_hosts("extra_hosts");

    let kernel = &mut container.kernel;
    kernel.privileged = fields.is_set("privileged");
    kernel.capabilities_added = fields.texts("cap_add");
    kernel.capabilities_dropped = fields.texts("cap_drop");
    kernel.security_options = fields.texts("security_opt");
    kernel.device_cgroup_rules = fields.texts("device_cgroup_rules");
    kernel.pid = fields.namespace("pid", PidNamespace::VALUES);
    kernel.ipc = fields.namespace("ipc", IpcNamespace::VALUES);
    kernel.uts = fields.namespace("uts", UtsNamespace::VALUES);
    kernel.user_namespace = fields.namespace("userns_mode", UserNamespace::VALUES);
    kernel.cgroup = fields.namespace("cgroup", CgroupNamespace::VALUES);
    kernel.cgroup_parent = fields.non_empty_text("cgroup_parent");
    kernel.runtime = fields.non_empty_text("runtime");
    kernel.storage_options = fields.pairs("storage_opt");
    kernel.sysctls = fields.pairs("sysctls");
    kernel.shm_bytes = fields.bytes("shm_size");
    kernel.oom_kill_disable = fields.is_set("oom_kill_disable");
    kernel.oom_score_adjustment = fields.in_range("oom_score_adj", -1000, 1000);
    kernel.memory_swap = fields.swap("memswap_limit");
    kernel.memory_swappiness = fields.in_range("mem_swappiness", 0, 100);
    kernel.cpu_shares = fields.number("cpu_shares");
    kernel.cpu_period_micros = fields.micros("cpu_period");
    kernel.cpu_quota_micros = fields.quota("cpu_quota");
    kernel.cpu_realtime_period_micros = fields.micros("cpu_rt_period");
    kernel.cpu_realtime_runtime_micros = fields.micros("cpu_rt_runtime");
    kernel.cpu_set = fields.non_empty_text("cpuset");
}

impl Fields<'_> {
    fn pull_policy(&self, key: &'static str) -> PullPolicy {
        let policies = [
            ("always", PullPolicy::Always),
            ("missing", PullPolicy::Missing),
            ("if_not_present", PullPolicy::Missing),
            ("never", PullPolicy::Never),
        ];
        match self.non_empty_text(key).as_deref() {
            // `build` is an option of the image build.
            None | Some("build") => PullPolicy::default(),
            // Images are checked only when a service is deployed. `always` is the closest match.
            Some("daily" | "weekly") => PullPolicy::Always,
            Some(given) if given.starts_with("every_") => PullPolicy::Always,
            Some(_) => self.choice(key, &policies).unwrap_or_default(),
        }
    }

    fn choice_or_default<T: Clone + Default>(&self, key: &'static str, known: &[(&str, T)]) -> T {
        self.choice(key, known).unwrap_or_default()
    }

    /// Reads a command. A string is split into words as in a shell, and a list is used unchanged.
    pub(super) fn command(&self, key: &'static str) -> Option<Vec<String>> {
        let node = self.node(key)?;
        match &node.value {
            Value::Text(line) => {
                // The error does not quote the command, which may have a password.
                let words = shell_words::split(&line.text)
                    .map_err(|reason| Fault::new(node.at, format!("`{key}`: {reason}")));
                self.report.ok(words)
            }
            Value::List(_) => Some(self.texts(key)),
            Value::Null | Value::Map(_) => {
                self.wrong(node, key, "a string or a list of strings");
                None
            }
        }
    }

    /// An empty item, as from a variable without a value, is left out.
    fn name_servers(&self, key: &'static str) -> Vec<IpAddr> {
        let parse = |text: &str| (!text.is_empty()).then(|| parse_address(text)).transpose();
        self.parsed_list(key, parse).into_iter().flatten().collect()
    }

    fn environment(&self, key: &'static str) -> Vec<String> {
        self.pairs(key)
            .into_iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect()
    }

    fn extra_hosts(&self, key: &'static str) -> BTreeMap<String, Vec<HostAddress>> {
        let mut hosts = BTreeMap::new();
        for (host, entry) in self.map(key, "a list or mapping of hosts to IP addresses") {
            let items = entry.node.as_list().unwrap_or_default();
            let addresses = items.iter().filter_map(|it| self.host_address(it));
            hosts.insert(host.clone(), addresses.collect());
        }
        hosts
    }

    fn host_address(&self, item: &YamlNode) -> Option<HostAddress> {
        let given = item.as_text().unwrap_or_default();
        if given == "host-gateway" {
            return Some(HostAddress::HostGateway);
        }
        if let Ok(address) = given.trim_matches(['[', ']']).parse::<IpAddr>() {
            return Some(HostAddress::Ip(address));
        }

        let text = format!("{} is not an IP address or `host-gateway`", quote(given));
        self.report.error(Fault::new(item.at, text));
        None
    }

    /// Reads a namespace mode. An empty value gives the container its own namespace.
    fn namespace<T: Clone>(&self, key: &'static str, known: &[(&str, T)]) -> Option<T> {
        let node = self.node(key).filter(|it| it.as_text() != Some(""))?;
        let text = node.as_text().unwrap_or_default();
        if text.starts_with("service:") || text.starts_with("container:") {
            let text = format!(
                "`{key}: {}` is not supported: tasks on different nodes cannot share a namespace",
                quote(text).trim_matches('`')
            );
            self.report.error(Fault::new(node.at, text));
            return None;
        }

        self.choice(key, known)
    }

    fn in_range<T>(&self, key: &'static str, least: T, most: T) -> Option<T>
    where
        T: FromStr + PartialOrd + Display,
    {
        let number: T = self.number(key)?;
        let expected = format!("a number from {least} to {most}");
        self.value(key, &expected, |_| {
            (least..=most).contains(&number).then_some(number)
        })
    }

    /// Reads a number of microseconds, or a duration such as `50ms`.
    fn micros(&self, key: &'static str) -> Option<u64> {
        let micros: Option<u64> = self.text(key)?.parse().ok();
        micros.or_else(|| self.duration(key)?.as_micros().try_into().ok())
    }

    /// Reads a quota in microseconds. -1 means that there is no limit.
    fn quota(&self, key: &'static str) -> Option<i64> {
        match self.node(key)?.as_text() {
            Some("-1") => Some(-1),
            Some(_) | None => self.micros(key)?.try_into().ok(),
        }
    }

    fn swap(&self, key: &'static str) -> Option<Swap> {
        match self.node(key)?.as_text() {
            Some("-1") => Some(Swap::Unlimited),
            Some(_) | None => self.bytes(key).map(Swap::Bytes),
        }
    }
}
