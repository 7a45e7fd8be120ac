//! Tests of the conversion of services, nodes, tasks and assignments.

mod container;

use super::Malformed;
use crate::v1;
use common::container::ContainerSpec;
use common::image::platform::Platform;
use common::network::{Attachment, EndpointMode, Port, PortMode, Protocol, PublicKey};
use common::node::resources::Resources;
use common::node::{
    Availability, DownReason, Engine, NodeDescription, NodeKind, NodeSpec, NodeState, NodeStatus,
    Role, UnsupportedLimit,
};
use common::service::autoscaling::{Autoscale, AutoscalingState};
use common::service::rebalancing::RebalancingState;
use common::service::schedule::{Schedule, ScheduleState};
use common::service::update::{
    FailureAction, Ratio, Update, UpdateFailure, UpdateOrder, UpdatePolicy, UpdateState,
};
use common::service::{
    Dependency, DependencyCondition, Mode, PreviousVersion, RestartCondition, RestartPolicy,
    Service, ServiceEndpoint, ServicePhase, ServiceSpec, TaskSpec,
};
use common::status::{Progress, ServiceStatus, TaskView};
use common::task::assignment::{Assignment, AssignmentSet};
use common::task::{DesiredState, Failure, Observation, Slot, TaskState};
use common::volume::standby::{FailoverMode, StandbyPolicy};
use common::volume::{VolumeInstance, VolumeName, VolumePolicy};
use common::{NetworkId, NodeId, ServiceId, Stamp, TaskId, Timestamp, Version, WallTime};
use container::full_container;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

fn round_trips<W, T>(value: &T)
where
    W: prost::Message + Default + for<'a> From<&'a T>,
    T: TryFrom<W> + PartialEq + Debug,
    T::Error: Debug,
{
    let bytes = W::from(value).encode_to_vec();
    let wire = W::decode(bytes.as_slice()).expect("a valid message");
    assert_eq!(&T::try_from(wire).expect("a valid value"), value);
}

fn labels(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs
        .iter()
        .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
        .collect()
}

fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

const STAMP: Stamp = Stamp {
    at: Timestamp(7),
    wall: WallTime(1_700_000_000_123),
};

fn plain_task_spec() -> TaskSpec {
    TaskSpec::of_container(ContainerSpec::of_image(
        "redis:7".parse().expect("an image"),
    ))
}

fn full_task_spec() -> TaskSpec {
    TaskSpec {
        container: full_container(),
        limits: Resources {
            cpu_nanos: 1,
            memory_bytes: 2,
        },
        reservations: Resources {
            cpu_nanos: 3,
            memory_bytes: 4,
        },
        restart: RestartPolicy {
            condition: RestartCondition::OnFailure,
            delay: Some(Duration::from_secs(1)),
            attempts_max: Some(0),
            window: Duration::from_secs(2),
        },
        constraints: vec!["node.labels.zone!=west".parse().expect("a constraint")],
        replicas_max_per_node: Some(2),
        spread: words("node.labels.zone node.labels.rack"),
        pids_max: Some(100),
        at_most_one: true,
        networks: full_networks(),
        backup: common::backup::BackupPolicy {
            excluded: ["cache".to_owned()].into(),
            before: words("pg_dumpall -f all.sql"),
        },
        standby_policies: [(
            "data".to_owned(),
            StandbyPolicy {
                failover: FailoverMode::Auto,
                max_loss: Some(Duration::from_secs(90)),
                ..StandbyPolicy::default()
            },
        )]
        .into(),
        volume_policies: [
            ("data".to_owned(), VolumePolicy::Strict),
            ("nas".to_owned(), VolumePolicy::Shared),
            ("scratch".to_owned(), VolumePolicy::None),
        ]
        .into(),
        generic: [("gpu".to_owned(), 2)].into(),
        host_ports: vec![Port {
            target: 80,
            published: Some(8080),
            protocol: Protocol::Tcp,
            mode: PortMode::Host,
            host_ip: Some([127, 0, 0, 1].into()),
            ipv6: false,
            allowed_sources: vec!["192.168.1.0/24".parse().expect("a subnet")],
        }],
        force: 7,
    }
}

