//! Output of `volume ls` and `volume inspect`: Docker's format, with the nodes that have the data.

use super::display_labels;
use super::json::{Object, object};
use super::output::{Column, Inspected, List};
use crate::args::filter::{VolumeFilter, passes};
use common::calendar::rfc3339;
use common::{NodeId, Stamp};
use proto::v1::volume_holder::State;
use proto::v1::{self, VolumeHolder, VolumeView};

/// Docker's scope for volumes that exist on a single node.
const SCOPE: &str = "local";

pub(crate) fn matches(volume: &VolumeView, filters: &[VolumeFilter]) -> bool {
    passes(filters, |filter| match filter {
        VolumeFilter::Name(name) => volume.name.contains(name),
        VolumeFilter::Driver(name) => driver(volume) == name,
        VolumeFilter::Label(label) => label.matches(&volume.labels),
        VolumeFilter::Node(node) => volume
            .holders
            .iter()
            .any(|it| it.node_name == *node || NodeId(it.node).to_string().starts_with(node)),
        VolumeFilter::Service(service) => volume.services.contains(service),
    })
}

fn driver(volume: &VolumeView) -> &str {
    volume.driver.as_deref().unwrap_or("local")
}

pub(crate) fn list(volumes: &[VolumeView]) -> List {
    let columns: &[Column<'_, VolumeView>] = &[
        ("DRIVER", "Driver", &|it| driver(it).into()),
        ("VOLUME NAME", "Name", &|it| it.name.as_str().into()),
        ("NODES", "Nodes", &|it| it.holders.iter().map(node).collect::<Vec<_>>().join(", ").into()),
        ("SERVICES", "", &|it| it.services.join(", ").into()),
        ("", "Services", &|it| it.services.join(",").into()),
        ("", "Scope", &|_| SCOPE.into()),
        ("", "Labels", &|it| display_labels(&it.labels).into()),
    ];
    List::new(volumes, columns)
}

/// `rasp11`, `rasp12 (removing)`
fn node(holder: &VolumeHolder) -> String {
    match (state(holder), holder.node_down) {
        ("kept", false) => holder.node_name.clone(),
        ("kept", true) => format!("{} (down)", holder.node_name),
        (state, _) => format!("{} ({state})", holder.node_name),
    }
}

fn state(holder: &VolumeHolder) -> &'static str {
    match holder.state() {
        State::Kept | State::Unspecified => "kept",
        State::Leaving => "removing",
        State::Lost => "lost",
    }
}

pub(crate) fn pending_removal(volume: &VolumeView, holder: &VolumeHolder) -> String {
    let (name, node) = (&volume.name, &holder.node_name);
    match holder.node_down {
        true => format!("{node} is down: it will delete {name} when it is up again"),
        false => format!(
            "{node} has not deleted {name} yet, and keeps trying: run `docker ps -a --filter \
             volume={name}` on {node} to find containers that use it"
        ),
    }
}

pub(crate) fn inspect(volumes: &[VolumeView]) -> Inspected {
    Inspected::new(&volumes.iter().map(volume).collect::<Vec<_>>())
}

fn volume(volume: &VolumeView) -> Object {
    object(&[
        ("CreatedAt", &time(volume.created)),
        ("Driver", &driver(volume)),
        ("Labels", &Some(volume.labels.clone())),
        ("Name", &volume.name),
        ("Options", &Some(volume.options.clone())),
        ("Scope", &SCOPE),
        ("Holders", &Some(volume.holders.iter().map(holder).collect::<Vec<_>>())),
        ("Services", &Some(volume.services.clone())),
    ])
}

fn holder(holder: &VolumeHolder) -> Object {
    object(&[
        ("NodeID", &NodeId(holder.node).to_string()),
        ("Node", &holder.node_name),
        ("CreatedAt", &time(holder.since)),
        ("State", &state(holder)),
        ("Home", &Some(holder.is_home)),
        ("NodeDown", &Some(holder.node_down)),
    ])
}

fn time(stamp: Option<v1::Stamp>) -> String {
    rfc3339(stamp.map(Stamp::from).unwrap_or_default().wall)
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;
    use std::collections::BTreeMap;

    fn sample() -> Vec<VolumeView> {
        let since = Some(v1::Stamp { at_millis: 0, wall_millis: 1_000 });
        let holder = |node, name: &str, state: State, is_home, node_down| VolumeHolder {
            node,
            node_name: name.to_owned(),
            since,
            state: state.into(),
            is_home,
            node_down,
        };
        let volume = |name: &str, holders| VolumeView {
            name: name.to_owned(),
            driver: None,
            options: BTreeMap::new(),
            labels: [("keep".to_owned(), "yes".to_owned())].into(),
            created: since,
            holders,
            services: vec!["shop_store".to_owned()],
        };
        vec![
            volume("shop_data", vec![holder(1, "rasp11", State::Kept, true, true)]),
            volume(
                "shop_cache",
                vec![
                    holder(2, "rasp12", State::Lost, true, false),
                    holder(3, "rasp13", State::Leaving, false, false),
                ],
            ),
        ]
    }

    #[test]
    fn ls_and_inspect() {
        expect![[r#"
            DRIVER    VOLUME NAME   NODES                              SERVICES
            local     shop_data     rasp11 (down)                      shop_store
            local     shop_cache    rasp12 (lost), rasp13 (removing)   shop_store
        "#]]
        .assert_eq(&list(&sample()).table());
        expect![[r#"
            {"Driver":"local","Labels":"keep=yes","Name":"shop_data","Nodes":"rasp11 (down)","Scope":"local","Services":"shop_store"}
        "#]].assert_eq(&list(&sample()[..1]).json());
        expect![[r#"
            [
                {
                    "CreatedAt": "1970-01-01T00:00:01.000Z",
                    "Driver": "local",
                    "Labels": {
                        "keep": "yes"
                    },
                    "Name": "shop_data",
                    "Options": {},
                    "Scope": "local",
                    "Holders": [
                        {
                            "NodeID": "0000000000001",
                            "Node": "rasp11",
                            "CreatedAt": "1970-01-01T00:00:01.000Z",
                            "State": "kept",
                            "Home": true,
                            "NodeDown": true
                        }
                    ],
                    "Services": [
                        "shop_store"
                    ]
                }
            ]
        "#]]
        .assert_eq(&inspect(&sample()[..1]).json());
    }

    #[test]
    fn filters() {
        for (text, count) in [
            ("node=rasp13", 1),
            ("node=rasp1", 0),
            ("name=shop", 2),
            ("label=keep=yes", 2),
            ("service=shop_store", 2),
            ("driver=nfs", 0),
        ] {
            let filters = [text.parse().expect("a filter")];
            let found = sample().iter().filter(|it| matches(it, &filters)).count();
            assert_eq!(found, count, "{text}");
        }
    }
}
