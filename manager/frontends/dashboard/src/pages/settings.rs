//! The settings of a service. Variables and commands often contain passwords, so a read-only
//! visitor sees only their names.

use super::widgets::size;
use crate::session::Session;
use common::config::ConfigKind;
use common::container::{Access, Mount, MountSource};
use common::image::short_digest;
use common::node::resources::{Resources, display_cpus};
use common::service::ServiceSpec;
use maud::{Markup, html};

pub(super) fn section(session: &Session, spec: &ServiceSpec) -> Markup {
    let task = &spec.task;
    let container = &task.container;

    let variable = |text: &String| match text.split_once('=') {
        Some((name, _)) if !session.is_admin() => name.to_owned(),
        Some(_) | None => text.clone(),
    };
    let command = container.args.iter().filter(|_| session.is_admin());
    let configs = container.config_refs.iter();

    let settings: [(&str, Vec<String>); 9] = [
        ("Image", vec![short_digest(container.image.as_given())]),
        ("Command", command.map(|it| it.join(" ")).collect()),
        ("Environment", container.env.iter().map(variable).collect()),
        ("Mounts", container.mounts.iter().map(mount).collect()),
        (
            "Configs and secrets",
            configs
                .filter(|it| it.kind != ConfigKind::Variables)
                .map(|it| format!("{} {} at {}", it.kind, it.name, it.target))
                .collect(),
        ),
        ("Limits", resources(task.limits)),
        ("Reservations", resources(task.reservations)),
        ("Networks", task.networks.keys().cloned().collect()),
        (
            "Constraints",
            task.constraints.iter().map(ToString::to_string).collect(),
        ),
    ];
    let given = settings.iter().filter(|(_, values)| !values.is_empty());

    html! {
        section #settings {
            details #all-settings {
                summary { "Settings" }
                dl.card {
                    @for (name, values) in given {
                        dt { (name) }
                        dd { @for value in values { p { code { (value) } } } }
                    }
                }
            }
        }
    }
}

fn mount(mount: &Mount) -> String {
    let source = match &mount.source {
        MountSource::Bind(bind) => &bind.path,
        MountSource::Volume(volume) => volume.name.as_deref().unwrap_or("an anonymous volume"),
        MountSource::Tmpfs(_) => "a tmpfs",
    };

    match mount.access {
        Access::ReadWrite => format!("{source} at {}", mount.target),
        Access::ReadOnly => format!("{source} at {}, read-only", mount.target),
    }
}

fn resources(resources: Resources) -> Vec<String> {
    let Resources {
        cpu_nanos,
        memory_bytes,
    } = resources;

    let cpu = (cpu_nanos > 0).then(|| format!("{} CPU cores", display_cpus(cpu_nanos)));
    let memory = (memory_bytes > 0).then(|| format!("{} of memory", size(memory_bytes)));
    cpu.into_iter().chain(memory).collect()
}
