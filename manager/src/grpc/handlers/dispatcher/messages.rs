//! Converts the messages of a session. All lists and texts of an agent are cut to `proto::limits`
//! here, before the leader keeps them.

use crate::cluster::ClusterHandle;
use crate::features::commands;
use crate::grpc::errors::{Reply, invalid};
use common::cluster::MembershipVersion;
use common::image::NodeImage;
use common::network::ListeningPorts;
use common::network::map::MapDigests;
use common::node::{DownReason, NodeDescription, NodeKind};
use common::task::{Failure, Observation};
use common::volume::anonymous;
use common::volume::{NamedVolume, NamedVolumes, VolumeInstance};
use common::{ConfigId, NodeId, TaskId, Timestamp, WallTime};
use manager_core::leader::{
    AgentCommand, Digests, Disconnect, Heartbeat, Hello, Input, Membership, SessionId,
};
use proto::limits;
use proto::v1::{self, agent_message, disconnect, manager_message};
use tonic::Status;

pub(super) enum Message {
    ForLeader(Input),
    Answer(v1::SessionAnswer),
}

pub(super) fn no_hello() -> Status {
    invalid("a session must begin with a hello")
}

pub(super) fn read_hello(message: v1::AgentMessage) -> Reply<Hello> {
    let Some(agent_message::Of::Hello(hello)) = message.of else {
        return Err(no_hello());
    };
    let kind = NodeKind::try_from(hello.kind())?;
    let description = hello.description.ok_or_else(|| invalid("no description"))?;
    let images = hello.images.map(read_images).transpose()?;
    let address = hello.address.parse();

    Ok(Hello {
        description: read_description(description)?,
        // The list is empty if the agent has just started and its engine has not responded yet.
        images: images.filter(|it| !it.is_empty()),
        volumes: hello.volumes.map(read_volumes),
        kind,
        milestone: hello.milestone.map(Timestamp),
        digests: Digests {
            map: MapDigests {
                peers: hello.peers_digest,
                networks: hello.networks_digest,
            },
            configs: hello.configs.into_iter().map(ConfigId).collect(),
            assignments: hello.assignments_digest,
        },
        address: address.map_err(|_| invalid("no address in the hello"))?,
    })
}

/// Returns `None` for a message of a newer agent that this manager does not support.
pub(super) fn read(
    session: SessionId,
    message: v1::AgentMessage,
    quorum_at: impl FnOnce() -> Timestamp,
) -> Reply<Option<Message>> {
    use agent_message::Of;
    let Some(of) = message.of else {
        return Ok(None);
    };

    let input = match of {
        Of::Heartbeat(heartbeat) => {
            let silent_peers = limits::list(heartbeat.silent_peers);
            let heartbeat = Heartbeat {
                number: heartbeat.number,
                wall: WallTime(heartbeat.wall_millis),
                engine_failure: limits::text(heartbeat.engine_failure),
                overload: heartbeat.overload.map(Into::into),
                is_booting: heartbeat.is_booting,
                silent_peers: silent_peers.into_iter().map(NodeId).collect(),
                quorum_at: quorum_at(),
            };
            Input::Heartbeat { session, heartbeat }
        }
        Of::TaskReports(v1::TaskReports { number, reports }) => Input::TaskReports {
            session,
            number,
            reports: reports.into_iter().map(read_report).collect::<Reply<_>>()?,
        },
        Of::Images(images) => Input::Images {
            session,
            images: read_images(images)?,
        },
        Of::Volumes(volumes) => Input::Volumes {
            session,
            volumes: read_volumes(volumes),
        },
        Of::Paths(paths) => Input::Paths {
            session,
            paths: paths.try_into()?,
        },
        Of::Replications(reports) => Input::Replications {
            session,
            reports: reports.try_into()?,
        },
        Of::OtherWriters(list) => Input::OtherWriters {
            session,
            writers: commands::read_writers(list),
        },
        Of::Primary(report) => Input::Primary {
            session,
            report: report.try_into()?,
        },
        Of::Network(report) => Input::Network {
            session,
            report: report.into(),
        },
        Of::Answer(answer) => return Ok(Some(Message::Answer(answer))),
        Of::Loads(v1::Loads { node, tasks }) => {
            let read_task = |(id, load): (u64, v1::Load)| Ok((TaskId(id), load.try_into()?));
            Input::Loads {
                session,
                node: node.map(TryInto::try_into).transpose()?,
                tasks: tasks.into_iter().map(read_task).collect::<Reply<_>>()?,
            }
        }
        Of::Traffic(report) => Input::Traffic {
            session,
            report: report.try_into()?,
        },
        Of::Description(description) => Input::Described {
            session,
            description: Box::new(read_description(description)?),
        },
        Of::Disconnect(disconnect) => Input::Disconnect {
            session,
            disconnect: read_disconnect(disconnect.reason()),
        },
        Of::Hello(_) => return Err(invalid("a session can have only one hello")),
    };
    Ok(Some(Message::ForLeader(input)))
}

fn read_disconnect(reason: disconnect::Reason) -> Disconnect {
    match reason {
        disconnect::Reason::Leave => Disconnect::Down(DownReason::Left),
        disconnect::Reason::ShutDown => Disconnect::Down(DownReason::ShutDown),
        // An unknown reason must not move any tasks.
        disconnect::Reason::Restart | disconnect::Reason::Unspecified => Disconnect::Restart,
    }
}

