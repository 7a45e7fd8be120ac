//! Output of `stack ls` and `stack plan`.

use super::json_lines;
use super::output::{Column, List};
use super::ports::format_ports;
use super::spec_diff::{Difference, differences};
use crate::args::format::Format;
use common::network::PortMode;
use common::stack::{NetworkPlan, PlannedAction, PlannedNetwork, ReplacedTask, ServicePlan};
use proto::v1;
use serde_json::{Value, json};

pub(crate) fn list(stacks: &[v1::StackView]) -> List {
    let columns: &[Column<'_, v1::StackView>] = &[
        ("NAME", "Name", &|it| it.name.as_str().into()),
        // Docker prints the number as a string.
        ("SERVICES", "Services", &|it| it.services.to_string().into()),
    ];
    List::new(stacks, columns)
}

/// Everything in a deployment except its services.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PlanContext<'a> {
    pub(crate) new_configs: &'a [String],
    pub(crate) networks: &'a [NetworkPlan],
}

pub(crate) fn plan(services: &[ServicePlan], context: &PlanContext<'_>, format: Format) -> String {
    match format {
        Format::Table => as_text(services, context),
        Format::Json => {
            let networks = context.networks.iter().map(network_as_json);
            json_lines(services.iter().map(as_json).chain(networks))
        }
    }
}

fn as_text(services: &[ServicePlan], context: &PlanContext<'_>) -> String {
    let new_configs = context.new_configs.iter();
    let mut lines: Vec<String> = new_configs
        .map(|it| format!("  + {it}: new content"))
        .collect();
    for NetworkPlan { name, action } in context.networks {
        lines.push(match action {
            PlannedNetwork::Create { .. } => format!("  + {name}: network"),
            PlannedNetwork::Keep => continue,
            PlannedNetwork::Update { .. } => format!("  ~ {name}: network"),
            PlannedNetwork::Replace { .. } => {
                format!("  ~ {name}: network is replaced, and all tasks on it")
            }
        });
        let changes = network_differences(action);
        lines.extend(
            changes
                .iter()
                .map(|it| format!("      {}: {}", it.field(), it.change())),
        );
    }
    lines.extend(services.iter().flat_map(service_lines));
    lines.push(summary(services));
    lines.join("\n") + "\n"
}

fn network_differences(action: &PlannedNetwork) -> Vec<Difference> {
    match action {
        PlannedNetwork::Create { .. } | PlannedNetwork::Keep => Vec::new(),
        PlannedNetwork::Update { old, new } | PlannedNetwork::Replace { old, new } => {
            differences(old, new)
        }
    }
}

/// The action's symbol, its name in JSON, and its name in the summary.
fn names(action: &PlannedAction) -> (char, &'static str, &'static str) {
    match action {
        PlannedAction::Create { .. } => ('+', "create", "to create"),
        PlannedAction::Update { .. } => ('~', "update", "to update"),
        PlannedAction::Keep => ('=', "keep", "unchanged"),
        PlannedAction::Remove { .. } => ('-', "remove", "to remove"),
        PlannedAction::Orphan => ('?', "leave", "orphaned"),
    }
}

fn service_lines(plan: &ServicePlan) -> Vec<String> {
    let mut first = format!("  {} {}", names(&plan.action).0, plan.name);
    let mut details: Vec<String> = Vec::new();
    match &plan.action {
        PlannedAction::Create { spec } => {
            first += &format!(": {}", spec.task.container.image.as_given());
            details.extend(
                spec.task
                    .constraints
                    .iter()
                    .map(|it| format!("constraint: {it}")),
            );

            if spec.ports.iter().any(|it| !it.allowed_sources.is_empty()) {
                details.push(format!(
                    "ports: {}",
                    format_ports(&spec.ports, PortMode::Ingress)
                ));
            }
        }
        PlannedAction::Update { old, new, replaced } => {
            let changes = differences(old, new);
            details.extend(
                changes
                    .iter()
                    .map(|it| format!("{}: {}", it.compose_key(), it.change())),
            );
            details.sort();
            details.extend(
                replaced
                    .iter()
                    .map(|it| format!("replaces {}", describe(it))),
            );
        }
        PlannedAction::Keep => {}
        PlannedAction::Remove { tasks } => {
            details.extend(tasks.iter().map(|it| format!("stops {}", describe(it))));
        }
        PlannedAction::Orphan => {
            first += ": orphaned, not in the Compose files (--prune removes it)";
        }
    }
    details.extend(plan.volumes.iter().map(ToString::to_string));
    std::iter::once(first)
        .chain(details.iter().map(|it| format!("      {it}")))
        .collect()
}

