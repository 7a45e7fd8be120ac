//! The page of a stack.

use super::forms::{Button, hidden, token};
use super::widgets::counted;
use super::{Page, Sections, data, logs, problems, services, tasks, versions};
use crate::actions::Action;
use crate::deploy::UPDATES_IMAGES;
use crate::logs::LogSubject;
use crate::session::Session;
use client::views::ServiceView;
use common::Name;
use common::status::problem::entries;
use maud::{Markup, html};

pub(super) async fn sections(page: &mut Page<'_>, name: &Name) -> Sections {
    let session = page.session;
    let client = &session.client;
    let members = client.stack_services(name).await?;
    let names: Vec<String> = members
        .iter()
        .map(|it| it.service.spec.name.to_string())
        .collect();

    let (history, services, status, tasks, mut volumes) = tokio::try_join!(
        client.stack_versions(name),
        client.inspect_services(&names),
        client.problems(),
        client.tasks(&names),
        client.volumes(&[])
    )?;
    volumes.retain(|volume| volume.services.iter().any(|it| names.contains(it)));
    let now = services.now;

    let is_member = |name: &Name| members.iter().any(|it| it.service.spec.name == *name);
    let own = status
        .problems
        .iter()
        .filter(|it| it.subject.service().is_some_and(is_member));
    let cards = entries(own);
    let [log_filter, log] = logs::live(&LogSubject::Stack(name.clone()), &tasks.value);

    Ok(vec![
        head(session, name, &services.value),
        problems::section(page, &cards).await?,
        services::of_stack(page, &services.value, now).await,
        tasks::section(&tasks.value, now),
        log_filter,
        log,
        data::of_services(session, &volumes),
        versions::of_stack(session, name, &history.value, now),
    ])
}

fn head(session: &Session, name: &Name, services: &[ServiceView]) -> Markup {
    let can_start = services.iter().any(|it| it.service.stop.is_stopped);
    let start = Button::new(Action::StartStack, name, "Start").primary(true);
    let stop = Button::new(Action::StopStack, name, "Stop")
        .question(format!("Stop all tasks of {name}? Its data stays."));
    let remove = Button::new(Action::RemoveStack, name, "Remove")
        .question(format!("Remove {name}? Its volumes stay."));

    html! {
        section #head .heading {
            div {
                h1 { (name) }
                p.facts { span { "A stack of " (counted(services.len(), "service")) } }
            }
            div.actions {
                @if session.is_admin() { a.button href={ "deploy/" (name) } { "Edit" } }
                @if session.is_admin() && !can_start { (update_button(session, name)) }
                @if can_start { (start.render(session)) }
                @if !client::stack::is_stopped(services) { (stop.render(session)) }
                (remove.render(session))
            }
        }
    }
}

fn update_button(session: &Session, name: &Name) -> Markup {
    html! {
        form #update-images method="post" action="deploy#review" {
            (token(session))
            (hidden("stack", name.as_str()))
            button name=(UPDATES_IMAGES) value="yes" { "Update images" }
        }
    }
}
