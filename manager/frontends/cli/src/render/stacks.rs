//! Output of `stack ls` and `stack plan`.

use super::output::{Column, List};
use super::ports::format_ports;
use super::style::Tone;
use super::{json_lines, short_digest};
use crate::args::format::Format;
use client::spec_diff::{Difference, differences};
use client::views::ServiceView;
use common::image::ImageRef;
use common::network::PortMode;
use common::service::ServiceSpec;
use common::service::placeholder::secrets::SecretPlaceholder;
use common::stack::git::{RepositoryView, short_commit};
use common::stack::{NetworkPlan, PlannedAction, PlannedNetwork, ReplacedTask, ServicePlan};
use common::status::Progress;
use common::status::stack::StackView;
use serde_json::{Value, json};

pub(crate) fn list(stacks: &[StackView], services: &[ServiceView]) -> List {
    let commit_heading = commit_heading(stacks.iter().map(|it| &it.commit));
    let columns: &[Column<'_, StackView>] = &[
        ("NAME", "Name", &|it| it.name.as_str().into()),
        // Docker prints the number as a string.
        ("SERVICES", "Services", &|it| it.services.to_string().into()),
        ("STATUS", "Status", &|it| {
            let pause = if it.is_paused {
                " (gets no commits)"
            } else {
                ""
            };
            (status(it.name.as_str(), services) + pause).into()
        }),
        (commit_heading, "Commit", &|it| {
            commit(it.commit.as_deref()).into()
        }),
    ];
    List::new(stacks, columns)
}

/// The column of the commits has a heading, and so is in the table, only for users of git.
pub(super) fn commit_heading<'a>(
    mut commits: impl Iterator<Item = &'a Option<String>>,
) -> &'static str {
    if commits.any(Option::is_some) {
        "COMMIT"
    } else {
        ""
    }
}

pub(super) fn commit(hash: Option<&str>) -> String {
    hash.map(short_commit).unwrap_or_default()
}

pub(crate) fn repositories(all: &[RepositoryView]) -> List {
    let status = |it: &RepositoryView| match &it.check {
        None => "being read",
        Some(check) if check.failure.is_some() => "cannot be read (see `skep status`)",
        Some(check) if !check.refused.is_empty() => "not all accepted (see `skep status`)",
        Some(_) => "accepted",
    };

    let columns: &[Column<'_, RepositoryView>] = &[
        ("REPOSITORY", "Repository", &|it| {
            it.source.to_string().into()
        }),
        ("COMMIT", "Commit", &|it| {
            commit(it.check.as_ref().and_then(|it| it.commit.as_deref())).into()
        }),
        ("STATUS", "Status", &|it| status(it).into()),
    ];
    List::new(all, columns)
}

/// Names the services that are not in their desired state.
fn status(stack: &str, services: &[ServiceView]) -> String {
    let mut failed = Vec::new();
    let mut rolled_back = Vec::new();
    let mut incomplete = Vec::new();
    let mut stopped = Vec::new();
    let mut count = 0;

    for view in services {
        let spec = &view.service.spec;
        if spec.stack.as_ref().is_none_or(|it| it.as_str() != stack) {
            continue;
        }

        // The job of an earlier migration is not stopped with its stack.
        count += usize::from(!spec.is_update_hook());

        let update = view.service.update.as_ref();
        let was_rolled_back =
            update.is_some_and(|it| it.state.is_rollback() && it.trouble.is_some());

        match view.status.progress {
            Progress::Converged if view.service.stop.is_stopped => stopped.push(spec.name.as_str()),
            Progress::Converged if was_rolled_back => rolled_back.push(spec.name.as_str()),
            Progress::Converged => {}
            Progress::Progressing { .. } => incomplete.push(spec.name.as_str()),
            Progress::Failed { .. } => failed.push(spec.name.as_str()),
        }
    }

    if stopped.len() == count && count > 0 {
        return "stopped".to_owned();
    }

    let groups = [
        ("failed:", failed),
        ("waiting for", incomplete),
        ("rolled back:", rolled_back),
        ("stopped:", stopped),
    ];
    match groups.iter().find(|(_, names)| !names.is_empty()) {
        Some((label, names)) => format!("{label} {}", names.join(", ")),
        None => "running".to_owned(),
    }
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

/// Lists the images that a deployment builds first. The rest of its plan has those of now.
pub(crate) fn builds<'a>(images: impl Iterator<Item = &'a ImageRef>, format: Format) -> String {
    let names = images.map(ImageRef::as_given);
    let line = |name| format!("  + {name}: image is built, and replaces the tasks if it differs\n");

    match format {
        Format::Table => names.map(line).collect(),
        Format::Json => json_lines(names.map(|it| json!({ "Image": it, "Action": "build" }))),
    }
}

