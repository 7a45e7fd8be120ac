//! Output of `node ls` and `node inspect --pretty`.

use super::json::{self, page};
use super::output::{Column, List};
use crate::args::filter::{NodeFilter, passes};
use client::docker_json::ToJson;
use client::views::NodeView;
use common::Stamp;
use common::formats::units::{display_age, display_bytes, display_duration};
use common::node::resources::display_cpus;
use common::node::{NodeDescription, Role};
use common::time::calendar::rfc3339;
use proto::v1::node_status::State;
use proto::v1::node_view::ManagerStatus;
use std::collections::BTreeMap;

pub(crate) fn matches(node: &NodeView, filters: &[NodeFilter]) -> bool {
    passes(filters, |filter| match filter {
        NodeFilter::Id(id) => node.id.to_string().starts_with(id),
        NodeFilter::Name(name) => node.name.starts_with(name),
        NodeFilter::NodeLabel(label) => label.matches(&node.spec.labels),
        NodeFilter::EngineLabel(label) => label.matches(&node.description.engine.labels),
        NodeFilter::Role(role) => node.spec.role == *role,
    })
}

pub(crate) fn list(nodes: &[NodeView]) -> List {
    let columns: &[Column<'_, NodeView>] = &[
        ("ID", "", &|it| {
            format!("{}{}", it.id, if it.is_self { " *" } else { "" }).into()
        }),
        ("", "ID", &|it| it.id.to_string().into()),
        ("", "Self", &|it| it.is_self.into()),
        ("HOSTNAME", "Hostname", &|it| it.name.as_str().into()),
        ("STATUS", "Status", &|it| format!("{:?}", it.state).into()),
        ("AVAILABILITY", "Availability", &|it| {
            format!("{:?}", it.spec.availability).into()
        }),
        ("MANAGER STATUS", "ManagerStatus", &|it| {
            manager_status(it).unwrap_or_default().into()
        }),
        ("ENGINE VERSION", "EngineVersion", &|it| {
            it.description.engine.version.as_str().into()
        }),
    ];
    List::new(nodes, columns)
}

/// Docker's words are the names of the variants, here and for other states.
fn manager_status(node: &NodeView) -> Option<String> {
    (node.manager != ManagerStatus::None).then(|| format!("{:?}", node.manager))
}

/// `NAME:` and its value in aligned columns, like Docker. Names below a heading start with a space.
fn lines(table: &[(&str, &dyn ToJson)]) -> String {
    json::lines(table, |name, value| {
        format!("{:<24}{value}\n", format!("{name}:"))
    })
}

pub(crate) fn pretty(node: &NodeView, now: Stamp) -> String {
    let NodeDescription {
        hostname,
        platform,
        resources,
        generic,
        engine,
        program_version,
        ..
    } = &node.description;
    let labels = |labels: &BTreeMap<String, String>| {
        labels
            .iter()
            .map(|(name, value)| format!(" - {name}={value}\n"))
            .collect::<String>()
    };
    let manager = manager_status(node)
        .map(|status| lines(&[(" Address", &node.address), (" Raft Status", &status)]));
    let architecture = match &platform.variant {
        Some(variant) => format!("{}/{variant}", platform.arch),
        None => platform.arch.clone(),
    };
    let cpus = display_cpus(resources.cpu_nanos).to_string();
    let memory = display_bytes(resources.memory_bytes).to_string();
    let generic = generic
        .iter()
        .map(|(kind, amount)| lines(&[(&format!(" {kind}"), amount)]));
    let limits = engine.unsupported_limits.iter().map(ToString::to_string);
    let warnings = limits.chain(node.obstacles.iter().cloned());
    page(&[
        (
            "",
            lines(&[
                ("ID", &node.id.to_string()),
                ("Name", &node.name),
                ("Hostname", hostname),
            ]),
        ),
        ("Labels", labels(&node.spec.labels)),
        ("", lines(&[("Joined at", &rfc3339(node.created.wall))])),
        ("Status", status(node, now)),
        ("Manager Status", manager.unwrap_or_default()),
        (
            "Platform",
            lines(&[
                (" Operating System", &platform.os),
                (" Architecture", &architecture),
            ]),
        ),
        (
            "Resources",
            lines(&[(" CPUs", &cpus), (" Memory", &memory)]) + &generic.collect::<String>(),
        ),
        ("", lines(&[("Engine Version", &engine.version)])),
        ("Engine Labels", labels(&engine.labels)),
        ("", warnings.map(|it| lines(&[("Warning", &it)])).collect()),
        ("", lines(&[("skep Version", program_version)])),
        (
            "Images",
            node.images.iter().map(|it| format!(" - {it}\n")).collect(),
        ),
    ])
}

fn status(node: &NodeView, now: Stamp) -> String {
    let age = display_age(node.since.age(now)).to_lowercase();
    let clock = node
        .clock_offset_millis
        .map(|it| format!("{it:+} ms against the leader's"));
    lines(&[
        (" State", &format!("{:?} for {age}", node.state)),
        (
            " Message",
            &(node.state == State::Down).then_some(node.reason.as_str()),
        ),
        (" Availability", &format!("{:?}", node.spec.availability)),
        (" Address", &node.address),
        (
            " Down After",
            &node
                .spec
                .down_after
                .map(|it| display_duration(it).to_string()),
        ),
        (" Clock", &clock),
    ])
}

/// Docker's message.
pub(crate) fn role_changed(node: &str, role: Role) -> String {
    match role {
        Role::Manager => format!("Node {node} promoted to a manager in the cluster."),
        Role::Worker => format!("Manager {node} demoted in the cluster."),
    }
}

/// Docker's message if the node already has the role.
pub(crate) fn role_unchanged(node: &str, role: Role) -> String {
    match role {
        Role::Manager => format!("Node {node} is already a manager."),
        Role::Worker => format!("Node {node} is already a worker."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::samples::{NOW, nodes};
    use expect_test::{expect, expect_file};

    #[test]
    fn ls() {
        expect![[r#"
            ID                HOSTNAME   STATUS    AVAILABILITY   MANAGER STATUS   ENGINE VERSION
            0000000000001 *   rasp1      Ready     Active         Leader           20.10.24
            0000000000002     rasp2      Down      Drain                           20.10.24
        "#]]
        .assert_eq(&list(&nodes()).table());
        expect_file!["expected/node_ls.json"].assert_eq(&list(&nodes()).json());
    }

    #[test]
    fn inspect_pretty() {
        let texts: Vec<String> = nodes().iter().map(|it| pretty(it, NOW)).collect();
        expect_file!["expected/node_inspect_pretty.txt"].assert_eq(&texts.join("\n"));
    }

    #[test]
    fn filters() {
        for (text, count) in [
            ("role=manager", 1),
            ("name=rasp", 2),
            ("node.label=zone=west", 2),
            ("label=gpu=some", 0),
            ("id=0000000000002", 1),
        ] {
            let filters = [text.parse().expect("a filter")];
            let found = nodes().iter().filter(|it| matches(it, &filters)).count();
            assert_eq!(found, count, "{text}");
        }
    }
}
