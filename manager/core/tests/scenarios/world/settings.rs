//! Parses the settings of services in a scenario.

use common::container::{
    Access, BindMount, ContainerNetwork, Device, DeviceChoice, DeviceRequest, ImageShare, Mount,
    MountSource, VolumeMount,
};
use common::formats::units::{parse_bytes, parse_duration};
use common::network::{Port, PortMode, Protocol};
use common::node::resources::GenericResources;
use common::service::update::{FailureAction, Ratio, UpdateOrder, UpdatePolicy};
use common::service::{
    Dependency, DependencyCondition, Mode, RestartCondition, ServiceSpec, TaskSpec,
};
use common::volume::VolumePolicy;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A fixed delay separates a failure from the restart in the output.
const FIXED_RESTART_DELAY: Duration = Duration::from_secs(5);

pub(super) fn configure(spec: &mut ServiceSpec, settings: &[&str]) {
    let given = pairs(settings);
    if given.contains_key("keep-unhealthy") {
        spec.on_unhealthy = common::service::OnUnhealthy::Keep;
    }
    let get = |key: &str| given.get(key).copied();
    let duration = |key: &str| get(key).map(|it| parse_duration(it).expect("a duration"));
    let number = |key: &str| get(key).map(|it| it.parse::<u32>().expect("a number"));
    if let (Some(new), Mode::Replicated { replicas }) = (number("replicas"), &mut spec.mode) {
        *replicas = new;
    }
    if let Some(needs) = get("needs") {
        spec.depends_on = needs.split(',').map(dependency).collect();
    }
    if let Some(published) = number("port") {
        let published = u16::try_from(published).ok();
        let protocol = Protocol::Tcp;
        let mode = if given.contains_key("host-ip") {
            PortMode::Host
        } else {
            PortMode::Ingress
        };
        let host_ip = get("host-ip").map(|it| it.parse().expect("an address"));
        spec.ports = vec![Port {
            target: 80,
            published,
            protocol,
            mode,
            host_ip,
            ipv6: false,
            allowed_sources: Vec::new(),
        }];
    }
    if let Some(stack) = get("stack") {
        spec.stack = Some(stack.parse().expect("a name"));
    }
    configure_update(&mut spec.update, &given);
    spec.rollback = UpdatePolicy {
        on_failure: FailureAction::Pause,
        ..spec.update.clone()
    };
    let task = Arc::make_mut(&mut spec.task);
    task.container.image = get("image").map_or(task.container.image.clone(), |it| {
        it.parse().expect("an image")
    });
    if let Some(driver) = get("gpu") {
        task.container.kernel.device_requests = vec![DeviceRequest {
            capabilities: vec!["gpu".to_owned()],
            driver: Some(driver.to_owned()),
            choice: DeviceChoice::All,
            options: BTreeMap::new(),
        }];
    }
    if given.contains_key("host-network") {
        task.container.network = ContainerNetwork::Host;
    }
    if let Some(share) = get("share") {
        let known = ImageShare::VALUES.iter().find(|(word, _)| *word == share);
        task.container.image_share = known.expect("an image share").1;
    }
    if get("pull") == Some("always") {
        task.container.pull_policy = common::container::PullPolicy::Always;
    }
    if get("pull") == Some("never") {
        task.container.pull_policy = common::container::PullPolicy::Never;
    }
    if let Some(mode) = get("network") {
        task.container.network = ContainerNetwork::parse_mode(mode).expect("a network mode");
    }
    if let Some(reserve) = get("reserve") {
        task.reservations.memory_bytes = parse_bytes(reserve).expect("a size");
    }
    task.generic.extend(generic(get("generic")));
    if let Some(mounts) = get("volume") {
        task.container.mounts.clear();
        task.volume_policies.clear();
        mounts.split(',').for_each(|it| add_mount(task, it));
    }
    task.container
        .kernel
        .devices
        .extend(get("device").map(|path| Device {
            source: path.to_owned(),
            target: path.to_owned(),
            permissions: "rw".to_owned(),
        }));
    if let Some(constraint) = get("constraint") {
        task.constraints = vec![constraint.parse().expect("a constraint")];
    }
    if let Some(labels) = get("spread") {
        task.spread = labels.split(',').map(str::to_owned).collect();
    }
    task.replicas_max_per_node = number("max-per-node").or(task.replicas_max_per_node);
    task.restart.condition = match get("restart") {
        Some("none") => RestartCondition::Never,
        Some("on-failure") => RestartCondition::OnFailure,
        Some("any") => RestartCondition::Any,
        None => task.restart.condition,
        Some(other) => panic!("no such condition: {other}"),
    };
    task.restart.delay = match get("delay") {
        Some("default") => None,
        Some(_) => duration("delay"),
        None => task.restart.delay.or(Some(FIXED_RESTART_DELAY)),
    };
    task.restart.attempts_max = number("attempts").or(task.restart.attempts_max);
    task.restart.window = duration("window").unwrap_or(task.restart.window);
    task.at_most_one |= given.contains_key("at-most-one");
    let scratch = given.get("scratch").map(|it| (*it).to_owned());
    task.volume_policies
        .extend(scratch.map(|it| (it, VolumePolicy::None)));
    for (word, policy) in [
        ("strict", VolumePolicy::Strict),
        ("shared", VolumePolicy::Shared),
    ] {
        let source = given.get(word).map(|it| (*it).to_owned());
        task.volume_policies.extend(source.map(|it| (it, policy)));
    }
    let excluded = given.get("no-backup").map(|it| (*it).to_owned());
    task.backup.excluded.extend(excluded);
    task.force = number("force").map_or(task.force, u64::from);
}