fn full_networks() -> BTreeMap<String, Attachment> {
    let attachment = Attachment {
        network: Some(NetworkId(5)),
        aliases: words("web www"),
        links: [("db".to_owned(), "shop_store".parse().expect("a name"))].into(),
        ipv4_address: Some([10, 0, 0, 2].into()),
        ipv6_address: Some("fd00::2".parse().expect("an address")),
        priority: -5,
        driver_options: labels(&[("a", "b")]),
    };
    let plain = ("shop_default".to_owned(), Attachment::default());
    [("front".to_owned(), attachment), plain].into()
}

fn addresses() -> BTreeMap<NetworkId, IpAddr> {
    [(NetworkId(u64::MAX), [10, 1, 0, 2].into())].into()
}

fn ports() -> Vec<Port> {
    let port = |protocol, mode| Port {
        target: 80,
        published: Some(u16::MAX),
        protocol,
        mode,
        host_ip: Some([127, 0, 0, 1].into()),
        ipv6: false,
        allowed_sources: vec!["192.168.1.0/24".parse().expect("a subnet")],
    };
    let any = Port {
        published: None,
        host_ip: None,
        ..port(Protocol::Sctp, PortMode::Ingress)
    };
    vec![
        port(Protocol::Tcp, PortMode::Ingress),
        port(Protocol::Udp, PortMode::Host),
        any,
    ]
}

fn service_spec(mode: Mode, task: TaskSpec) -> ServiceSpec {
    ServiceSpec {
        name: "web".parse().expect("a name"),
        labels: labels(&[("l", "")]),
        mode,
        task: Arc::new(task),
        stack: Some("shop".parse().expect("a name")),
        update: UpdatePolicy {
            parallelism: 2,
            delay: Duration::from_millis(1),
            on_failure: FailureAction::Rollback,
            monitor: Duration::from_millis(2),
            failure_ratio_max: Ratio(300_000),
            order: UpdateOrder::StartFirst,
            progress_deadline: Duration::from_millis(3),
        },
        rollback: UpdatePolicy::default(),
        depends_on: vec![Dependency {
            service: "db".parse().expect("a name"),
            condition: DependencyCondition::Healthy,
            required: true,
        }],
        ports: ports(),
        endpoint: EndpointMode::DnsRoundRobin,
        on_unhealthy: common::service::OnUnhealthy::Keep,
        domains: vec![common::domains::Route {
            strip_path: true,
            hsts: true,
            auth: Some(common::domains::Auth::Forward(
                "login:9091/check?a=b".parse().expect("an address"),
            )),
            certificate: Some("site.pem".parse().expect("a name")),
            redirect_from: vec!["www.example.com".parse().expect("a name")],
            protocol: common::domains::RouteProtocol::H2c,
            tls: common::domains::TlsMode::Off,
            allow: vec![common::domains::AllowedClients::Local],
            .."example.com:8080/api".parse().expect("a route")
        }],
        no_rebalance: true,
        is_from_registry: true,
        local_tag: Some(common::image::LocalTag {
            node: NodeId(1),
            version: Some("sha256:01".to_owned()),
        }),
        autoscale: Some(Autoscale {
            max: 6,
            cpu_percent: Some(60),
            ..Autoscale::default()
        }),
        schedule: Some(Schedule::new("0 3 * * *".parse().expect("a schedule"))),
    }
}

#[test]
fn update_failures() {
    let task_failure = Some(Failure::MachineRestarted);
    for failure in [
        UpdateFailure::TasksFailed {
            slots: 1,
            of: 2,
            task: TaskId(3),
            failure: task_failure,
        },
        UpdateFailure::ImageUnavailable {
            image: "web:2".to_owned(),
        },
        UpdateFailure::NoProgress {
            for_at_least: Duration::from_millis(1),
        },
    ] {
        round_trips::<v1::UpdateFailure, UpdateFailure>(&failure);
    }
}

