//! A node as `docker node inspect` prints it.

use super::service::{resources, version};
use super::value::{Object, object, unless_default};
use crate::views::NodeView;
use common::node::NodeDescription;
use common::status::node::{Liveness, ManagerStatus};
use common::time::calendar::rfc3339;

pub fn node(node: &NodeView) -> Object {
    let spec = object(&[
        ("Name", &node.name),
        ("Labels", &Some(node.spec.labels.clone())),
        ("Role", &node.spec.role.as_str()),
        ("Availability", &node.spec.availability.as_str()),
        ("DownAfter", &node.spec.down_after),
    ]);

    let state = match node.state {
        Liveness::Joining => "unknown",
        Liveness::Ready => "ready",
        Liveness::Down => "down",
    };
    let message = unless_default(node.reason.as_str());
    let host = node
        .address
        .rsplit_once(':')
        .map_or("", |(host, _port)| host);
    let status = object(&[("State", &state), ("Message", &message), ("Addr", &host)]);

    object(&[
        ("ID", &node.id.to_string()),
        ("Version", &version(node.version)),
        ("CreatedAt", &rfc3339(node.created.wall)),
        ("UpdatedAt", &rfc3339(node.updated.wall)),
        ("Spec", &spec),
        ("Description", &description(&node.description)),
        ("Status", &status),
        ("ManagerStatus", &manager_status(node)),
        ("ClockOffsetMillis", &node.clock_offset_millis),
        ("Images", &Some(node.images.clone())),
        ("Obstacles", &node.obstacles),
        ("Overload", &node.overload),
    ])
}

fn description(description: &NodeDescription) -> Object {
    let platform = object(&[
        ("Architecture", &description.platform.arch),
        ("Variant", &description.platform.variant),
        ("OS", &description.platform.os),
    ]);

    let limits = &description.engine.unsupported_limits;
    let without_effect: Vec<String> = limits.iter().map(ToString::to_string).collect();
    let engine = object(&[
        ("EngineVersion", &description.engine.version),
        ("Labels", &Some(description.engine.labels.clone())),
        ("WithoutEffect", &without_effect),
    ]);

    object(&[
        ("Hostname", &description.hostname),
        ("Platform", &platform),
        (
            "Resources",
            &resources(description.resources, &description.generic, None),
        ),
        ("Engine", &engine),
        ("ProgramVersion", &description.program_version),
    ])
}

fn manager_status(node: &NodeView) -> Option<Object> {
    let reachability = match node.manager {
        ManagerStatus::None => return None,
        ManagerStatus::Leader | ManagerStatus::Reachable => "reachable",
        ManagerStatus::Unreachable => "unreachable",
        ManagerStatus::Joining => "unknown",
    };

    Some(object(&[
        ("Leader", &Some(node.manager == ManagerStatus::Leader)),
        ("Reachability", &reachability),
        ("Addr", &node.address),
    ]))
}
