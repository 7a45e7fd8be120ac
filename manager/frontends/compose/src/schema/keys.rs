//! The tables of keys. Each table is one kind of mapping in a compose file.

use super::Key::{Flag, Ignored, List, Mapping, Named, Refused, Value};
use super::{Key, Object};

const fn object(name: &'static str) -> Object {
    Object {
        name,
        keys: &[],
        options: &[],
    }
}

impl Object {
    const fn with(self, keys: &'static [(&'static str, Key)]) -> Object {
        Object { keys, ..self }
    }
}

const WINDOWS: &str = "it only applies to Windows containers";
const INTERFACES: &str = "skep configures the network interfaces of containers";
const MODELS: Key = Refused("run the model as a service with an `image`");
const MANAGER_STORE: &str = "the managers store the secrets";

pub(crate) static TOP: Object = object("a compose file").with(&[
    ("version name x-context", Value),
    ("x-standby", Mapping(&STANDBY)),
    ("include", List(&INCLUDE)),
    ("services", Named(&SERVICE)),
    ("networks", Named(&NETWORK)),
    ("volumes", Named(&VOLUME)),
    ("configs", Named(&CONFIG)),
    ("secrets", Named(&SECRET)),
    ("models", MODELS),
]);

pub(crate) static INCLUDE: Object =
    object("an `include` entry").with(&[("path project_directory env_file", Value)]);

static NETWORK: Object = object("a network").with(&[
    ("name driver driver_opts labels", Value),
    ("attachable internal enable_ipv4 enable_ipv6", Flag),
    ("external", Mapping(&EXTERNAL)),
    ("ipam", Mapping(&IPAM)),
]);

static EXTERNAL: Object = object("`external`").with(&[("name", Value)]);

static IPAM: Object = object("`ipam`").with(&[("driver options", Value), ("config", List(&POOL))]);

static POOL: Object =
    object("`ipam.config`").with(&[("subnet gateway ip_range aux_addresses", Value)]);

static VOLUME: Object = object("a volume").with(&[
    ("name driver driver_opts labels x-volume-policy", Value),
    ("x-backup", Flag),
    ("external", Mapping(&EXTERNAL)),
    ("x-standby", Mapping(&STANDBY)),
]);

static STANDBY: Object = object("`x-standby`").with(&[(
    "copies every max_pause failover failover_after max_loss",
    Value,
)]);

static DOMAIN: Object = object("a domain").with(&[
    (
        "name port path redirect_from protocol allow idle_timeout",
        Value,
    ),
    ("strip_path hsts", Flag),
    ("tls", Mapping(&DOMAIN_TLS)),
    ("auth", Mapping(&DOMAIN_AUTH)),
]);

static DOMAIN_AUTH: Object = object("`auth`").with(&[("basic forward", Value)]);

static DOMAIN_TLS: Object = object("`tls`").with(&[("secret", Value)]);

static CONFIG: Object = object("a config").with(&[
    ("name file environment content labels", Value),
    ("external", Mapping(&EXTERNAL)),
    ("template_driver", Value),
]);

static SECRET: Object = object("a secret").with(&[
    ("name file environment content labels x-generate", Value),
    ("external", Mapping(&EXTERNAL)),
    ("driver", Refused(MANAGER_STORE)),
    ("driver_opts", Ignored(MANAGER_STORE)),
    ("template_driver", Value),
]);

/// The keys of a service that `read::options` reads.
const OPTIONS: &[(&str, Key)] = &[
    (
        "pull_policy x-image-share x-docker-api platform entrypoint command",
        Value,
    ),
    ("environment labels annotations hostname domainname", Value),
    (
        "working_dir user group_add stop_signal stop_grace_period",
        Value,
    ),
    ("dns dns_search dns_opt extra_hosts cap_add cap_drop", Value),
    (
        "security_opt device_cgroup_rules pid ipc uts userns_mode",
        Value,
    ),
    (
        "cgroup cgroup_parent runtime storage_opt sysctls shm_size",
        Value,
    ),
    (
        "oom_score_adj memswap_limit mem_swappiness cpu_shares",
        Value,
    ),
    (
        "cpu_period cpu_quota cpu_rt_period cpu_rt_runtime cpuset",
        Value,
    ),
    (
        "init tty stdin_open read_only privileged oom_kill_disable",
        Flag,
    ),
];