/// Parses `data`, `/srv/db`, `./db` or `anonymous`, which may be followed by `:ro` or by a policy.
/// Volumes whose name starts with `plugin` have a driver.
fn add_mount(task: &mut TaskSpec, text: &str) {
    let (given, option) = text.split_once(':').unwrap_or((text, ""));
    let is_relative = given.starts_with("./");
    let name = if is_relative { &given[1..] } else { given };
    let source = if name.starts_with('/') {
        MountSource::Bind(BindMount {
            is_relative,
            ..BindMount::of_path(name)
        })
    } else {
        let name = Some(name.to_owned()).filter(|it| it != "anonymous");
        let driver = given.starts_with("plugin").then(|| "storage".to_owned());
        let options = given
            .starts_with("bound")
            .then(|| common::volume::options_to_bind("/mnt/usb/db"));
        MountSource::Volume(VolumeMount {
            name,
            driver,
            options: options.unwrap_or_default(),
            ..VolumeMount::default()
        })
    };

    let target = format!("/data{}", task.container.mounts.len() + 1);
    let access = if option == "ro" {
        Access::ReadOnly
    } else {
        Access::ReadWrite
    };
    task.container.mounts.push(Mount {
        target,
        access,
        source,
    });

    let policy = VolumePolicy::VALUES
        .iter()
        .find(|(word, _)| *word == option);
    task.volume_policies
        .extend(policy.map(|(_, it)| (name.to_owned(), *it)));
}

/// Parses `gpu:2`.
pub(super) fn generic(given: Option<&str>) -> GenericResources {
    let pair = given.and_then(|it| it.split_once(':'));
    pair.map(|(kind, it)| (kind.to_owned(), it.parse().expect("a number")))
        .into_iter()
        .collect()
}

/// Parses `db`, `db:healthy`, `migrate:complete`, or `cache?` for an optional dependency.
fn dependency(text: &str) -> Dependency {
    let (text, required) = text
        .strip_suffix('?')
        .map_or((text, true), |it| (it, false));
    let (name, condition) = match text.split_once(':') {
        None => (text, DependencyCondition::Started),
        Some((name, "healthy")) => (name, DependencyCondition::Healthy),
        Some((name, "complete")) => (name, DependencyCondition::CompletedSuccessfully),
        Some(other) => panic!("no such condition: {other:?}"),
    };
    Dependency {
        service: name.parse().expect("a name"),
        condition,
        required,
    }
}

fn configure_update(policy: &mut UpdatePolicy, given: &BTreeMap<&str, &str>) {
    let get = |key: &str| given.get(key).copied();
    let duration = |key: &str| get(key).map(|it| parse_duration(it).expect("a duration"));
    policy.parallelism =
        get("parallelism").map_or(policy.parallelism, |it| it.parse().expect("a number"));
    policy.order = match get("order") {
        Some("start-first") => UpdateOrder::StartFirst,
        Some("stop-first") => UpdateOrder::StopFirst,
        None => policy.order,
        Some(other) => panic!("no such order: {other}"),
    };
    policy.on_failure = match get("action") {
        Some("pause") => FailureAction::Pause,
        Some("continue") => FailureAction::Continue,
        Some("rollback") => FailureAction::Rollback,
        None => policy.on_failure,
        Some(other) => panic!("no such action: {other}"),
    };
    let ratio = get("ratio").map(|it| it.parse().expect("a number"));
    policy.failure_ratio_max = ratio.map_or(policy.failure_ratio_max, |it| {
        Ratio::from_share(it).expect("a share")
    });
    policy.monitor = duration("monitor").unwrap_or(policy.monitor);
    policy.delay = duration("update-delay").unwrap_or(policy.delay);
    policy.progress_deadline = duration("deadline").unwrap_or(policy.progress_deadline);
}

pub(super) fn pairs<'a>(settings: &[&'a str]) -> BTreeMap<&'a str, &'a str> {
    settings
        .iter()
        .map(|it| it.split_once('=').unwrap_or((it, "")))
        .collect()
}
