//! DNS messages: as the query of a container, and as the answer of an upstream name server.

use crate::Verdict;
use crate::cluster::Cluster;
use agent_core::dns::NameIndex;
use agent_core::network::LocalView;
use dns::message::{self, Reply, Transport};
use std::net::IpAddr;
use std::sync::LazyLock;

const DATAGRAM_BYTES_MAX: usize = 1_232;
const TYPE_A: u8 = 1;
const TYPE_PTR: u8 = 12;
const TYPE_AAAA: u8 = 28;

/// The names of the example cluster, and one of its tasks.
struct Server {
    index: NameIndex,
    client: IpAddr,
}

static SERVER: LazyLock<Server> = LazyLock::new(|| {
    let map = Cluster::example().network_map();
    let task = map
        .services
        .values()
        .flat_map(|it| &it.tasks)
        .next()
        .expect("a task runs");
    let client = *task
        .addresses
        .values()
        .next()
        .expect("the task has an address");

    let view = LocalView {
        own: task.node,
        map: map.clone(),
        ..LocalView::default()
    };
    Server {
        index: NameIndex::of(&view),
        client,
    }
});

pub(crate) fn run(input: &[u8]) -> Verdict {
    message::is_answer(input, &query("example.com", TYPE_A));
    message::is_truncated(input);
    message::is_useful(input);

    for transport in [Transport::Udp, Transport::Tcp] {
        let answer = match message::reply(&SERVER.index, SERVER.client, input, transport, 0) {
            Reply::Send(answer) => answer,
            Reply::Forward => message::server_failure(input),
            Reply::Ignore => return Verdict::Refused,
        };

        assert_eq!(
            answer[..2],
            input[..2],
            "the answer has the ID of the query"
        );
        if transport == Transport::Udp {
            assert!(
                answer.len() <= DATAGRAM_BYTES_MAX,
                "the answer has {} bytes",
                answer.len()
            );
        }

        let to_answer = message::reply(&SERVER.index, SERVER.client, &answer, transport, 0);
        assert_eq!(
            to_answer,
            Reply::Ignore,
            "two servers would answer each other forever"
        );
    }
    Verdict::Accepted
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let address = SERVER.client.to_string();
    let reversed: Vec<&str> = address.rsplit('.').collect();
    let mut seeds = vec![
        query("example.com", TYPE_AAAA),
        query(&format!("{}.in-addr.arpa", reversed.join(".")), TYPE_PTR),
    ];

    for service in Cluster::example().state().services() {
        let name = &service.spec.name;
        let names = [
            name.to_string(),
            format!("tasks.{name}"),
            format!("{name}.1"),
        ];
        seeds.extend(names.map(|it| query(&it, TYPE_A)));
    }
    seeds
}

fn query(name: &str, record_type: u8) -> Vec<u8> {
    let header = b"\x12\x34\x01\0\0\x01\0\0\0\0\0\x01";
    let edns = b"\0\0\x29\x04\xd0\0\0\0\0\0\0";

    let mut query = header.to_vec();
    for label in name.split('.') {
        query.push(label.len() as u8);
        query.extend(label.bytes());
    }
    query.extend([0, 0, record_type, 0, 1]);
    query.extend(edns);
    query
}
