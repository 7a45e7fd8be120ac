//! The options of containers that need only their own key.

use super::fields::{Fields, parse_address};
use crate::problem::{Fault, quote};
use crate::schema::Key;
use crate::shell_words;
use crate::yaml_node::Value;
use common::container::{
    CgroupNamespace, ContainerSpec, HostAddress, ImageShare, IpcNamespace, PidNamespace,
    PullPolicy, STOP_GRACE_DEFAULT, Swap, UserNamespace, UtsNamespace,
};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::IpAddr;
use std::str::FromStr;

/// Defines `read`, which calls a method of `Fields` for each option, and adds the keys to the
/// schema.
macro_rules! options {
    (@key flag) => { Key::Flag };
    (@key is_set) => { Key::Flag };
    (@key $method:ident) => { Key::Value };
    ($($($field:ident).+ = $method:ident($key:literal $(, $argument:expr)*);)*) => {
        pub(crate) const OPTIONS: &[(&str, Key)] = &[$(($key, options!(@key $method))),*];

        pub(super) fn read(fields: &Fields<'_>, container: &mut ContainerSpec) {
            $(container.$($field).+ = fields.$method($key $(, $argument)*);)*
        }
    };
}

// A new option is one line here.
options! {
    pull_policy = pull_policy("pull_policy");
    image_share = choice_or_default("x-image-share", ImageShare::VALUES);
    platform = parsed("platform");
    entrypoint = command("entrypoint");
    args = command("command");
    env = environment("environment");
    labels = pairs("labels");
    annotations = pairs("annotations");
    hostname = non_empty_text("hostname");
    domain_name = non_empty_text("domainname");
    workdir = non_empty_text("working_dir");
    user = non_empty_text("user");
    groups = texts("group_add");
    stop_signal = non_empty_text("stop_signal");
    stop_grace = duration_or("stop_grace_period", STOP_GRACE_DEFAULT);
    init = flag("init");
    tty = is_set("tty");
    stdin_open = is_set("stdin_open");
    read_only = is_set("read_only");
    dns.servers = parsed_list("dns", parse_address);
    dns.search = texts("dns_search");
    dns.options = texts("dns_opt");
    extra_hosts = extra_hosts("extra_hosts");
    kernel.privileged = is_set("privileged");
    kernel.capabilities_added = texts("cap_add");
    kernel.capabilities_dropped = texts("cap_drop");
    kernel.security_options = texts("security_opt");
    kernel.device_cgroup_rules = texts("device_cgroup_rules");
    kernel.pid = namespace("pid", PidNamespace::VALUES);
    kernel.ipc = namespace("ipc", IpcNamespace::VALUES);
    kernel.uts = namespace("uts", UtsNamespace::VALUES);
    kernel.user_namespace = namespace("userns_mode", UserNamespace::VALUES);
    kernel.cgroup = namespace("cgroup", CgroupNamespace::VALUES);
    kernel.cgroup_parent = non_empty_text("cgroup_parent");
    kernel.runtime = non_empty_text("runtime");
    kernel.storage_options = pairs("storage_opt");
    kernel.sysctls = pairs("sysctls");
    kernel.shm_bytes = bytes("shm_size");
    kernel.oom_kill_disable = is_set("oom_kill_disable");
    kernel.oom_score_adjustment = in_range("oom_score_adj", -1000, 1000);
    kernel.memory_swap = swap("memswap_limit");
    kernel.memory_swappiness = in_range("mem_swappiness", 0, 100);
    kernel.cpu_shares = number("cpu_shares");
    kernel.cpu_period_micros = micros("cpu_period");
    kernel.cpu_quota_micros = quota("cpu_quota");
    kernel.cpu_realtime_period_micros = micros("cpu_rt_period");
    kernel.cpu_realtime_runtime_micros = micros("cpu_rt_runtime");
    kernel.cpu_set = non_empty_text("cpuset");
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

    /// A string is split into words like in a shell. A list is used unchanged.
    pub(super) fn command(&self, key: &'static str) -> Option<Vec<String>> {
        let node = self.node(key)?;
        match &node.value {
            Value::Text(text) => self
                .report
                .ok(shell_words::split(&text.text).map_err(|reason| {
                    Fault::new(
                        node.at,
                        format!("`{key}`: {reason} in {}", quote(&text.text)),
                    )
                })),
            Value::List(_) => Some(self.texts(key)),
            Value::Null | Value::Map(_) => {
                self.wrong(node, key, "a string or a list of strings");
                None
            }
        }
    }

    fn environment(&self, key: &'static str) -> Vec<String> {
        self.pairs(key)
            .into_iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect()
    }

    fn extra_hosts(&self, key: &'static str) -> BTreeMap<String, Vec<HostAddress>> {
        let hosts = self
            .map(key, "a list or mapping of hosts to IP addresses")
            .iter();
        let addresses = hosts.map(|(host, entry)| {
            let addresses = entry
                .node
                .as_list()
                .unwrap_or_default()
                .iter()
                .filter_map(|item| {
                    let text = item.as_text().unwrap_or_default();
                    if text == "host-gateway" {
                        return Some(HostAddress::HostGateway);
                    }
                    let address = text
                        .trim_matches(['[', ']'])
                        .parse::<IpAddr>()
                        .map(HostAddress::Ip);
                    self.report.ok(address.map_err(|_| {
                        let text =
                            format!("{} is not an IP address or `host-gateway`", quote(text));
                        Fault::new(item.at, text)
                    }))
                });
            (host.clone(), addresses.collect())
        });
        addresses.collect()
    }

    /// A namespace mode. An empty value gives the container its own namespace.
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

    /// A number of microseconds, or a duration such as `50ms`.
    fn micros(&self, key: &'static str) -> Option<u64> {
        let micros: Option<u64> = self.text(key)?.parse().ok();
        micros.or_else(|| self.duration(key)?.as_micros().try_into().ok())
    }

    /// Microseconds, or -1 for no limit.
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
