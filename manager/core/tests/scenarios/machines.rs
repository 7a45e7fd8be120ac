//! Domains that lead to a machine outside the cluster.

use crate::world::{World, after};
use common::IdGen;
use common::container::ContainerSpec;
use common::domains::{Route, TlsMode};
use common::service::{Mode, ServiceSpec, TaskSpec};
use manager_core::requests;
use std::time::Duration;

const NAS: [u8; 4] = [192, 168, 1, 20];

fn with_nas() -> World {
    let route = Route {
        address: Some(NAS.into()),
        tls: TlsMode::Off,
        .."nas.local:5000".parse().expect("a route")
    };
    let task = TaskSpec::of_container(ContainerSpec::of_image("none".parse().expect("an image")));
    let mode = Mode::Replicated { replicas: 0 };
    let spec = ServiceSpec {
        domains: vec![route],
        ..ServiceSpec::new("nas".parse().expect("a name"), mode, task)
    };

    let mut world = after("node a\nnode b");
    let created = requests::create_service(&world.state, spec, &mut IdGen::from_seed(7));
    world.commit(created.expect("it is valid").changes);
    world
}

#[test]
fn a_machine_is_healthy_only_with_evidence() {
    let cases: [(&[bool], Option<&str>); 4] = [
        (&[], Some("has been due")),
        (&[true, true], None),
        (&[true, false], Some("accepts no connection from node")),
        (&[false, false], Some("check that it is on")),
    ];

    for (results, expected) in cases {
        let mut world = with_nas();
        world.now = world.now + Duration::from_secs(180);
        for (node, answers) in world.state.nodes().zip(results) {
            let report = world.reported.networks.entry(node.id).or_default();
            report.machines.insert((NAS, 5000).into(), *answers);
        }

        let mut summaries = world.all_problems().into_iter().map(|it| it.summary);
        let found = summaries.find(|it| it.contains("192.168.1.20:5000") || it.contains("nas"));
        match (found, expected) {
            (Some(found), Some(part)) => assert!(found.contains(part), "{found}"),
            (found, _) => assert_eq!(found.as_deref(), expected),
        }
    }
}

#[test]
fn its_service_gets_no_tasks() {
    let refusal = requests::scale(&with_nas().state, &[("nas".to_owned(), 1)]).unwrap_err();
    assert!(refusal.to_string().contains("has no tasks"), "{refusal}");
}