fn as_text(services: &[ServicePlan], context: &PlanContext<'_>) -> String {
    let new_configs = context.new_configs.iter();
    let mut lines: Vec<String> = new_configs
        .map(|it| format!("  + {it}: new content"))
        .collect();
    lines.extend(context.networks.iter().flat_map(network_lines));

    let changed = services.iter().filter(|it| !it.is_unchanged());
    lines.extend(changed.flat_map(service_lines));
    lines.push(summary(services));
    lines.join("\n") + "\n"
}

fn network_lines(plan: &NetworkPlan) -> Vec<String> {
    let name = &plan.name;
    let first = match &plan.action {
        PlannedNetwork::Create { .. } => format!("  + {name}: network"),
        PlannedNetwork::Keep => return Vec::new(),
        PlannedNetwork::Update { .. } => format!("  ~ {name}: network"),
        PlannedNetwork::Replace { .. } => {
            format!("  ~ {name}: network is replaced, and all tasks on it")
        }
    };

    let mut lines = vec![first];
    for difference in network_differences(&plan.action) {
        lines.push(format!(
            "      {}: {}",
            difference.field(),
            difference.change()
        ));
    }
    lines
}

fn network_differences(action: &PlannedNetwork) -> Vec<Difference> {
    match action {
        PlannedNetwork::Create { .. } | PlannedNetwork::Keep => Vec::new(),
        PlannedNetwork::Update { old, new } | PlannedNetwork::Replace { old, new } => {
            differences(old, new)
        }
    }
}

/// A [`PlannedAction`] without its data.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ActionKind {
    Create,
    Update,
    Remove,
    Keep,
    Orphan,
}

impl ActionKind {
    /// The kinds in the order of the summary, with their words there.
    const SUMMARY: [(ActionKind, &str); 5] = [
        (ActionKind::Create, "to create"),
        (ActionKind::Update, "to update"),
        (ActionKind::Remove, "to remove"),
        (ActionKind::Keep, "unchanged"),
        (ActionKind::Orphan, "orphaned"),
    ];

    fn of(plan: &ServicePlan) -> ActionKind {
        match &plan.action {
            PlannedAction::Create { .. } => ActionKind::Create,
            PlannedAction::Update { .. } => ActionKind::Update,
            PlannedAction::Remove { .. } => ActionKind::Remove,
            PlannedAction::Keep => ActionKind::Keep,
            PlannedAction::Orphan => ActionKind::Orphan,
        }
    }

    fn symbol(self) -> char {
        match self {
            ActionKind::Create => '+',
            ActionKind::Update => '~',
            ActionKind::Remove => '-',
            ActionKind::Keep => '=',
            ActionKind::Orphan => '?',
        }
    }

    fn tone(self) -> Tone {
        match self {
            ActionKind::Create => Tone::Good,
            ActionKind::Update | ActionKind::Orphan => Tone::Notable,
            ActionKind::Remove => Tone::Bad,
            ActionKind::Keep => Tone::Faint,
        }
    }

    fn name_in_json(self) -> &'static str {
        match self {
            ActionKind::Create => "create",
            ActionKind::Update => "update",
            ActionKind::Remove => "remove",
            ActionKind::Keep => "keep",
            ActionKind::Orphan => "leave",
        }
    }
}

fn service_lines(plan: &ServicePlan) -> Vec<String> {
    let kind = ActionKind::of(plan);
    let heading = format!("{} {}", kind.symbol(), plan.name);
    let mut first = format!("  {}", kind.tone().paint(&heading));
    let mut details: Vec<String> = Vec::new();
    match &plan.action {
        PlannedAction::Create { spec } => {
            first += &format!(": {}", short_digest(spec.task.container.image.as_given()));
            for constraint in &spec.task.constraints {
                details.push(format!("constraint: {constraint}"));
            }

            if spec.ports.iter().any(|it| !it.allowed_sources.is_empty()) {
                let ports = format_ports(&spec.ports, PortMode::Ingress);
                details.push(format!("ports: {ports}"));
            }
        }
        PlannedAction::Update { old, new, replaced } => {
            for change in differences(old, new) {
                if !change.is_of_variables() {
                    details.push(format!("{}: {}", change.compose_key(), change.change()));
                }
            }
            for variable in &plan.changed_variables {
                details.push(describe_variable(new, variable));
            }
            details.sort();
            for task in replaced {
                details.push(Tone::Faint.paint(&format!("replaces {}", describe(task))));
            }
        }
        PlannedAction::Keep => {}
        PlannedAction::Remove { tasks } => {
            details.extend(tasks.iter().map(|it| format!("stops {}", describe(it))));
        }
        PlannedAction::Orphan => {
            first += ": orphaned, not in the Compose files (--remove-orphans removes it)";
        }
    }
    details.extend(plan.volumes.iter().map(ToString::to_string));

    std::iter::once(first)
        .chain(details.iter().map(|it| format!("      {it}")))
        .collect()
}

