//! The page of a service.

use super::forms::Button;
use super::{
    Page, Sections, chart, data, domains, logs, problems, schedules, services, settings, tasks,
    versions,
};
use crate::actions::Action;
use crate::logs::LogSubject;
use crate::session::Session;
use client::LoadOf;
use client::views::ServiceView;
use common::node::resources::Resources;
use common::service::{Mode, Service};
use common::status::problem::entries;
use common::{Name, Stamp};
use maud::{Markup, html};

pub(super) async fn sections(page: &mut Page<'_>, name: &Name) -> Sections {
    let session = page.session;
    let client = &session.client;
    let names = [name.to_string()];
    let (found, status, tasks, mut volumes) = tokio::try_join!(
        Box::pin(client.service(name.as_str())),
        client.problems(),
        client.tasks(&names),
        client.volumes(&[])
    )?;
    volumes.retain(|it| it.services.contains(&names[0]));
    let view = &found.value;
    let service = &view.service;

    let own = status
        .problems
        .iter()
        .filter(|it| it.subject.service() == Some(name));
    let cards = entries(own);
    let [log_filter, log] = logs::live(&LogSubject::Service(name.clone()), &tasks.value);

    Ok(vec![
        head(session, view, found.now),
        problems::section(page, &cards).await?,
        chart::section(page, &chart_subject(view, found.now)).await,
        tasks::section(&tasks.value, found.now),
        schedules::runs(service, found.now),
        log_filter,
        log,
        Box::pin(domains::of_service(session, service, found.now)).await,
        data::of_services(session, &volumes),
        versions::of_service(session, service, found.now),
        settings::section(session, &service.spec),
    ])
}

fn head(session: &Session, view: &ServiceView, now: Stamp) -> Markup {
    let service = &view.service;
    let spec = &service.spec;

    html! {
        section #head .heading {
            div {
                h1 { (spec.name) " " (services::replicas(view)) }
                p.facts {
                    @if let Some(it) = &spec.stack {
                        a href={ "stacks/" (it) } { "stack " b { (it) } }
                    }
                    span { (spec.task.container.image.name()) }
                    (services::addresses(session, service))
                    (schedules::summary(service, now))
                }
            }
            div.actions { @for button in buttons(service) { (button.render(session)) } }
        }
    }
}

fn buttons(service: &Service) -> Vec<Button> {
    let spec = &service.spec;
    let name = &spec.name;
    if let Some(stack) = spec.stack.as_ref().filter(|_| service.stop.is_stopped) {
        return vec![Button::new(Action::StartStack, stack, "Start its stack").primary(true)];
    }

    let mut buttons = Vec::new();
    if let Mode::Replicated { replicas } = spec.mode {
        let number = html! {
            input type="number" name="value" min="0" value=(replicas) required aria-label="Replicas";
        };
        buttons.push(Button::new(Action::Scale, name, "Scale").inputs(number));
    }
    if service.autoscaling.is_paused {
        buttons.push(Button::new(
            Action::ResumeAutoscaling,
            name,
            "Resume autoscaling",
        ));
    }

    if spec.schedule.is_some() {
        buttons.extend(schedules::buttons(service));
    } else if !spec.is_update_hook() {
        let question = format!("Restart all tasks of {name}?");
        buttons.push(Button::new(Action::Restart, name, "Restart").question(question));
    }

    // The next deployment would bring a service of a stack back.
    if spec.stack.is_none() || spec.is_update_hook() {
        let question = format!("Remove {name}? Its volumes stay.");
        buttons.push(Button::new(Action::RemoveService, name, "Remove").question(question));
    }
    buttons
}

fn chart_subject(view: &ServiceView, now: Stamp) -> chart::Subject<'_> {
    let service = &view.service;
    let of_task = service.spec.task.limits;
    let tasks = u64::from(view.status.desired.max(1));

    let previous = service.history.iter().map(|it| (it.number, it.since));
    chart::Subject {
        of: LoadOf::Service(service.spec.name.as_str()),
        limits: Resources {
            cpu_nanos: of_task.cpu_nanos.saturating_mul(tasks),
            memory_bytes: of_task.memory_bytes.saturating_mul(tasks),
        },
        deployments: previous
            .chain([(service.number, service.renewed)])
            .collect(),
        now,
    }
}