fn describe(task: &ReplacedTask) -> String {
    let on = if task.node_name.is_empty() {
        ""
    } else {
        " on "
    };
    format!("{}{on}{}", task.name, task.node_name)
}

fn summary(services: &[ServicePlan]) -> String {
    let count = |word: &str| {
        services
            .iter()
            .filter(|it| names(&it.action).2 == word)
            .count()
    };
    let words = [
        "to create",
        "to update",
        "to remove",
        "unchanged",
        "orphaned",
    ];
    let replaced = services.iter().map(|it| {
        if let PlannedAction::Update { replaced, .. } = &it.action {
            replaced.len()
        } else {
            0
        }
    });
    let replaced: usize = replaced.sum();
    let tasks = if replaced == 1 {
        "task to replace"
    } else {
        "tasks to replace"
    };
    let counts = words
        .map(|word| (count(word), word))
        .into_iter()
        .chain([(replaced, tasks)]);
    let counts = counts.filter(|(count, _)| *count > 0);
    let parts: Vec<String> = counts
        .map(|(count, word)| format!("{count} {word}"))
        .collect();
    if parts.is_empty() {
        "no services".to_owned()
    } else {
        parts.join(", ")
    }
}

fn as_json(plan: &ServicePlan) -> Value {
    let (changes, tasks): (Vec<Difference>, &[ReplacedTask]) = match &plan.action {
        PlannedAction::Update { old, new, replaced } => (differences(old, new), replaced),
        PlannedAction::Remove { tasks } => (Vec::new(), tasks),
        PlannedAction::Create { .. } | PlannedAction::Keep | PlannedAction::Orphan => {
            (Vec::new(), &[])
        }
    };
    let task = |it: &ReplacedTask| json!({ "ID": it.id.to_string(), "Name": it.name, "Node": it.node_name });
    let mut object = json!({
        "Service": plan.name.as_str(), "Action": names(&plan.action).1,
        "Changes": changes_as_json(changes), "Tasks": tasks.iter().map(task).collect::<Vec<_>>(),
    });
    if let PlannedAction::Create { spec } = &plan.action {
        let constraints = spec.task.constraints.iter().map(ToString::to_string);
        object["Constraints"] = constraints.collect();
    }
    if !plan.volumes.is_empty() {
        object["Volumes"] = super::volumes::locations_as_json(&plan.volumes);
    }
    object
}

fn changes_as_json(changes: Vec<Difference>) -> Vec<Value> {
    let change = |it: Difference| json!({ "Field": it.field(), "Old": it.old, "New": it.new });
    changes.into_iter().map(change).collect()
}

