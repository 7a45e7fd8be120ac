//! Conversions of protobuf messages, and what their receivers do first. The first byte of the
//! input selects the type of the message.

use crate::Verdict;
use crate::cluster::Cluster;
use crate::stacks;
use agent_core::dns::NameIndex;
use agent_core::network::LocalView;
use common::NodeId;
use common::config::ConfigSet;
use common::image::NodeImage;
use common::network::map::MapUpdate;
use common::node::{NodeDescription, NodeKind};
use common::service::Service;
use common::task::assignment::AssignmentSet;
use common::task::{Failure, Observation, TaskState};
use manager_core::leader::{assignments, config_assignments};
use manager_core::state::change::{Atomicity, Change};
use prost::Message;
use proto::v1;
use std::fmt::Debug;

const STACK: u8 = 0;
const SERVICE_SPEC: u8 = 1;
const NODE_DESCRIPTION: u8 = 2;
const MAP_UPDATE: u8 = 3;
const SERVICE: u8 = 4;
const ASSIGNMENTS: u8 = 5;
const CONFIGS: u8 = 6;
const OBSERVATION: u8 = 7;
const NODE_IMAGE: u8 = 8;

const NODE: NodeId = NodeId(1);

pub(crate) fn run(input: &[u8]) -> Verdict {
    if receive(input).is_some() {
        Verdict::Accepted
    } else {
        Verdict::Refused
    }
}

fn receive(input: &[u8]) -> Option<()> {
    let (kind, bytes) = input.split_first()?;
    match *kind {
        STACK => {
            let stack = convert::<v1::StackSpec, _>(bytes)?;
            let mut cluster = Cluster::example();
            cluster.deploy(stack);
            cluster.read_everything();
        }
        SERVICE_SPEC => {
            let spec = convert::<v1::ServiceSpec, _>(bytes)?;
            let mut cluster = Cluster::example();
            cluster.create_service(spec);
            cluster.read_everything();
        }
        NODE_DESCRIPTION => describe_node(convert::<v1::NodeDescription, _>(bytes)?),
        MAP_UPDATE => update_map(convert::<v1::MapUpdate, _>(bytes)?),
        SERVICE => drop(convert::<v1::Service, Service>(bytes)?),
        ASSIGNMENTS => drop(convert::<v1::Assignments, AssignmentSet>(bytes)?),
        CONFIGS => drop(convert::<v1::Configs, ConfigSet>(bytes)?),
        OBSERVATION => drop(convert::<v1::Observation, Observation>(bytes)?),
        NODE_IMAGE => drop(convert::<v1::NodeImage, NodeImage>(bytes)?),
        _ => return None,
    }
    Some(())
}

/// Also checks that the value is the same after it is passed on to another program.
fn convert<Wire, Ours>(bytes: &[u8]) -> Option<Ours>
where
    Wire: Message + Default + for<'a> From<&'a Ours>,
    Ours: TryFrom<Wire, Error: Debug> + PartialEq + Debug,
{
    let message = Wire::decode(bytes).ok()?;
    let value = Ours::try_from(message).ok()?;

    let again = Ours::try_from(Wire::from(&value)).expect("skep can read its own messages");
    assert_eq!(again, value);
    Some(value)
}

/// Every worker can send this, and all managers store it.
fn describe_node(description: NodeDescription) {
    let change = Change::DescribeNode {
        node: NodeId(2),
        description: Box::new(description),
        kind: NodeKind::Full,
        address: ([192, 168, 0, 2], 7373).into(),
    };

    let mut cluster = Cluster::without_services();
    cluster.request(Atomicity::BestEffort, vec![change]);
    cluster.deploy(stacks::example());
    cluster.read_everything();
    cluster.check_snapshot();
}

fn update_map(update: MapUpdate) {
    let mut view = LocalView {
        own: NODE,
        ..LocalView::default()
    };
    view.map.update(update);
    view.needed_networks();
    NameIndex::of(&view);
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let cluster = Cluster::example();
    let state = cluster.state();
    let node = state.node(NODE).expect("the node exists");
    let exited = Failure::Exited {
        code: 1,
        out_of_memory: true,
    };
    let failed = Observation::failed(TaskState::Failed, exited);

    let mut seeds = vec![
        seed(
            NODE_DESCRIPTION,
            &v1::NodeDescription::from(&node.description),
        ),
        seed(
            MAP_UPDATE,
            &v1::MapUpdate::from(&cluster.network_map().complete()),
        ),
        seed(
            ASSIGNMENTS,
            &v1::Assignments::from(&assignments::complete(state, NODE)),
        ),
        seed(
            CONFIGS,
            &v1::Configs::from(&config_assignments::complete(state, NODE).0),
        ),
        seed(OBSERVATION, &v1::Observation::from(&failed)),
        seed(
            NODE_IMAGE,
            &v1::NodeImage::from(&NodeImage::named("docker.io/library/web:1")),
        ),
    ];
    seeds.extend(
        state
            .services()
            .map(|it| seed(SERVICE, &v1::Service::from(&**it))),
    );
    for stack in stacks::messages() {
        seeds.push(seed(STACK, &stack));
        seeds.extend(stack.services.iter().map(|it| seed(SERVICE_SPEC, it)));
    }
    seeds
}

fn seed(kind: u8, message: &impl Message) -> Vec<u8> {
    [vec![kind], message.encode_to_vec()].concat()
}