pub(super) static SERVICE: Object = Object {
    name: "a service",
    options: OPTIONS,
    keys: &[
        (
            "image container_name profiles scale restart x-before-update x-before-backup",
            Value,
        ),
        ("cpus mem_limit mem_reservation pids_limit", Value),
        (
            "expose label_file links network_mode tmpfs volumes_from",
            Value,
        ),
        ("x-on-unhealthy", Value),
        ("x-at-most-one x-no-rebalance", Flag),
        ("x-domain", List(&DOMAIN)),
        ("x-scale", Mapping(&AUTOSCALE)),
        ("x-schedule", Mapping(&SCHEDULE)),
        ("build", Mapping(&BUILD)),
        ("configs secrets", List(&CONFIG_REF)),
        ("depends_on", Named(&DEPENDENCY)),
        ("deploy", Mapping(&DEPLOY)),
        ("devices", List(&DEVICE)),
        ("env_file", List(&ENV_FILE)),
        ("extends", Mapping(&EXTENDS)),
        ("gpus", List(&DEVICE_REQUEST)),
        ("healthcheck", Mapping(&HEALTHCHECK)),
        ("logging", Mapping(&LOGGING)),
        ("networks", Named(&ATTACHMENT)),
        ("ports", List(&PORT)),
        ("ulimits", Named(&ULIMIT)),
        ("volumes", List(&MOUNT)),
        ("attach", Ignored("it only applies to `docker compose up`")),
        ("blkio_config", Ignored("disk I/O limits are not supported")),
        ("cpu_count cpu_percent isolation", Ignored(WINDOWS)),
        ("credential_spec", Refused(WINDOWS)),
        (
            "develop",
            Ignored("it only applies to `docker compose watch`"),
        ),
        (
            "external_links",
            Refused("connect to containers outside the stack through an external network"),
        ),
        ("mac_address", Ignored(INTERFACES)),
        ("models", MODELS),
        (
            "post_start pre_stop",
            Refused("run the command in the container's entrypoint"),
        ),
        ("provider", Refused("skep runs containers only")),
        (
            "pull_refresh_after",
            Ignored("images are checked only when the service is deployed"),
        ),
        (
            "use_api_socket",
            Refused("bind-mount /var/run/docker.sock instead"),
        ),
        (
            "volume_driver",
            Refused("set `driver` under the top-level `volumes`"),
        ),
        (
            "x-allow-from",
            Refused("set it in an item of `ports`, beside `target` and `published`"),
        ),
    ],
};

static AUTOSCALE: Object = object("`x-scale`").with(&[("min max cpu requests down_delay", Value)]);

static SCHEDULE: Object =
    object("`x-schedule`").with(&[("cron timezone overlap missed keep", Value)]);

static BUILD: Object = object("`build`").with(&[
    (
        "context dockerfile dockerfile_inline args target labels platforms tags network",
        Value,
    ),
    ("no_cache pull", Flag),
    ("secrets", List(&BUILD_SECRET)),
    (
        "additional_contexts",
        Ignored("copy the files into the context"),
    ),
    (
        "cache_from cache_to",
        Ignored("each node has its own build cache"),
    ),
    (
        "entitlements privileged",
        Ignored("builds have no additional privileges"),
    ),
    (
        "extra_hosts shm_size ulimits",
        Ignored("image builds do not support it"),
    ),
    ("isolation", Ignored(WINDOWS)),
    ("no_cache_filter", Ignored("use `no_cache` for all stages")),
    ("provenance sbom", Ignored("images have no attestations")),
    (
        "ssh",
        Ignored("pass the key as one of the build's `secrets`"),
    ),
]);

static BUILD_SECRET: Object = object("a secret of a build").with(&[
    ("source target", Value),
    (
        "uid gid mode",
        Ignored("set it in the Dockerfile's `RUN --mount`"),
    ),
]);

static CONFIG_REF: Object =
    object("a secret or config reference").with(&[("source target uid gid mode", Value)]);