#[test]
fn services() {
    for (mode, task) in [
        (Mode::Replicated { replicas: 0 }, plain_task_spec()),
        (Mode::Replicated { replicas: 3 }, full_task_spec()),
        (Mode::Global, full_task_spec()),
        (
            Mode::ReplicatedJob {
                completions: 5,
                concurrent_max: 2,
            },
            plain_task_spec(),
        ),
        (Mode::GlobalJob, plain_task_spec()),
    ] {
        round_trips::<v1::Service, Service>(&Service {
            id: ServiceId(u64::MAX),
            version: Version(3),
            created: STAMP,
            updated: Stamp::default(),
            spec: service_spec(mode, task.clone()),
            template: Version(2),
            number: 2,
            renewed: STAMP,
            author: "alice".to_owned(),
            autoscaling: AutoscalingState::default(),
            image_volumes: [("/data".to_owned(), "db-anonymous-data".to_owned())].into(),
            rebalancing: RebalancingState::default(),
            schedule: ScheduleState {
                next_run: Some(STAMP.wall),
                ..ScheduleState::default()
            },
            history: vec![PreviousVersion {
                author: "pi@rasp1".to_owned(),
                number: 1,
                template: Version(1),
                since: STAMP,
                spec: Arc::new(service_spec(mode, task)),
                has_failed: true,
                image_volumes: [("/old".to_owned(), "db-anonymous-old".to_owned())].into(),
            }],
            update: Some(Update {
                state: UpdateState::RollingBack,
                started: STAMP,
                since: STAMP,
                base: Some(1),
                trouble: None,
            }),
            phase: ServicePhase::Active,
            stop: common::service::stop::StopState {
                is_stopped: true,
                started_at: Timestamp(7),
            },
            endpoint: ServiceEndpoint {
                virtual_ips: addresses(),
                ports: [((Protocol::Udp, 53), 30_000)].into(),
            },
        });
    }
}

#[test]
fn nodes() {
    let spec = |role, availability, down_after| NodeSpec {
        role,
        availability,
        labels: labels(&[("zone", "west")]),
        down_after,
    };
    for spec in [
        spec(Role::Worker, Availability::Active, None),
        spec(
            Role::Manager,
            Availability::Pause,
            Some(Duration::from_secs(9)),
        ),
        spec(Role::Worker, Availability::Drain, Some(Duration::ZERO)),
    ] {
        round_trips::<v1::NodeSpec, NodeSpec>(&spec);
    }
    round_trips::<v1::NodeDescription, NodeDescription>(&NodeDescription::default());
    round_trips::<v1::NodeDescription, NodeDescription>(&NodeDescription {
        feature_level: 1,
        is_distant: true,
        hostname: "rasp11".to_owned(),
        addresses: vec![[10, 0, 0, 1].into(), "fe80::1".parse().expect("an address")],
        subnets: vec!["10.0.0.0/24".parse().expect("a subnet")],
        foreign_ports: [(Protocol::Udp, 53)].into(),
        external_containers: Vec::new(),
        floating_addresses: [[192, 168, 1, 50].into()].into(),
        platform: Platform::from_machine("linux", "armv7l"),
        resources: Resources {
            cpu_nanos: 4_000_000_000,
            memory_bytes: 1 << 30,
        },
        generic: [("gpu".to_owned(), 2)].into(),
        engine: Engine {
            networks: ["lan".to_owned()].into(),
            version: "20.10.24".to_owned(),
            api_version: "1.41".to_owned(),
            labels: labels(&[("gpu", "no")]),
            unsupported_limits: vec![UnsupportedLimit::MemoryLimit, UnsupportedLimit::CpuLimit],
            gpu_drivers: ["nvidia".to_owned()].into(),
        },
        program_version: "0.1.0".to_owned(),
        public_key: Some(PublicKey([9; 32])),
    });
    for kind in [NodeKind::Full, NodeKind::AgentOnly] {
        assert_eq!(NodeKind::try_from(v1::NodeKind::from(kind)), Ok(kind));
    }
}