fn network_as_json(plan: &NetworkPlan) -> Value {
    let action = match &plan.action {
        PlannedNetwork::Create { .. } => "create",
        PlannedNetwork::Update { .. } => "update",
        PlannedNetwork::Replace { .. } => "replace",
        PlannedNetwork::Keep => "keep",
    };
    let changes = changes_as_json(network_differences(&plan.action));
    json!({ "Network": plan.name.as_str(), "Action": action, "Changes": changes })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::samples::full_service;
    use common::TaskId;
    use common::network::NetworkSpec;
    use common::status::VolumeLocation;
    use expect_test::expect;
    use std::sync::Arc;
    use std::time::Duration;

    fn plans() -> Vec<ServicePlan> {
        let old = full_service().service.spec;
        let mut new = old.clone();
        let task = Arc::make_mut(&mut new.task);
        task.container.image = "web:2".parse().expect("an image");
        task.container.env = vec!["A=2".to_owned(), "C=3".to_owned()];
        task.container.stop_grace = Duration::from_millis(1500);
        new.labels
            .insert("com.docker.stack.image".to_owned(), "web:2".to_owned());
        let data = VolumeLocation {
            volume: "volume data".to_owned(),
            home: "rasp11".to_owned(),
            explanation: "on rasp11".to_owned(),
        };
        let task = ReplacedTask {
            id: TaskId(1),
            name: "web.1".to_owned(),
            node_name: "rasp11".to_owned(),
        };
        let plan = |name: &str, action| ServicePlan {
            name: name.parse().expect("a name"),
            action,
            volumes: Vec::new(),
        };
        vec![
            plan(
                "api",
                PlannedAction::Create {
                    spec: Box::new(old.clone()),
                },
            ),
            ServicePlan {
                volumes: vec![data],
                ..plan("db", PlannedAction::Keep)
            },
            plan(
                "old",
                PlannedAction::Remove {
                    tasks: vec![task.clone()],
                },
            ),
            plan("odd", PlannedAction::Orphan),
            plan(
                "web",
                PlannedAction::Update {
                    old: Box::new(old),
                    new: Box::new(new),
                    replaced: vec![task],
                },
            ),
        ]
    }

    fn networks() -> Vec<NetworkPlan> {
        let old = NetworkSpec::new("back".parse().expect("a name"));
        let new = NetworkSpec {
            encrypted: true,
            attachable: true,
            ..old.clone()
        };
        let [old, new] = [old, new].map(Box::new);
        let plan = |name: &str, action| NetworkPlan {
            name: name.parse().expect("a name"),
            action,
        };
        vec![
            plan("back", PlannedNetwork::Create { spec: new.clone() }),
            plan(
                "front",
                PlannedNetwork::Replace {
                    old: old.clone(),
                    new: new.clone(),
                },
            ),
            plan("side", PlannedNetwork::Update { old, new }),
            plan("deep", PlannedNetwork::Keep),
        ]
    }

    #[test]
    fn plans_as_text() {
        let new_configs = ["app_conf".to_owned()];
        let context = PlanContext {
            new_configs: &new_configs,
            networks: &networks(),
        };
        expect![[r#"
              + app_conf: new content
              + back: network
              ~ front: network is replaced, and all tasks on it
                  attachable: false -> true
                  encrypted: false -> true
              ~ side: network
                  attachable: false -> true
                  encrypted: false -> true
              + api: ghcr.io/me/web:1@sha256:00
                  constraint: node.labels.zone==west
              = db
                  volume data: on rasp11
              - old
                  stops web.1 on rasp11
              ? odd: orphaned, not in the Compose files (--prune removes it)
              ~ web
                  environment[A]: 1 -> 2
                  environment[B]: 2 -> (none)
                  environment[C]: (none) -> 3
                  image: ghcr.io/me/web:1@sha256:00 -> web:2
                  stop_grace_period: 3s -> 1.5s
                  replaces web.1 on rasp11
            1 to create, 1 to update, 1 to remove, 1 unchanged, 1 orphaned, 1 task to replace
        "#]]
        .assert_eq(&plan(&plans(), &context, Format::Table));
        let nothing = PlanContext {
            new_configs: &[],
            networks: &[],
        };
        assert_eq!(plan(&[], &nothing, Format::Table), "no services\n");
    }

    #[test]
    fn plans_as_json() {
        let context = PlanContext {
            new_configs: &[],
            networks: &networks()[..2],
        };
        expect![[r#"
            {"Action":"leave","Changes":[],"Service":"odd","Tasks":[]}
            {"Action":"update","Changes":[{"Field":"env[A]","New":"2","Old":"1"},{"Field":"env[B]","New":null,"Old":"2"},{"Field":"env[C]","New":"3","Old":null},{"Field":"image","New":"web:2","Old":"ghcr.io/me/web:1@sha256:00"},{"Field":"stop_grace","New":"1.5s","Old":"3s"}],"Service":"web","Tasks":[{"ID":"0000000000001","Name":"web.1","Node":"rasp11"}]}
            {"Action":"create","Changes":[],"Network":"back"}
            {"Action":"replace","Changes":[{"Field":"attachable","New":true,"Old":false},{"Field":"encrypted","New":true,"Old":false}],"Network":"front"}
        "#]].assert_eq(&plan(&plans()[3..], &context, Format::Json));
    }

    #[test]
    fn stacks() {
        let stacks = [v1::StackView {
            name: "shop".to_owned(),
            services: 5,
        }];
        expect![[r#"
            NAME      SERVICES
            shop      5
            {"Name":"shop","Services":"5"}
        "#]]
        .assert_eq(&(list(&stacks).table() + &list(&stacks).json()));
    }
}