/// The value may be a password, so this names only the variable.
fn describe_variable(spec: &ServiceSpec, variable: &str) -> String {
    let placeholder = SecretPlaceholder::Variable(variable).to_string();

    // A value from an `env_file` has no variable that the user would know.
    let mut entries = spec
        .task
        .container
        .env
        .iter()
        .filter_map(|it| it.split_once('='));
    match entries.find(|(_, value)| *value == placeholder) {
        Some((name, _)) => format!("environment[{name}] has a new value"),
        None => format!("${{{variable}}} has a new value"),
    }
}

fn describe(task: &ReplacedTask) -> String {
    if task.node_name.is_empty() {
        task.name.clone()
    } else {
        format!("{} on {}", task.name, task.node_name)
    }
}

fn summary(services: &[ServicePlan]) -> String {
    if services.is_empty() {
        return "no services".to_owned();
    }

    let mut parts = Vec::new();
    for (kind, words) in ActionKind::SUMMARY {
        let of_kind = services.iter().filter(|it| ActionKind::of(it) == kind);
        let count = of_kind.count();
        if count > 0 {
            parts.push(format!("{count} {words}"));
        }
    }

    let mut tasks = 0;
    for plan in services {
        if let PlannedAction::Update { replaced, .. } = &plan.action {
            tasks += replaced.len();
        }
    }
    match tasks {
        0 => {}
        1 => parts.push("1 task to replace".to_owned()),
        _ => parts.push(format!("{tasks} tasks to replace")),
    }

    parts.join(", ")
}

fn as_json(plan: &ServicePlan) -> Value {
    let (changes, tasks): (Vec<Difference>, &[ReplacedTask]) = match &plan.action {
        PlannedAction::Update { old, new, replaced } => (differences(old, new), replaced),
        PlannedAction::Remove { tasks } => (Vec::new(), tasks),
        PlannedAction::Create { .. } | PlannedAction::Keep | PlannedAction::Orphan => {
            (Vec::new(), &[])
        }
    };

    let mut object = json!({
        "Service": plan.name.as_str(),
        "Action": ActionKind::of(plan).name_in_json(),
        "Changes": changes_as_json(changes),
        "Tasks": tasks.iter().map(task_as_json).collect::<Vec<_>>(),
    });
    if let PlannedAction::Create { spec } = &plan.action {
        let constraints = spec.task.constraints.iter().map(ToString::to_string);
        object["Constraints"] = constraints.collect();
    }
    if !plan.changed_variables.is_empty() {
        object["ChangedVariables"] = json!(plan.changed_variables);
    }
    if !plan.volumes.is_empty() {
        object["Volumes"] = super::volumes::locations_as_json(&plan.volumes);
    }
    object
}