#[test]
fn the_status_of_a_down_node_has_a_reason() {
    let status = NodeStatus {
        state: NodeState::Down(DownReason::ShutDown),
        since: STAMP,
        schedulable_at: Timestamp(9),
        flaps: 1,
    };
    let wire = v1::NodeStatus::from(&status);
    assert_eq!(wire.state(), v1::node_status::State::Down);
    assert_eq!(wire.reason, "its machine was shut down");
}

fn failures() -> Vec<Failure> {
    let text = || "x".to_owned();
    vec![
        Failure::Exited {
            code: -1,
            out_of_memory: false,
        },
        Failure::Exited {
            code: 137,
            out_of_memory: true,
        },
        Failure::MachineRestarted,
        Failure::ContainerGone,
        Failure::NoSuchImage {
            image: text(),
            detail: String::new(),
        },
        Failure::RegistryUnreachable {
            image: text(),
            detail: text(),
            tries: 3,
        },
        Failure::BindSourceMissing { path: text() },
        Failure::EngineRefused { detail: text() },
        Failure::NodeLost,
        Failure::CutOff,
        Failure::Unhealthy {
            detail: "connection refused".to_owned(),
        },
        Failure::ImageCopyFailed {
            image: text(),
            detail: text(),
            tries: 1,
        },
    ]
}

const STATES: [TaskState; 13] = [
    TaskState::New,
    TaskState::Pending,
    TaskState::Assigned,
    TaskState::Accepted,
    TaskState::Preparing,
    TaskState::Ready,
    TaskState::Starting,
    TaskState::Running,
    TaskState::Complete,
    TaskState::Shutdown,
    TaskState::Failed,
    TaskState::Rejected,
    TaskState::Orphaned,
];

#[test]
fn tasks() {
    let task = |slot, node, state, failure| TaskView {
        container_name: Some("web".to_owned()),
        id: TaskId(1),
        lacks_image: true,
        template: Version(7),
        addresses: [(NetworkId(3), [10, 0, 0, 4].into())].into(),
        service: ServiceId(2),
        service_name: "web".to_owned(),
        slot,
        image: "redis".to_owned(),
        host_ports: Vec::new(),
        node_name: "rasp1".to_owned(),
        node,
        node_is_down: true,
        desired: DesiredState::Ready,
        is_job: true,
        state,
        since: STAMP,
        created: STAMP,
        failure,
        remark: "pulling".to_owned(),
        primary: "rasp1 (volume data)".to_owned(),
    };
    for failure in failures() {
        let slot = Slot::Replica(4);
        let node = Some(NodeId(5));
        let failed = task(slot, node, TaskState::Failed, Some(failure));
        round_trips::<v1::TaskView, TaskView>(&failed);
    }
    for state in STATES {
        let slot = Slot::Node(NodeId(6));
        round_trips::<v1::TaskView, TaskView>(&task(slot, None, state, None));
        let message = "pulling".to_owned();
        let listening_ports = Some(common::network::ListeningPorts::new([4001].into()));
        let observation = Observation {
            state,
            failure: None,
            message,
            listening_ports,
            image_volumes: ["/data".to_owned()].into(),
        };
        round_trips::<v1::Observation, Observation>(&observation);
    }
}

#[test]
fn progress_of_services() {
    let reason = "web.1 failed".to_owned();
    for progress in [
        Progress::Converged,
        Progress::Progressing {
            reason: reason.clone(),
        },
        Progress::Failed {
            reason,
            exit_code: Some(-3),
        },
    ] {
        round_trips::<v1::ServiceStatus, ServiceStatus>(&ServiceStatus {
            running: 1,
            desired: 2,
            completed: 3,
            converged: 4,
            stopping: 5,
            progress,
        });
    }
}

