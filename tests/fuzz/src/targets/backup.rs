//! The content of a backup, behind its checksum: what `skep restore` does with it, and the first
//! plans of the restored cluster.

use crate::Verdict;
use crate::cluster::{Cluster, node};
use common::node::Role;
use manager_core::requests::recovery::recover;
use manager_core::state::{State, Tables};

pub(crate) fn run(input: &[u8]) -> Verdict {
    let Ok(tables) = runtime::codec::decode::<Tables>(input) else {
        return Verdict::Refused;
    };
    let state = State::from(tables);
    let Ok(recovered) = recover(&state, node(2, Role::Manager)) else {
        return Verdict::Refused;
    };

    let mut cluster = Cluster::new(recovered.state);
    cluster.plan();
    cluster.read_everything();
    Verdict::Accepted
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    vec![
        Cluster::without_services().snapshot(),
        Cluster::example().snapshot(),
    ]
}
