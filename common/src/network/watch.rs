//! Selects the nodes that send each other heartbeats.
//!
//! Few watchers per node keep large clusters idle. Several watchers per node ensure that one broken
//! cable does not make a healthy node look down.

/// Up to this cluster size, every node watches every other node.
const FULL_MESH_NODES_MAX: usize = 10;
/// In larger clusters the nodes form a ring, and each node watches this many on either side.
const NEIGHBORS_PER_SIDE: usize = 4;

/// Returns how many nodes watch each node in a cluster of this size.
pub fn watchers(nodes: usize) -> usize {
    if is_ring(nodes) {
        2 * NEIGHBORS_PER_SIDE
    } else {
        nodes.saturating_sub(1)
    }
}

fn is_ring(nodes: usize) -> bool {
    nodes > FULL_MESH_NODES_MAX
}

/// Whether two nodes watch each other. `one` and `other` are their positions in the ring.
pub fn watch_each_other(one: usize, other: usize, nodes: usize) -> bool {
    if one == other {
        return false;
    }
    if !is_ring(nodes) {
        return true;
    }

    let one_way = one.abs_diff(other);
    let other_way = nodes - one_way;
    one_way.min(other_way) <= NEIGHBORS_PER_SIDE
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_node_has_the_same_number_of_watchers() {
        for nodes in [1, 2, 3, 10, 11, 12, 100] {
            for one in 0..nodes {
                let watching = (0..nodes).filter(|other| watch_each_other(one, *other, nodes));
                assert_eq!(watching.count(), watchers(nodes), "{one} of {nodes}");
            }
        }
    }
}
