//! The loads of tasks and nodes, and which of them the agents measure for autoscaling.

use super::Malformed;
use super::field::{Field, enums, same_messages};
use crate::{limits, v1};
use common::network::report::NetworkReport;
use common::node::load::{HistoryPeriod, Load, NodeLoad, ScalingMetrics};
use common::node::overload::Overload;
use common::{NodeId, ServiceId, TaskId};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;

same_messages! {
    "load": Load;
    "node_load": NodeLoad;
    "scaling_metrics": ScalingMetrics;
}

enums! {
    "period": v1::HistoryPeriod = HistoryPeriod { Hour Day }
}

impl From<&NetworkReport> for v1::NetworkReport {
    fn from(report: &NetworkReport) -> v1::NetworkReport {
        let ports = |is_open: bool| {
            let matching = report.ports.iter().filter(|(_, it)| **it == is_open);
            let on_wire = matching.map(|((task, port), _)| v1::network_report::TaskPort {
                task: task.0,
                port: u32::from(*port),
            });
            on_wire.collect()
        };

        v1::NetworkReport {
            unreachable_nodes: report.unreachable_nodes.iter().map(|it| it.0).collect(),
            unreachable_managers: report
                .unreachable_managers
                .iter()
                .map(ToString::to_string)
                .collect(),
            is_proxy_down: report.is_proxy_down,
            address_conflicts: report
                .address_conflicts
                .iter()
                .map(|it| it.to_bits())
                .collect(),
            refused_socket_writers: report
                .refused_socket_writers
                .iter()
                .map(|it| it.0)
                .collect(),
            paused_tasks: report.paused_tasks.iter().map(|it| it.0).collect(),
            duplicated_tasks: report.duplicated_tasks.iter().map(|it| it.0).collect(),
            closed_ports: ports(false),
            open_ports: ports(true),
        }
    }
}

impl From<v1::NetworkReport> for NetworkReport {
    fn from(wire: v1::NetworkReport) -> NetworkReport {
        let nodes = limits::list(wire.unreachable_nodes);
        let managers = limits::list(wire.unreachable_managers);
        let conflicts = limits::list(wire.address_conflicts);
        let refused = limits::list(wire.refused_socket_writers);
        let duplicated = limits::list(wire.duplicated_tasks);
        let paused = limits::list(wire.paused_tasks);
        let ports = |listed: Vec<v1::network_report::TaskPort>, is_open: bool| {
            let listed = limits::list(listed).into_iter();
            listed
                .filter_map(move |it| Some(((TaskId(it.task), it.port.try_into().ok()?), is_open)))
        };

        NetworkReport {
            unreachable_nodes: nodes.into_iter().map(NodeId).collect(),
            unreachable_managers: managers.iter().filter_map(|it| it.parse().ok()).collect(),
            is_proxy_down: wire.is_proxy_down,
            address_conflicts: conflicts.into_iter().map(Ipv4Addr::from_bits).collect(),
            refused_socket_writers: refused.into_iter().map(TaskId).collect(),
            paused_tasks: paused.into_iter().map(TaskId).collect(),
            duplicated_tasks: duplicated.into_iter().map(TaskId).collect(),
            ports: ports(wire.open_ports, true)
                .chain(ports(wire.closed_ports, false))
                .collect(),
        }
    }
}

impl From<v1::Overload> for Overload {
    fn from(wire: v1::Overload) -> Overload {
        let tasks = limits::list(wire.delayed_tasks);
        Overload {
            detail: limits::text(wire.detail),
            delayed_tasks: tasks.into_iter().map(TaskId).collect(),
        }
    }
}

impl From<&Overload> for v1::Overload {
    fn from(overload: &Overload) -> v1::Overload {
        v1::Overload {
            detail: overload.detail.clone(),
            delayed_tasks: limits::list(overload.delayed_tasks.iter().map(|it| it.0)),
        }
    }
}

impl TryFrom<v1::ScaledServices> for BTreeMap<ServiceId, ScalingMetrics> {
    type Error = Malformed;

    fn try_from(wire: v1::ScaledServices) -> Result<Self, Malformed> {
        Field::read(wire.services, "scaled_services")
    }
}

impl From<&BTreeMap<ServiceId, ScalingMetrics>> for v1::ScaledServices {
    fn from(services: &BTreeMap<ServiceId, ScalingMetrics>) -> v1::ScaledServices {
        v1::ScaledServices {
            services: services.write(),
        }
    }
}
