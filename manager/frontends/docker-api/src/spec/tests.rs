//! A spec must come back from Docker's format unchanged, even through a client that drops fields.

use super::*;
use crate::render;
use client::views::ServiceView;
use common::config::{ConfigKind, ConfigRef};
use common::container::{
    Access, BindMount, HealthCheck, MissingPath, Mount, MountSource, Probe, VolumeMount,
};
use common::service::Service;
use common::status::{Progress, ServiceStatus};
use common::{ConfigId, NetworkId, ServiceId, Stamp, Version};
use docker_socket::ApiVersion;
use serde_json::{Value, json};
use std::time::Duration;

/// Has a setting that Docker lacks in each list and section.
fn sample() -> ServiceSpec {
    let name = |text: &str| text.parse().unwrap();
    let mut container = ContainerSpec::of_image("app:1".parse().unwrap());

    container.entrypoint = Some(Vec::new());
    container.kernel.privileged = true;
    container.kernel.security_options = vec![
        "no-new-privileges:true".to_owned(),
        "apparmor=mine".to_owned(),
    ];
    container.health = Some(HealthCheck::Enabled(Probe {
        interval: Some(Duration::from_secs(9)),
        start_period: Some(Duration::ZERO),
        start_interval: Some(Duration::from_secs(1)),
        ..Probe::default()
    }));
    container.config_refs = vec![
        ConfigRef::of(ConfigId(1), ConfigKind::Secret, name("password")),
        ConfigRef::of(ConfigId(2), ConfigKind::Files, name("html")),
        ConfigRef::of(ConfigId(3), ConfigKind::Config, name("settings")),
    ];

    let bind = MountSource::Bind(BindMount {
        missing: MissingPath::Create,
        is_relative: true,
        ..BindMount::of_path("/srv/app")
    });
    let volume = MountSource::Volume(VolumeMount {
        name: Some("data".to_owned()),
        subpath: Some("app".to_owned()),
        ..VolumeMount::default()
    });
    for (target, source) in [("/b", bind), ("/a", volume)] {
        container.mounts.push(Mount {
            target: target.to_owned(),
            access: Access::ReadWrite,
            source,
        });
    }

    let mut task = TaskSpec::of_container(container);
    task.at_most_one = true;
    for (id, network) in [(7, "back"), (8, INGRESS)] {
        let attachment = Attachment {
            network: Some(NetworkId(id)),
            priority: 3,
            ..Attachment::default()
        };
        task.networks.insert(network.to_owned(), attachment);
    }

    let mut spec = ServiceSpec::new(name("web"), Mode::Replicated { replicas: 1 }, task);
    spec.no_rebalance = true;
    spec.update.progress_deadline = Duration::from_secs(7);
    spec.ports.push(Port {
        target: 80,
        published: Some(8080),
        protocol: Protocol::Tcp,
        mode: PortMode::Ingress,
        host_ip: None,
        ipv6: false,
        allowed_sources: vec!["192.168.1.0/24".parse().unwrap()],
    });
    spec
}

fn in_dockers_format(spec: &ServiceSpec) -> Value {
    let view = ServiceView {
        service: Service::new(ServiceId(1), spec.clone(), Version(1), Stamp::default()),
        status: ServiceStatus {
            running: 0,
            desired: 0,
            completed: 0,
            converged: 0,
            stopping: 0,
            progress: Progress::Converged,
        },
    };
    render::service(&view, &[])["Spec"].take()
}

fn read(current: &ServiceSpec, document: &Value, minor: u32) -> ServiceSpec {
    let fields = Fields::new(document, Some(ApiVersion(minor))).unwrap();
    updated(current, fields).unwrap()
}

#[test]
fn a_spec_that_comes_back_changes_nothing() {
    let spec = sample();
    assert_eq!(read(&spec, &in_dockers_format(&spec), 50), spec);
}

#[test]
fn an_old_client_removes_no_newer_setting() {
    let spec = sample();
    let mut document = in_dockers_format(&spec);

    let container = &mut document["TaskTemplate"]["ContainerSpec"];
    container["Privileges"] = Value::Null;
    container["Healthcheck"] = json!({ "Interval": 9_000_000_000_u64 });
    container["Mounts"] = json!([
        { "Type": "volume", "Source": "data", "Target": "/a" },
        { "Type": "bind", "Source": "/srv/app", "Target": "/b" },
    ]);

    assert_eq!(read(&spec, &document, 41), spec);
    assert_ne!(read(&spec, &document, 50), spec);
}

#[test]
fn changed_items_keep_the_settings_that_docker_lacks() {
    let spec = sample();
    let mut document = in_dockers_format(&spec);
    document["EndpointSpec"]["Ports"] = json!([{ "TargetPort": 80, "PublishedPort": 9090 }]);
    let container = &mut document["TaskTemplate"]["ContainerSpec"];
    container["Mounts"][0]["Target"] = "/c".into();
    container["Secrets"] = Value::Null;

    let mut expected = spec.clone();
    expected.ports[0].published = Some(9090);
    let container = &mut Arc::make_mut(&mut expected.task).container;
    container.mounts[0].target = "/c".to_owned();
    container.config_refs.remove(0);

    assert_eq!(read(&spec, &document, 50), expected);
}

#[test]
fn a_restricted_port_is_not_replaced_by_an_open_one() {
    let spec = sample();
    let mut document = in_dockers_format(&spec);
    document["EndpointSpec"]["Ports"] = json!([{ "TargetPort": 81, "PublishedPort": 9090 }]);

    let error = updated(&spec, Fields::new(&document, None).unwrap()).unwrap_err();
    assert!(error.to_string().starts_with("invalid `Ports`"), "{error}");
}

#[test]
fn the_labels_of_skep_stay() {
    let mut spec = sample();
    let document = in_dockers_format(&spec);
    let label = common::service::STACK_DIRECTORY_LABEL.to_owned();
    spec.labels.insert(label, "/srv/app".to_owned());

    assert_eq!(read(&spec, &document, 50), spec);
}

#[test]
fn wrong_requests_name_the_field() {
    let cases = [
        (json!({}), "`Image` is missing"),
        (json!({ "Image": "app", "Env": "A=1" }), "invalid `Env`"),
        (json!({ "Image": "app", "Mounts": [7] }), "invalid `Mounts`"),
        (
            json!({ "image": "app", "mounts": [{ "type": "npipe", "target": "/a" }] }),
            "skep does not support `Type`",
        ),
    ];
    for (container, expected) in cases {
        let document = json!({ "TaskTemplate": { "ContainerSpec": container } });
        let error = new(Fields::new(&document, None).unwrap(), 0).unwrap_err();

        assert!(error.to_string().starts_with(expected), "{error}");
    }
}
