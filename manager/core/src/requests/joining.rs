//! Join requests: adds a node to the cluster and gives it a name.

use crate::requests::{Answer, RequestError, conflict};
use crate::state::State;
use crate::state::change::Change;
use common::node::{DownReason, Node, NodeState, Role, check_advertised};
use common::{Name, NodeId};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// Adds a node. Without a `chosen` name, it gets a free one that is derived from its host name.
pub fn admit(state: &State, joiner: &Node, chosen: Option<&Name>) -> Answer<(Name, Vec<Change>)> {
    check_ipv4(joiner.address.ip())?;

    let stale: Vec<&Node> = state
        .nodes()
        .map(|it| &**it)
        .filter(|it| is_stale_join(it, joiner))
        .collect();
    let stale_ids: BTreeSet<NodeId> = stale.iter().map(|it| it.id).collect();
    let is_taken = |name: &str| {
        state
            .node_named(name)
            .is_some_and(|it| !stale_ids.contains(&it.id))
    };

    let wanted = chosen.map_or_else(
        || free_name(&joiner.description.hostname, |_| false),
        Name::to_string,
    );
    if let Some(dead) = state.node_named(&wanted)
        && dead.has_connected()
        && dead.status.state != NodeState::Down(DownReason::Left)
        && dead.status.state.is_down()
    {
        return conflict(format!(
            "the node {wanted} is down. If this machine replaces it, for example with a new disk, run `skep \
             rejoin --manager-token TOKEN MANAGER` on it, which keeps its role, labels and \
             volumes. If it's an additional node, choose another name with --name"
        ));
    }

    let name = match chosen {
        Some(name) if is_taken(name.as_str()) => {
            return conflict(format!(
                "a node named {name} already exists: choose another name with --name, or remove \
                 that one with `skep node rm {name}`"
            ));
        }
        Some(name) => name.clone(),
        None => {
            let name = free_name(&joiner.description.hostname, is_taken);
            name.parse()
                .map_err(|_| RequestError::Invalid(format!("`{name}` is not a name")))?
        }
    };

    let node = Node {
        name: name.clone(),
        ..joiner.clone()
    };
    let removed = stale.iter().map(|it| Change::RemoveNode {
        node: it.id,
        base: it.version,
    });
    let changes = removed.chain([Change::AddNode(Box::new(node))]).collect();
    Ok((name, changes))
}

/// The node that a machine with lost data continues as. It gets that node's tasks and secrets, so
/// the token for workers is not enough.
pub fn node_to_rejoin<'a>(
    state: &'a State,
    token: Role,
    chosen: Option<&Name>,
    hostname: &str,
) -> Answer<&'a Node> {
    if token != Role::Manager {
        return conflict(
            "`rejoin` needs the token for managers: `skep join-token manager` prints it",
        );
    }

    let name = chosen.map_or_else(|| free_name(hostname, |_| false), Name::to_string);
    let same_hostname = state
        .nodes()
        .filter(|it| it.description.hostname == hostname);
    if chosen.is_none() && same_hostname.count() > 1 {
        return conflict(format!(
            "several nodes have the host name {name}: choose one with --name"
        ));
    }

    match state.node_named(&name) {
        Some(node) => Ok(node),
        None => conflict(format!(
            "there is no node {name}: choose one with --name, or use `join`"
        )),
    }
}

/// Whether the node's agent is gone. `connected` are the nodes that have a session with the leader.
///
/// A node without Docker is down, but its agent still runs. The stored reason stays the same when
/// the machine then loses its power, as with a dying card, so only the session shows that.
pub fn is_offline(node: &Node, connected: &BTreeSet<NodeId>) -> bool {
    let state = &node.status.state;
    let lacks_engine = matches!(state, NodeState::Down(DownReason::EngineUnavailable { .. }));

    let has_agent = lacks_engine && connected.contains(&node.id);
    state.is_down() && !has_agent
}

/// Two machines must not be the same node.
pub fn check_offline(node: &Node, connected: &BTreeSet<NodeId>) -> Answer<()> {
    if is_offline(node, connected) {
        return Ok(());
    }

    let name = &node.name;
    conflict(format!(
        "{name} still counts as running: if this machine is {name}, try again in half a minute; \
         otherwise stop {name}, or choose another node with --name"
    ))
}

/// A node may take the address of another node only if it connects from there. Otherwise it could
/// get the tasks and secrets that `node.ip` constraints reserve for the other node.
pub fn check_address(state: &State, node: NodeId, claimed: IpAddr, source: IpAddr) -> Answer<()> {
    check_ipv4(claimed)?;

    let owners = || {
        state
            .nodes()
            .filter(|it| it.address.ip() == claimed && it.has_connected())
    };
    // A manager's own agent may connect over loopback.
    if source == claimed || source.is_loopback() || owners().any(|it| it.id == node) {
        return Ok(());
    }

    let Some(Node { name, .. }) = owners().next().map(|it| &**it) else {
        return Ok(());
    };
    conflict(format!(
        "{claimed} is the address of node {name}, and this machine connects from {source}. If that \
         node is gone, run `skep node rm {name}`. If the two are in different networks, connect \
         all nodes to a VPN, and use its addresses. Otherwise choose another address with \
         --advertise-addr"
    ))
}

/// Fails if a router has replaced the source address of a machine's connection. Its session would
/// work, but the tunnels would not, so most requests to its containers would fail.
pub fn check_not_behind_nat(own: IpAddr, source: IpAddr) -> Answer<()> {
    if own == source || source.is_loopback() {
        return Ok(());
    }

    conflict(format!(
        "this machine is behind NAT: it has the address {own}, but its connection arrives from \
         {source}, so other nodes could not reach its containers. Connect all nodes to a VPN such \
         as WireGuard or Tailscale, and join with the manager's address there. To join anyway, \
         for tasks that need no other node, add `--advertise-addr {own}`"
    ))
}

