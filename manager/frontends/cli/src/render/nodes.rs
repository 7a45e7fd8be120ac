//! Output of `node ls` and `node inspect --pretty`.

use super::json::{self, page};
use super::label_lines;
use super::output::{Column, List};
use crate::args::filter::{NodeFilter, passes};
use client::docker_json::ToJson;
use client::views::NodeView;
use common::Stamp;
use common::formats::units::{display_age, display_bytes, display_duration};
use common::node::resources::display_cpus;
use common::node::{NodeDescription, Role};
use common::status::node::{Liveness, ManagerStatus};
use common::time::calendar::rfc3339;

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
        ("ID", "", &|node| {
            let mark = if node.is_self { " *" } else { "" };
            format!("{}{mark}", node.id).into()
        }),
        ("", "ID", &|it| it.id.to_string().into()),
        ("", "Self", &|it| it.is_self.into()),
        ("HOSTNAME", "Hostname", &|it| it.name.as_str().into()),
        ("STATUS", "", &|it| status_in_table(it).into()),
        ("", "Status", &|it| format!("{:?}", it.state).into()),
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

/// JSON and templates have only the state, which scripts compare with Docker's words.
fn status_in_table(node: &NodeView) -> String {
    match node.overload {
        Some(_) => format!("{:?} (overloaded)", node.state),
        None => format!("{:?}", node.state),
    }
}

/// Docker's words are the names of the variants, here and for other states.
fn manager_status(node: &NodeView) -> Option<String> {
    (node.manager != ManagerStatus::None).then(|| format!("{:?}", node.manager))
}

/// Aligns `NAME:` and its value in columns, like Docker. Names below a heading start with a space.
fn lines(table: &[(&str, &dyn ToJson)]) -> String {
    json::lines(table, |name, value| {
        format!("{:<24}{value}\n", format!("{name}:"))
    })
}

pub(crate) fn pretty(node: &NodeView, now: Stamp) -> String {
    let description = &node.description;
    let engine = &description.engine;
    let identity = lines(&[
        ("ID", &node.id.to_string()),
        ("Name", &node.name),
        ("Hostname", &description.hostname),
    ]);
    let manager = match manager_status(node) {
        Some(status) => lines(&[(" Address", &node.address), (" Raft Status", &status)]),
        None => String::new(),
    };
    let images = node.images.iter().map(|it| format!(" - {it}\n"));

    page(&[
        ("", identity),
        ("Labels", label_lines(&node.spec.labels)),
        ("", lines(&[("Joined at", &rfc3339(node.created.wall))])),
        ("Status", status(node, now)),
        ("Manager Status", manager),
        ("Platform", platform(description)),
        ("Resources", resources(description)),
        ("", lines(&[("Engine Version", &engine.version)])),
        ("Engine Labels", label_lines(&engine.labels)),
        ("", warnings(node)),
        ("", lines(&[("skep Version", &description.program_version)])),
        ("Images", images.collect()),
    ])
}

fn platform(description: &NodeDescription) -> String {
    let platform = &description.platform;
    let architecture = match &platform.variant {
        Some(variant) => format!("{}/{variant}", platform.arch),
        None => platform.arch.clone(),
    };
    lines(&[
        (" Operating System", &platform.os),
        (" Architecture", &architecture),
    ])
}

fn resources(description: &NodeDescription) -> String {
    let cpus = display_cpus(description.resources.cpu_nanos).to_string();
    let memory = display_bytes(description.resources.memory_bytes).to_string();

    let mut text = lines(&[(" CPUs", &cpus), (" Memory", &memory)]);
    for (kind, amount) in &description.generic {
        text += &lines(&[(&format!(" {kind}"), amount)]);
    }
    text
}

fn warnings(node: &NodeView) -> String {
    let engine = &node.description.engine;
    let limits = engine.unsupported_limits.iter().map(ToString::to_string);
    let warnings = limits.chain(node.obstacles.iter().cloned());
    warnings.map(|it| lines(&[("Warning", &it)])).collect()
}

fn status(node: &NodeView, now: Stamp) -> String {
    let age = display_age(node.since.age(now)).to_lowercase();
    let message = (node.state == Liveness::Down).then_some(node.reason.as_str());
    let down_after = node
        .spec
        .down_after
        .map(|it| display_duration(it).to_string());
    let distance = node
        .description
        .is_distant
        .then_some("distant from the leader, so it sends fewer heartbeats");
    let clock = node
        .clock_offset_millis
        .map(|it| format!("{it:+} ms against the leader's"));

    lines(&[
        (" State", &format!("{:?} for {age}", node.state)),
        (" Message", &message),
        (" Overloaded", &node.overload),
        (" Availability", &format!("{:?}", node.spec.availability)),
        (" Address", &node.address),
        (" Distance", &distance),
        (" Down After", &down_after),
        (" Clock", &clock),
    ])
}

/// Returns Docker's message for a new role.
pub(crate) fn role_changed(node: &str, role: Role) -> String {
    match role {
        Role::Manager => format!("Node {node} promoted to a manager in the cluster."),
        Role::Worker => format!("Manager {node} demoted in the cluster."),
    }
}

/// Returns Docker's message for a node that already has the role.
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
    fn an_overloaded_node_is_still_ready() {
        let mut node = nodes().remove(0);
        node.overload = Some("Docker Engine is slow".to_owned());

        assert!(pretty(&node, NOW).contains(" Overloaded:            Docker Engine is slow\n"));
        let list = list(&[node]);
        assert!(list.table().contains("   Ready (overloaded)   "));
        assert!(list.json().contains(r#""Status":"Ready""#));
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