static DEPENDENCY: Object = object("a dependency").with(&[
    ("condition", Value),
    ("required", Flag),
    (
        "restart",
        Ignored("a service does not restart with its dependencies"),
    ),
]);

static DEVICE: Object =
    object("a device").with(&[("source target permissions x-volume-policy", Value)]);

static ENV_FILE: Object =
    object("an `env_file`").with(&[("path format", Value), ("required", Flag)]);

static EXTENDS: Object = object("`extends`").with(&[("service file", Value)]);

static HEALTHCHECK: Object = object("a health check").with(&[
    (
        "test interval timeout retries start_period start_interval",
        Value,
    ),
    ("disable", Flag),
]);

static LOGGING: Object = object("`logging`").with(&[("driver options", Value)]);

static ATTACHMENT: Object = object("the network of a service").with(&[
    ("aliases ipv4_address priority", Value),
    ("ipv6_address", Ignored("tasks have IPv4 addresses only")),
    (
        "driver_opts gw_priority interface_name link_local_ips mac_address",
        Ignored(INTERFACES),
    ),
]);

static PORT: Object = object("a port").with(&[
    ("target published host_ip protocol mode x-allow-from", Value),
    (
        "app_protocol",
        Ignored("traffic is forwarded unchanged for all protocols"),
    ),
    ("name", Ignored("it is only a description")),
]);

static ULIMIT: Object = object("a ulimit").with(&[("soft hard", Value)]);

static MOUNT: Object = object("a mount").with(&[
    ("type source target", Value),
    ("read_only", Flag),
    ("bind", Mapping(&BIND)),
    ("volume", Mapping(&VOLUME_MOUNT)),
    ("tmpfs", Mapping(&TMPFS)),
    ("consistency", Ignored("it only applies to macOS")),
    ("image", Refused("copy the files into a volume")),
]);

static BIND: Object = object("`bind`").with(&[
    ("propagation x-volume-policy", Value),
    ("create_host_path x-this-node x-backup", Flag),
    ("x-standby", Mapping(&STANDBY)),
    (
        "recursive",
        Ignored("mounts below the directory are always included"),
    ),
    ("selinux", Ignored("SELinux relabeling is not supported")),
]);

static VOLUME_MOUNT: Object = object("`volume`").with(&[
    ("subpath", Value),
    ("nocopy", Flag),
    (
        "labels",
        Ignored("set `labels` under the top-level `volumes`"),
    ),
]);

static TMPFS: Object = object("`tmpfs`").with(&[("size mode", Value)]);

pub(super) static DEPLOY: Object = object("`deploy`").with(&[
    ("mode replicas labels endpoint_mode", Value),
    ("placement", Mapping(&PLACEMENT)),
    ("resources", Mapping(&RESOURCES)),
    ("restart_policy", Mapping(&RESTART_POLICY)),
    ("update_config rollback_config", Mapping(&UPDATE)),
]);

static PLACEMENT: Object = object("`placement`").with(&[
    ("constraints max_replicas_per_node", Value),
    ("preferences", List(&PREFERENCE)),
]);

static PREFERENCE: Object = object("a placement preference").with(&[("spread", Value)]);

static RESOURCES: Object = object("`resources`").with(&[
    ("limits", Mapping(&LIMITS)),
    ("reservations", Mapping(&RESERVATIONS)),
]);

static LIMITS: Object = object("`limits`").with(&[("cpus memory pids", Value)]);

static RESERVATIONS: Object = object("`reservations`").with(&[
    ("cpus memory", Value),
    ("generic_resources", List(&GENERIC)),
    ("devices", List(&DEVICE_REQUEST)),
]);

static GENERIC: Object =
    object("a generic resource").with(&[("discrete_resource_spec", Mapping(&DISCRETE))]);

static DISCRETE: Object = object("`discrete_resource_spec`").with(&[("kind value", Value)]);

static DEVICE_REQUEST: Object =
    object("a device request").with(&[("capabilities count device_ids driver options", Value)]);

static RESTART_POLICY: Object =
    object("`restart_policy`").with(&[("condition delay max_attempts window", Value)]);

static UPDATE: Object = object("`update_config` or `rollback_config`").with(&[(
    "parallelism delay failure_action monitor max_failure_ratio order",
    Value,
)]);