#[test]
fn assignments() {
    let node = NodeId(9);
    let assignment = |desired, slot| Assignment {
        task: TaskId(1),
        service: ServiceId(2),
        service_name: "web".to_owned(),
        service_labels: labels(&[("a", "b")]),
        slot,
        node,
        desired,
        spec: Arc::new(full_task_spec()),
        target_ports: vec![80],
        was_running: true,
        is_job: true,
        keeps_unhealthy: false,
        image_volumes: [("/data".to_owned(), "db-anonymous-data".to_owned())].into(),
        required_volumes: [VolumeName::new("data")].into(),
        volume_instances: [(VolumeName::new("data"), VolumeInstance(7))].into(),
        accepted_writers: ["backup".to_owned()].into(),
        data_lease: Some(Duration::from_secs(118)),
        created_at: Timestamp(7),
        network_container: Some("vpn.1.abc".to_owned()),
        addresses: addresses(),
    };
    let put = vec![
        assignment(DesiredState::Running, Slot::Replica(1)),
        assignment(DesiredState::Remove, Slot::Node(node)),
    ];
    for set in [
        AssignmentSet::Complete(Vec::new()),
        AssignmentSet::Complete(put.clone()),
        AssignmentSet::Changes {
            put,
            remove: vec![TaskId(8)],
        },
    ] {
        assert_eq!(
            AssignmentSet::try_from(v1::Assignments::from(&set)),
            Ok(set)
        );
    }
}

#[test]
fn invalid_messages_are_rejected() {
    let good = || v1::ServiceSpec::from(&service_spec(Mode::Global, full_task_spec()));
    let edit = |change: &dyn Fn(&mut v1::TaskSpec, &mut v1::ContainerSpec)| {
        let mut wire = good();
        let task = wire.task.as_mut().expect("a task");
        let mut container = task.container.take().expect("a container");
        change(task, &mut container);
        task.container = Some(container);
        wire
    };
    let cases = [
        (
            v1::ServiceSpec {
                name: "a b".to_owned(),
                ..good()
            },
            "service.name",
        ),
        (
            v1::ServiceSpec {
                mode: None,
                ..good()
            },
            "service.mode",
        ),
        (
            v1::ServiceSpec {
                task: None,
                ..good()
            },
            "service.task",
        ),
        (
            edit(&|_, container| container.image = "A".to_owned()),
            "container.image",
        ),
        (
            v1::ServiceSpec {
                ports: vec![v1::Port::default()],
                ..good()
            },
            "port.target",
        ),
        (
            v1::ServiceSpec {
                endpoint: Some(9),
                ..good()
            },
            "service.endpoint",
        ),
        (
            edit(&|_, container| container.mounts[0].source = None),
            "mount.source",
        ),
        (
            edit(&|task, _| task.constraints[0] = "zone".to_owned()),
            "task.constraints",
        ),
        (
            edit(&|task, _| task.restart.as_mut().expect("set").condition = 0),
            "restart.condition",
        ),
        (
            edit(&|task, _| task.restart.as_mut().expect("set").condition = 9),
            "restart.condition",
        ),
    ];
    for (wire, field) in cases {
        let result = ServiceSpec::try_from(wire).map_err(|it: Malformed| it.field);
        assert_eq!(result.map(|_| ()), Err(field));
    }
    assert!(Observation::try_from(v1::Observation::default()).is_err());
    assert!(Slot::try_from(v1::Slot { of: None }).is_err());
    assert!(Role::try_from(v1::Role::Unspecified).is_err());
    assert!(NodeDescription::try_from(v1::NodeDescription::default()).is_err());
}

#[test]
fn unknown_limits_of_newer_agents_are_ignored() {
    let wire = v1::Engine {
        unsupported_limits: vec![99, 1],
        ..v1::Engine::default()
    };
    assert_eq!(
        Engine::from(wire).unsupported_limits,
        vec![UnsupportedLimit::MemoryLimit]
    );
}