fn read_description(description: v1::NodeDescription) -> Reply<NodeDescription> {
    let Some(description) = limits::description(description) else {
        return Err(invalid("the node has too many engine labels or resources"));
    };
    Ok(description.try_into()?)
}

fn read_images(images: v1::Images) -> Reply<Vec<NodeImage>> {
    let images = limits::list(images.images).into_iter();
    Ok(images.map(NodeImage::try_from).collect::<Result<_, _>>()?)
}

fn read_volumes(report: v1::Volumes) -> NamedVolumes {
    let read = |given: v1::NamedVolume| {
        let volume = NamedVolume {
            instance: given.instance.map(VolumeInstance),
            is_empty: given.is_empty,
        };
        (given.name, volume)
    };
    limits::list(report.volumes).into_iter().map(read).collect()
}

fn read_report(report: v1::TaskReport) -> Reply<(TaskId, Observation)> {
    let observed = report.observed.ok_or_else(|| invalid("an empty report"))?;
    let mut observed = Observation::try_from(observed)?;

    let failure_texts = observed.failure.iter_mut().flat_map(Failure::texts_mut);
    for text in failure_texts.chain([&mut observed.message]) {
        *text = limits::text(std::mem::take(text));
    }
    observed.listening_ports = observed
        .listening_ports
        .map(|it| ListeningPorts::new(it.tcp));
    observed.image_volumes = anonymous::within_limits(&observed.image_volumes, 0);

    Ok((TaskId(report.task), observed))
}

pub(super) fn write(
    command: AgentCommand,
    node: NodeId,
    cluster: &ClusterHandle,
) -> v1::ManagerMessage {
    use manager_message::Of;
    let of = match command {
        AgentCommand::Welcome {
            node_name,
            heartbeat_period,
            membership,
        } => Of::Welcome(v1::Welcome {
            node_name,
            heartbeat_period_millis: common::time::millis(heartbeat_period),
            membership: Some(write_membership(&membership)),
            leader: Some(cluster.node().0),
        }),
        AgentCommand::HeartbeatAck { number, lease } => {
            let version = cluster.raft_node().committed_membership_version();
            Of::Heartbeat(v1::HeartbeatResponse {
                number,
                lease,
                membership_version: version.map(Into::into),
                milestone: cluster.state().last_milestone().map(|it| it.0),
                is_distant: is_distant(node, cluster),
            })
        }
        AgentCommand::Configs(set) => Of::Configs((&set).into()),
        AgentCommand::NetworkMap(update) => Of::Map((&update).into()),
        AgentCommand::Assignments(set) => Of::Assignments((&set).into()),
        AgentCommand::RemoveVolumes(names) => Of::RemoveVolumes(v1::StringList {
            words: names.into_iter().collect(),
        }),
        AgentCommand::VolumesInUse(names) => Of::VolumesInUse(v1::StringList {
            words: names.into_iter().collect(),
        }),
        AgentCommand::Replications(orders) => Of::Replications(orders.as_slice().into()),
        AgentCommand::InspectPaths(paths) => Of::InspectPaths(v1::StringList {
            words: paths.into_iter().collect(),
        }),
        AgentCommand::LeaseVersion(version) => Of::LeaseVersion(version.0),
        AgentCommand::VolumesHandedOver => Of::VolumesHandedOver(v1::Empty {}),
        AgentCommand::StatusesCommitted(number) => Of::TaskReportsCommitted(number),
        AgentCommand::Membership(membership) => Of::Membership(write_membership(&membership)),
        AgentCommand::ScaledServices(services) => Of::ScaledServices((&services).into()),
        AgentCommand::Removed => Of::Removed(v1::Empty {}),
    };
    v1::ManagerMessage { of: Some(of) }
}

pub(super) fn is_distant(node: NodeId, cluster: &ClusterHandle) -> bool {
    let state = cluster.state();
    state.node(node).is_some_and(|it| it.description.is_distant)
}

fn write_membership(membership: &Membership) -> v1::Membership {
    let managers = membership.managers.iter().map(ToString::to_string);
    let unlock_key = membership.unlock_key.as_ref();

    v1::Membership {
        managers: managers.collect(),
        role: v1::Role::from(membership.role).into(),
        first_serial: membership.first_serial,
        are_keys_pinned: membership.are_keys_pinned,
        is_autolock_on: membership.is_autolock_on,
        unlock_key: unlock_key.map(|it| it.reveal().to_vec()),
    }
}

/// What the sender of a hello has been through, on which its admission depends.
#[derive(Debug, Default)]
pub(super) struct Past {
    pub(super) membership_version: Option<MembershipVersion>,
    pub(super) milestone: Option<Timestamp>,
    pub(super) is_clone: bool,
}

pub(super) fn read_past(message: &v1::AgentMessage) -> Past {
    let Some(agent_message::Of::Hello(hello)) = &message.of else {
        return Past::default();
    };
    Past {
        membership_version: hello.membership_version.map(Into::into),
        milestone: hello.milestone.map(Timestamp),
        is_clone: hello.is_clone,
    }
}
