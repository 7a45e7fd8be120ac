//! What a task uses alone: generic resources, such as GPUs, and ports published in host mode.

use super::candidate::{Candidate, take_generic};
use crate::planner::draft::Draft;
use crate::planner::pending_reason::Refusal;
use common::network::Port;
use common::node::resources::GenericResources;
use common::service::TaskSpec;

/// Sets the free generic resources and the used host ports of each node, if the spec requests some.
pub(crate) fn annotate(draft: &Draft<'_>, spec: &TaskSpec, candidates: &mut [Candidate]) {
    if spec.generic.is_empty() && spec.host_ports.is_empty() {
        return;
    }
    for candidate in candidates.iter_mut() {
        let Some(node) = draft.node(candidate.node) else {
            continue;
        };
        candidate.generic_free.clone_from(&node.description.generic);
    }
    for task in draft.state.services().flat_map(|it| draft.tasks_of(it.id)) {
        let (Some(node), Some(spec)) = (task.placement.node(), draft.spec(task)) else {
            continue;
        };
        let Some(candidate) = candidates.iter_mut().find(|it| it.node == node) else {
            continue;
        };
        if task.is_live() {
            take_generic(&mut candidate.generic_free, &spec.generic);
        }
        // A stopping task uses its ports until it has ended.
        if !task.status.state.is_terminal() {
            candidate.host_ports.extend(spec.host_ports.iter().cloned());
        }
    }
}

pub(crate) fn check_generic(free: &GenericResources, spec: &TaskSpec) -> Result<(), Refusal> {
    let free = |kind: &String| free.get(kind).copied().unwrap_or(0);
    match spec
        .generic
        .iter()
        .find(|(kind, needed)| free(kind) < **needed)
    {
        Some((kind, needed)) => Err(Refusal::Generic {
            kind: kind.clone(),
            needed: *needed,
            free: free(kind),
        }),
        None => Ok(()),
    }
}

pub(crate) fn check_ports(taken: &[Port], spec: &TaskSpec) -> Result<(), Refusal> {
    let is_taken = |port: &&Port| taken.iter().any(|it| conflicts(it, port));
    match spec.host_ports.iter().find(is_taken) {
        Some(Port {
            published: Some(port),
            protocol,
            ..
        }) => Err(Refusal::PortTaken {
            port: *port,
            protocol: *protocol,
        }),
        // The node chooses a free port.
        Some(Port {
            published: None, ..
        })
        | None => Ok(()),
    }
}

fn conflicts(one: &Port, other: &Port) -> bool {
    let is_same = (one.published, one.protocol) == (other.published, other.protocol);
    let differ_in_address = match (one.bind_address(), other.bind_address()) {
        (Some(one), Some(other)) => one != other,
        (None, _) | (_, None) => false,
    };
    one.published.is_some() && is_same && !differ_in_address
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::planner::scheduler::candidate::release_ports;
    use common::container::ContainerSpec;
    use common::network::{PortMode, Protocol};

    fn port(text: &str) -> Port {
        let (host_ip, number) = text.split_once(':').unwrap_or(("", text));
        Port {
            target: 80,
            published: number.parse().ok(),
            protocol: Protocol::Tcp,
            mode: PortMode::Host,
            host_ip: host_ip.parse().ok(),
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