fn task_as_json(task: &ReplacedTask) -> Value {
    json!({ "ID": task.id.to_string(), "Name": task.name, "Node": task.node_name })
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
    use common::config::{ConfigKind, ConfigRef};
    use common::network::NetworkSpec;
    use common::service::update::{Ratio, UpdateOrder};
    use common::service::{Mode, STACK_DIRECTORY_LABEL};
    use common::status::VolumeLocation;
    use common::volume::standby::{FailoverMode, StandbyPolicy};
    use common::{ConfigId, TaskId};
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
            primary: "rasp11".to_owned(),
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
            changed_variables: Vec::new(),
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
    fn fields_have_the_names_of_compose_keys() {
        let mut old = full_service().service.spec;
        let password = |id| {
            ConfigRef::of(
                ConfigId(id),
                ConfigKind::Secret,
                "password".parse().expect("a name"),
            )
        };
        Arc::make_mut(&mut old.task).container.config_refs = vec![password(1)];
        let mut new = old.clone();
        new.mode = Mode::Replicated { replicas: 5 };
        new.labels
            .insert("c".to_owned(), "of the service".to_owned());
        new.update.failure_ratio_max = Ratio(250_000);
        new.ports[0].allowed_sources = vec!["10.0.0.0/8".parse().expect("a subnet")];
        let task = Arc::make_mut(&mut new.task);
        task.limits.cpu_nanos *= 2;
        task.limits.memory_bytes *= 2;
        task.container.config_refs = vec![password(2)];
        task.container.kernel.privileged = true;
        task.container
            .labels
            .insert("c".to_owned(), "of containers".to_owned());
        let lines: Vec<String> = differences(&old, &new)
            .iter()
            .map(|it| format!("{}: {}", it.compose_key(), it.change()))
            .collect();
        expect![[r#"
            privileged: false -> true
            labels.c: d -> of containers
            deploy.labels.c: (none) -> of the service
            deploy.resources.limits.cpus: 0.5 -> 1
            deploy.resources.limits.memory: 64MiB -> 128MiB
            deploy.replicas: 3 -> 5
            ports[0].x-allow-from[0]: (none) -> 10.0.0.0/8
            secrets[password]: content -> new content
            deploy.update_config.max_failure_ratio: 0 -> 0.25"#]]
        .assert_eq(&lines.join("\n"));
    }

    #[test]
    fn a_plan_has_the_words_of_compose_files_and_no_internal_field() {
        let mut old = full_service().service.spec;
        old.update.order = UpdateOrder::StopFirst;
        Arc::make_mut(&mut old.task).standby_policies =
            [("rows".to_owned(), StandbyPolicy::default())].into();

        let mut new = old.clone();
        new.update.order = UpdateOrder::StartFirst;
        new.labels
            .insert(STACK_DIRECTORY_LABEL.to_owned(), "/srv".to_owned());
        let task = Arc::make_mut(&mut new.task);
        task.limits.memory_bytes = 0;
        task.backup.excluded.insert("cache".to_owned());
        task.standby_policies.get_mut("rows").unwrap().failover = FailoverMode::Auto;
        let name = "password".parse().expect("a name");
        task.container.config_refs = vec![ConfigRef::of(ConfigId(1), ConfigKind::Secret, name)];

        let lines: Vec<String> = differences(&old, &new)
            .iter()
            .map(|it| format!("{}: {}", it.compose_key(), it.change()))
            .collect();
        expect![[r#"
            x-backup[cache]: (none) -> false
            deploy.resources.limits.memory: 64MiB -> (none)
            secrets[password].name: (none) -> password
            x-standby.rows.failover: manual -> auto
            deploy.update_config.order: stop-first -> start-first"#]]
        .assert_eq(&lines.join("\n"));
    }

    #[test]
    fn a_plan_has_no_defaults_and_no_values_of_variables() {
        let old = full_service().service.spec;
        let mut new = old.clone();
        new.domains
            .push("blog.local:2368".parse().expect("a route"));
        Arc::make_mut(&mut new.task).container.env = vec![
            r#"A=db://{{variable "PASSWORD"}}@db"#.to_owned(),
            r#"B={{variable "WEB__B"}}"#.to_owned(),
        ];

        let plan = ServicePlan {
            name: old.name.clone(),
            action: PlannedAction::Update {
                old: Box::new(old),
                new: Box::new(new),
                replaced: Vec::new(),
            },
            volumes: Vec::new(),
            changed_variables: vec!["PASSWORD".to_owned(), "WEB__B".to_owned()],
        };
        let expected = [
            "  ~ web",
            "      ${PASSWORD} has a new value",
            "      environment[A]: 1 -> db://${PASSWORD}@db",
            "      environment[B] has a new value",
            "      environment[B]: 2 -> ${WEB__B}",
            "      x-domain[blog.local].name: (none) -> blog.local",
            "      x-domain[blog.local].port: (none) -> 2368",
        ];
        assert_eq!(service_lines(&plan), expected);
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
              + api: ghcr.io/me/web:1@00
                  constraint: node.labels.zone==west
              = db
                  volume data: on rasp11
              - old
                  stops web.1 on rasp11
              ? odd: orphaned, not in the Compose files (--remove-orphans removes it)
              ~ web
                  environment[A]: 1 -> 2
                  environment[B]: 2 -> (none)
                  environment[C]: (none) -> 3
                  image: ghcr.io/me/web:1@00 -> web:2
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

        let mut kept = plans().remove(1);
        kept.volumes.clear();
        assert_eq!(plan(&[kept], &nothing, Format::Table), "1 unchanged\n");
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
        let stacks = [StackView {
            commit: None,
            follows: None,
            is_paused: false,
            name: "shop".parse().expect("a name"),
            services: 5,
        }];
        expect![[r#"
            NAME      SERVICES   STATUS
            shop      5          running
            {"Commit":"","Name":"shop","Services":"5","Status":"running"}
        "#]]
        .assert_eq(&(list(&stacks, &[]).table() + &list(&stacks, &[]).json()));
    }
}
