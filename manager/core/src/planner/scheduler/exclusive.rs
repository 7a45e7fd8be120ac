//! What a task uses alone: generic resources, such as GPUs, ports published in host mode, and the
//! name of its container.

use super::candidate::{Candidate, index_of, take_generic};
use super::task_group::TaskGroup;
use crate::planner::draft::Draft;
use crate::planner::pending_reason::Refusal;
use common::network::Port;
use common::node::resources::GenericResources;
use common::service::TaskSpec;

/// Notes which of these the tasks of each node use already, if the group requests some.
pub(crate) fn annotate(draft: &Draft<'_>, group: TaskGroup<'_>, candidates: &mut [Candidate]) {
    let name = &group.spec.container.name;
    if group.spec.generic.is_empty() && group.spec.host_ports.is_empty() && name.is_none() {
        return;
    }

    for candidate in candidates.iter_mut() {
        let Some(node) = draft.node(candidate.node) else {
            continue;
        };
        candidate.generic_free.clone_from(&node.description.generic);
    }

    for task in draft.state.services().flat_map(|it| draft.tasks_of(it.id)) {
        let Some(node) = task.placement.node() else {
            continue;
        };
        let Some(spec) = draft.spec(task) else {
            continue;
        };
        let Some(index) = index_of(candidates, node) else {
            continue;
        };
        let candidate = &mut candidates[index];

        if task.is_live() {
            take_generic(&mut candidate.generic_free, &spec.generic);

            let has_same_name = name.is_some() && spec.container.name == *name;
            candidate.is_name_taken |= has_same_name && task.service != group.service.id;
        }
        // A stopping task uses its ports until it has ended.
        if !task.status.state.is_terminal() {
            candidate.host_ports.extend(spec.host_ports.iter().cloned());
        }
    }
}

pub(crate) fn check_generic(free: &GenericResources, spec: &TaskSpec) -> Result<(), Refusal> {
    for (kind, &needed) in &spec.generic {
        let free = free.get(kind).copied().unwrap_or(0);
        if free < needed {
            return Err(Refusal::Generic {
                kind: kind.clone(),
                needed,
                free,
            });
        }
    }
    Ok(())
}

pub(crate) fn check_ports(taken: &[Port], spec: &TaskSpec) -> Result<(), Refusal> {
    for wanted in &spec.host_ports {
        // Without a number, the node chooses a free port.
        let Some(port) = wanted.published else {
            continue;
        };
        if taken.iter().any(|it| it.conflicts_with(wanted)) {
            return Err(Refusal::PortTaken {
                port,
                protocol: wanted.protocol,
            });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::planner::scheduler::candidate::release_ports;
    use common::container::ContainerSpec;
    use common::network::{PortMode, Protocol};

    fn port(text: &str) -> Port {
        let (host_ip, number) = text.rsplit_once(':').unwrap_or(("", text));
        Port {
            target: 80,
            published: number.parse().ok(),
            protocol: Protocol::Tcp,
            mode: PortMode::Host,
            host_ip: host_ip.parse().ok(),
            ipv6: false,
            allowed_sources: Vec::new(),
        }
    }

    #[test]
    fn a_host_port_is_exclusive_per_address() {
        for (taken, requested, fits) in [
            ("80", "80", false),
            ("80", "81", true),
            ("any", "any", true),
            ("127.0.0.1:80", "80", false),
            ("127.0.0.1:80", "127.0.0.1:80", false),
            ("127.0.0.1:80", "192.168.1.7:80", true),
            (":::80", "80", false),
            (":::80", "::1:80", false),
            (":::80", "0.0.0.0:80", true),
            ("0.0.0.0:80", "80", false),
            ("0.0.0.0:80", "127.0.0.1:80", false),
        ] {
            let image = "web:1".parse().expect("an image");
            let mut spec = TaskSpec::of_container(ContainerSpec::of_image(image));
            spec.host_ports = vec![port(requested)];
            let mut used = vec![port(taken)];
            assert_eq!(
                check_ports(&used, &spec).is_ok(),
                fits,
                "{taken} {requested}"
            );
            release_ports(&mut used, &[port(taken)]);
            assert_eq!(check_ports(&used, &spec), Ok(()), "{taken} is released");
        }
    }
}
