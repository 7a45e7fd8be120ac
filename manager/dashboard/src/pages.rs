//! The pages. Each is a list of sections with IDs, which live updates replace.

mod chart;
mod node;
mod overview;
mod service;
mod stack;
mod widgets;

pub(crate) use chart::Charts;
pub(crate) use service::{log_line, log_request};

use crate::Role;
use crate::api::Reply;
use crate::sessions::Session;
use common::Name;
use maud::{DOCTYPE, Markup, html};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum View {
    Now,
    Events,
    Service(Name),
    /// The last lines, for browsers without JavaScript.
    Logs(Name),
    Node(Name),
    Stack(Name),
}

impl View {
    pub(crate) fn of(path: &str) -> Option<View> {
        Some(match path.split('/').collect::<Vec<_>>()[..] {
            ["", ""] => View::Now,
            ["", "events"] => View::Events,
            ["", "services", name] => View::Service(name.parse().ok()?),
            ["", "logs", name] => View::Logs(name.parse().ok()?),
            ["", "nodes", name] => View::Node(name.parse().ok()?),
            ["", "stacks", name] => View::Stack(name.parse().ok()?),
            _ => return None,
        })
    }

    pub(crate) fn path(&self) -> String {
        match self {
            View::Now => "/".to_owned(),
            View::Events => "/events".to_owned(),
            View::Service(name) => format!("/services/{name}"),
            View::Logs(name) => format!("/logs/{name}"),
            View::Node(name) => format!("/nodes/{name}"),
            View::Stack(name) => format!("/stacks/{name}"),
        }
    }

    fn title(&self) -> &str {
        match self {
            View::Now => "Now",
            View::Events => "Events",
            View::Service(name) | View::Logs(name) | View::Node(name) | View::Stack(name) => {
                name.as_str()
            }
        }
    }
}

pub(crate) async fn sections(
    session: &Session,
    view: &View,
    charts: &mut Charts,
) -> Reply<Vec<Markup>> {
    match view {
        View::Now => Box::pin(overview::now(&session.api)).await,
        View::Events => overview::events(&session.api).await,
        View::Service(name) => Box::pin(service::sections(session, name, charts)).await,
        View::Logs(name) => service::logs(&session.api, name).await,
        View::Node(name) => Box::pin(node::sections(session, name, charts)).await,
        View::Stack(name) => Box::pin(stack::sections(session, name)).await,
    }
}

/// `base`: the path below which the dashboard is.
pub(crate) async fn document(base: &str, session: &Session, view: &View) -> Reply<Markup> {
    let sections = sections(session, view, &mut Charts::for_first_paint()).await?;
    let live = (!matches!(view, View::Logs(_))).then(|| format!("live{}", view.path()));
    let navigation = html! {
        @for it in [View::Now, View::Events] {
            a href={ "." (it.path()) } aria-current=[(it == *view).then_some("page")] { (it.title()) }
        }
        span.grow {}
        @if session.role == Role::Viewer { span.muted { "read-only" } }
        form method="post" action="logout" { (widgets::token(session)) button.plain { "Log out" } }
    };
    let main = html! {
        p #state role="status" {}
        main data-live=[live] { @for section in sections { (section) } }
    };
    Ok(layout(base, view.title(), &navigation, &main))
}

pub(crate) fn message(base: &str, title: &str, text: &str) -> Markup {
    layout(
        base,
        title,
        &html! {},
        &html! { main { section { h1 { (title) } p { (text) } } } },
    )
}

fn layout(base: &str, title: &str, navigation: &Markup, main: &Markup) -> Markup {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                base href={ (base) "/" };
                title { (title) " · skep" }
                link rel="icon" href="/icon.svg";
                link rel="stylesheet" href="/style.css";
                script src="/live.js" defer {}
            }
            body {
                nav { a.brand href="./" { img src="/icon.svg" alt=""; "skep" } (navigation) }
                (main)
            }
        }
    }
}
