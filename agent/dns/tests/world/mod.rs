//! Services on a network in 127.0.0.0/8, so that a test can use a task's address.

use agent_core::network::LocalView;
use common::network::map::{MappedEndpoint, MappedService, MappedTask, NetworkMap, Segment};
use common::task::Slot;
use common::{NetworkId, NodeId, ServiceId, TaskId};
use domain::base::iana::Rcode;
use domain::base::{Message, MessageBuilder, Name, Rtype};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::str::FromStr as _;
use std::sync::Arc;

const NETWORK: NetworkId = NetworkId(1);

/// Address of the task `web.1`, the client.
pub(crate) const CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 1, 0, 10));

/// With this long name, 25 addresses do not fit into the smallest datagram.
pub(crate) fn long_alias() -> String {
    format!("{}.{}", "a".repeat(63), "b".repeat(63))
}

/// `web` has a virtual IP, and `db` has only its tasks.
pub(crate) fn view(tasks_per_service: u32) -> LocalView {
    let segment = Segment {
        name: "back".parse().expect("a name"),
        subnet: "127.1.0.0/16".parse().expect("a network"),
        gateway: [127, 1, 0, 1].into(),
        virtual_ips: "127.1.240.0/20".parse().expect("a network"),
        internal: false,
        attachable: false,
        encrypted: false,
        mtu: None,
        blocks: BTreeMap::new(),
    };
    let service = |number: u8, name: &str, virtual_ip: Option<IpAddr>, aliases: Vec<String>| {
        let task = |slot: u32| MappedTask {
            id: TaskId(u64::from(number) << 32 | u64::from(slot)),
            slot: Slot::Replica(slot),
            node: NodeId(1),
            serves: true,
            addresses: {
                let [.., high, low] = (slot + 9).to_be_bytes();
                [(NETWORK, [127, 1, number << 4 | high, low].into())].into()
            },
        };
        let endpoint = MappedEndpoint {
            virtual_ip,
            aliases,
            links: BTreeMap::new(),
        };
        let service = MappedService {
            name: name.parse().expect("a name"),
            endpoints: [(NETWORK, endpoint)].into(),
            ports: Vec::new(),
            routes: Vec::new(),
            listening_ports: None,
            name_servers: Vec::new(),
            tasks: (1..=tasks_per_service).map(task).collect(),
        };
        (ServiceId(u64::from(number)), Arc::new(service))
    };
    let web = service(0, "web", Some([127, 1, 240, 1].into()), Vec::new());
    let db = service(1, "db", None, vec![long_alias()]);
    let map = NetworkMap {
        segments: [(NETWORK, Arc::new(segment))].into(),
        services: [web, db].into(),
        ..NetworkMap::default()
    };
    LocalView {
        own: NodeId(1),
        map,
        ..LocalView::default()
    }
}

pub(crate) fn query(id: u16, name: &str, kind: Rtype, accepted_bytes: Option<u16>) -> Vec<u8> {
    let mut builder = MessageBuilder::new_vec();
    builder.header_mut().set_id(id);
    builder.header_mut().set_rd(true);
    let mut builder = builder.question();
    let name = Name::<Vec<u8>>::from_str(name).expect("a name");
    builder.push((name, kind)).expect("room for a question");
    let mut builder = builder.additional();
    if let Some(bytes) = accepted_bytes {
        let size = |it: &mut domain::base::message_builder::OptBuilder<'_, _>| {
            it.set_udp_payload_size(bytes);
            Ok(())
        };
        builder.opt(size).expect("room for an option");
    }
    builder.finish()
}

/// Number of answers or error code, and the header flags AA and TC.
pub(crate) fn shown(answer: &[u8]) -> String {
    let message = Message::from_slice(answer).expect("an answer");
    let header = message.header();
    assert!(header.qr(), "{message:?}");
    let mut words = vec![match header.rcode() {
        Rcode::NOERROR => format!("{} answers", message.header_counts().ancount()),
        code => code.to_string(),
    }];
    words.extend(header.aa().then(|| "authoritative".to_owned()));
    words.extend(header.tc().then(|| "truncated".to_owned()));
    words.join(", ")
}