fn check_ipv4(advertised: IpAddr) -> Answer<()> {
    check_advertised(advertised).map_err(|error| RequestError::Invalid(error.to_string()))
}

/// Whether `node` is the record of an interrupted join of the same machine. It will never connect,
/// so the new record replaces it.
fn is_stale_join(node: &Node, joiner: &Node) -> bool {
    node.status.state == NodeState::Joining
        && node.spec.role <= joiner.spec.role
        && node.address == joiner.address
        && node.description.hostname == joiner.description.hostname
}

/// The requested name, with a number appended if it is taken.
pub fn free_name(requested: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let host = requested.split('.').next().unwrap_or(requested);
    let allowed = |it: char| if it.is_ascii_alphanumeric() { it } else { '-' };
    let clean: String = host.chars().map(allowed).take(58).collect();

    let base = clean.trim_matches('-');
    let base = if base.is_empty() { "node" } else { base };
    if !is_taken(base) {
        return base.to_owned();
    }

    let numbered = (2..).map(|number| format!("{base}-{number}"));
    numbered
        .into_iter()
        .find(|it| !is_taken(it))
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::change::{Atomicity, Batch};
    use common::node::{NodeKind, NodeSpec};
    use common::{Stamp, Version};

    fn machine(id: u64, last: u8, hostname: &str) -> Node {
        let address = ([10, 0, 0, last], 7373).into();
        let name = "joining".parse().expect("a name");
        let spec = NodeSpec::of_role(Role::Worker);
        let mut node = Node::joining(NodeId(id), name, spec, address, NodeKind::Full);
        node.description.hostname = hostname.to_owned();
        node
    }

    #[test]
    fn a_node_cannot_claim_the_address_of_another_node() {
        let mut nodes = [
            machine(1, 1, "owner"),
            machine(2, 2, "other"),
            machine(3, 1, "joiner"),
        ];
        nodes
            .iter_mut()
            .for_each(|it| it.status.state = NodeState::Down(DownReason::ShutDown));
        nodes[..2]
            .iter_mut()
            .for_each(|it| it.description.feature_level = 1);
        let add = |it: Node| {
            let name = it.description.hostname.parse().expect("a name");
            Change::AddNode(Box::new(Node { name, ..it }))
        };
        let state = State::default()
            .dry_run(nodes.map(add).into())
            .expect("the nodes are valid");
        // The node, and the last bytes of the address that it claims and that it connects from.
        for (node, claimed, source, is_allowed) in [
            (1, 1, 9, true),
            (2, 5, 2, true),
            (2, 1, 1, true),
            (2, 1, 2, false),
            (3, 1, 3, false),
        ] {
            let [claimed, source] = [claimed, source].map(|it| IpAddr::from([10, 0, 0, it]));
            let checked = check_address(&state, NodeId(node), claimed, source);
            assert_eq!(
                checked.is_ok(),
                is_allowed,
                "node {node}: {claimed} from {source}"
            );
        }
    }

    #[test]
    fn a_node_can_neither_join_nor_connect_with_an_ipv6_address() {
        let state = State::default();
        let address = "[fd00::1]:7373".parse().expect("an address");
        let joiner = Node {
            address,
            ..machine(1, 1, "pi")
        };

        let joined = admit(&state, &joiner, None).map(drop);
        let connected = check_address(&state, joiner.id, address.ip(), address.ip());

        for result in [joined, connected] {
            let error = result.expect_err("it is refused").to_string();
            assert!(
                error.contains("the tunnels between nodes need IPv4"),
                "{error}"
            );
        }
    }

    #[test]
    fn a_machine_with_the_name_of_a_dead_node_is_offered_to_replace_it() {
        let mut dead = machine(1, 1, "pi");
        dead.name = "pi".parse().expect("a name");
        dead.description.feature_level = 1;
        dead.status.state = NodeState::Down(DownReason::ShutDown);
        let state = State::default()
            .dry_run(vec![Change::AddNode(Box::new(dead))])
            .expect("it is valid");

        let refusal = admit(&state, &machine(2, 1, "pi"), None).expect_err("it is refused");
        assert!(refusal.to_string().contains("skep rejoin"), "{refusal}");

        let other = "pi-2".parse().expect("a name");
        assert!(admit(&state, &machine(2, 1, "pi"), Some(&other)).is_ok());
    }

    #[test]
    fn a_machine_replaces_only_its_own_interrupted_join() {
        let mut state = State::default();
        // Last byte of the address, host name, whether the machine connects after it has joined,
        // and the expected name.
        let joins = [
            (1, "pi", true, "pi"),
            (2, "pi", false, "pi-2"),
            (2, "pi", true, "pi-2"),
            (2, "pi", true, "pi-3"),
            (3, "pi.home.arpa", false, "pi-4"),
            (3, "other", true, "other"),
            (4, "..", true, "node"),
        ];
        for (version, (last, hostname, connects, expected)) in (1..).zip(joins) {
            let mut joiner = machine(version, last, hostname);
            if connects {
                joiner.status.state = NodeState::Ready;
            }
            let (name, changes) = admit(&state, &joiner, None).expect("a name is found");
            assert_eq!(name.as_str(), expected);
            let batch = Batch::new(Stamp::default(), Atomicity::AllOrNothing, changes);
            assert_eq!(state.apply(Version(version), &batch).refused, []);
        }
        assert_eq!(state.nodes().count(), 6);
        let taken = "pi".parse().expect("a name");
        let refused =
            admit(&state, &machine(9, 9, "x"), Some(&taken)).expect_err("the name is taken");
        assert!(refused.to_string().contains("already exists"), "{refused}");
    }
}
