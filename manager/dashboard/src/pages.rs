//! The pages. Each is a list of sections with IDs, which live updates replace.

mod chart;
mod data;
mod domains;
mod node;
mod overview;
mod service;
mod stack;
mod widgets;

pub(crate) use chart::Charts;
pub(crate) use service::{log_line, log_options};

use crate::error::PageError;
use crate::sessions::{Role, Session};
use crate::view::View;
use maud::{DOCTYPE, Markup, html};

pub(crate) async fn sections(
    session: &Session,
    view: &View,
    charts: &mut Charts,
) -> Result<Vec<Markup>, PageError> {
    match view {
        View::Now => Box::pin(overview::now(&session.client)).await,
        View::Events => overview::events(&session.client).await,
        View::Service(name) => Box::pin(service::sections(session, name, charts)).await,
        View::Logs(name) => service::logs(&session.client, name).await,
        View::Node(name) => Box::pin(node::sections(session, name, charts)).await,
        View::Stack(name) => Box::pin(stack::sections(session, name)).await,
    }
}

/// Renders a whole page. All paths of the dashboard are below `base`.
pub(crate) async fn document(
    base: &str,
    session: &Session,
    view: &View,
) -> Result<Markup, PageError> {
    let sections = sections(session, view, &mut Charts::for_first_paint()).await?;
    let is_live = !matches!(view, View::Logs(_));
    let live = is_live.then(|| format!("live{}", view.path()));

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
    let main = html! { main { section { h1 { (title) } p { (text) } } } };
    layout(base, title, &html! {}, &main)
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
