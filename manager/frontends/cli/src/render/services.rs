//! Output of `service ls`.

use super::display_image;
use super::output::{Column, List};
use super::ports::format_ports;
use crate::args::choices::ModeKind;
use crate::args::filter::{ServiceFilter, passes};
use client::views::ServiceView;
use common::network::PortMode;
use common::service::Mode;
use common::status::ServiceStatus;

pub(crate) fn mode_of(service: &ServiceView) -> ModeKind {
    match service.service.spec.mode {
        Mode::Replicated { .. } => ModeKind::Replicated,
        Mode::Global => ModeKind::Global,
        Mode::ReplicatedJob { .. } => ModeKind::ReplicatedJob,
        Mode::GlobalJob => ModeKind::GlobalJob,
    }
}

pub(crate) fn matches(service: &ServiceView, filters: &[ServiceFilter]) -> bool {
    let spec = &service.service.spec;
    passes(filters, |filter| match filter {
        ServiceFilter::Id(id) => service.service.id.to_string().starts_with(id),
        ServiceFilter::Name(name) => spec.name.as_str().starts_with(name),
        ServiceFilter::Label(label) => label.matches(&spec.labels),
        ServiceFilter::Mode(mode) => mode_of(service) == *mode,
    })
}

pub(crate) fn list(services: &[ServiceView]) -> List {
    let columns: &[Column<'_, ServiceView>] = &[
        ("ID", "ID", &|it| it.service.id.to_string().into()),
        ("NAME", "Name", &|it| it.service.spec.name.as_str().into()),
        // Docker accepts `replicated-job`, but shows `replicated job`.
        ("MODE", "Mode", &|it| {
            mode_of(it).as_str().replace('-', " ").into()
        }),
        ("REPLICAS", "", &|it| (replicas(it) + pause(it)).into()),
        ("", "Replicas", &|it| replicas(it).into()),
        ("IMAGE", "Image", &|it| {
            display_image(it.service.spec.task.container.image.as_given()).into()
        }),
        ("PORTS", "Ports", &|it| {
            format_ports(&it.service.ports(), PortMode::Ingress).into()
        }),
    ];
    List::new(services, columns)
}

/// Returns a remark about why tasks do not run. Scripts get Docker's text without it.
fn pause(view: &ServiceView) -> &'static str {
    let service = &view.service;
    if service.stop.is_stopped {
        " (stopped)"
    } else if service
        .update
        .as_ref()
        .is_some_and(|it| it.state.is_paused())
    {
        " (update failed)"
    } else if service.schedule.is_paused {
        " (paused)"
    } else if view.has_completed() && !service.spec.mode.is_job() {
        " (completed)"
    } else {
        ""
    }
}

/// Returns the running and the desired tasks, with a remark about what determines their number.
fn replicas(view: &ServiceView) -> String {
    let spec = &view.service.spec;
    let ServiceStatus {
        running,
        desired,
        completed,
        ..
    } = &view.status;

    let remark = if let Some(schedule) = &spec.schedule {
        schedule.cron.to_string()
    } else if let Some(limits) = view.service.describe_autoscaling() {
        limits
    } else if spec.mode.is_job() {
        format!("{completed}/{desired} completed")
    } else if let Some(max) = spec.task.replicas_max_per_node {
        format!("max {max} per node")
    } else {
        return format!("{running}/{desired}");
    };
    format!("{running}/{desired} ({remark})")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::samples::{full_service, plain_service};
    use expect_test::expect_file;

    #[test]
    fn ls() {
        let mut job = full_service();
        job.service.spec.mode = Mode::ReplicatedJob {
            completions: 5,
            concurrent_max: 2,
        };
        let services = [plain_service(), full_service(), job];
        expect_file!["expected/service_ls.txt"].assert_eq(&list(&services).table());
        expect_file!["expected/service_ls.json"].assert_eq(&list(&services).json());
    }

    #[test]
    fn filters() {
        for (text, expected) in [
            ("name=we", true),
            ("name=eb", false),
            ("mode=global", false),
            ("label=zone", true),
            ("label=zone=east", false),
        ] {
            let filters = [text.parse().expect("a filter")];
            assert_eq!(matches(&full_service(), &filters), expected, "{text}");
        }
    }
}
