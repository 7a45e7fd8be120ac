//! The pages. Each is a list of sections with IDs, which live updates replace.

mod alerts;
mod backups;
mod cache;
mod chart;
mod data;
mod domains;
mod editor;
mod events;
mod failover;
mod forecast;
mod forms;
mod images;
mod logs;
mod node;
mod overview;
mod ports;
mod problems;
mod schedules;
mod service;
mod services;
mod settings;
mod snapshots;
mod stack;
mod tasks;
#[cfg(test)]
mod tests;
mod versions;
mod widgets;

pub(crate) use cache::Cache;
pub(crate) use editor::editor;
pub(crate) use forms::confirmation;
pub(crate) use logs::log_line;

use crate::error::PageError;
use crate::fields::Fields;
use crate::session::Session;
use crate::view::View;
use maud::{DOCTYPE, Markup, html};

/// The ID of each section is the same in each update, even if it has no content.
type Sections = Result<Vec<Markup>, PageError>;

/// What a page is made from.
pub(crate) struct Page<'a> {
    pub(crate) session: &'a Session,
    pub(crate) query: &'a Fields,
    pub(crate) cache: &'a mut Cache,
}

impl Page<'_> {
    pub(crate) async fn sections(&mut self, view: &View) -> Sections {
        let session = self.session;

        match view {
            View::Overview => Box::pin(overview::sections(self)).await,
            View::Data => Box::pin(data::sections(self)).await,
            View::Domains => Box::pin(domains::sections(self)).await,
            View::Images => Box::pin(images::sections(session)).await,
            View::Schedules => Box::pin(schedules::sections(session)).await,
            View::Alerts => Box::pin(alerts::sections(session)).await,
            View::Events => Box::pin(events::sections(session)).await,
            View::Service(name) => Box::pin(service::sections(self, name)).await,
            View::Logs(subject) => Box::pin(logs::sections(self, subject)).await,
            View::Node(name) => Box::pin(node::sections(self, name)).await,
            View::Stack(name) => Box::pin(stack::sections(self, name)).await,
            View::Deploy(stack) => Box::pin(editor::sections(session, stack.as_ref())).await,
        }
    }
}

/// Renders a whole page. All paths of the dashboard are below `base`.
pub(crate) async fn document(
    base: &str,
    session: &Session,
    view: &View,
    query: &Fields,
) -> Result<Markup, PageError> {
    let mut page = Page {
        session,
        query,
        cache: &mut Cache::for_first_paint(),
    };
    let sections = page.sections(view).await?;

    let live = view
        .is_live()
        .then(|| format!("live{}?{}", view.path(), query.encode()));
    let body = html! {
        (navigation(session, Some(view)))
        p #state role="status" { (session.take_stale_warning()) }
        main data-live=[live] { @for section in sections { (section) } }
    };
    Ok(layout(base, view.title(), &body))
}

/// Renders a page that is the answer to a form, or an error.
pub(crate) fn frame(base: &str, session: &Session, title: &str, content: &Markup) -> Markup {
    layout(
        base,
        title,
        &html! { (navigation(session, None)) main { (content) } },
    )
}

pub(crate) fn message(title: &str, lines: &[String]) -> Markup {
    html! {
        section.message {
            h1 { (title) }
            @for line in lines { p { (widgets::prose(line)) } }
            // Without an address, the link leads to the overview.
            p { a.button href="./" data-back { "Back" } }
        }
    }
}

/// This page does not reveal the base path. A browser that has logged in remembers it.
pub(crate) fn not_logged_in() -> Markup {
    let body = html! {
        header.bar { (brand()) }
        main data-logged-out {
            section.message {
                h1 { "Not logged in" }
                p {
                    "Run " code { "skep dashboard" }
                    " on a manager. It prints an address that works once."
                }
            }
        }
    };
    layout("", "Not logged in", &body)
}

fn brand() -> Markup {
    html! { a.brand href="./" { img src="/icon.svg" alt=""; "skep" } }
}

fn navigation(session: &Session, current: Option<&View>) -> Markup {
    html! {
        header.bar {
            (brand())
            nav {
                @for it in &View::TABS {
                    a href={ "." (it.path()) } aria-current=[(Some(it) == current).then_some("page")] {
                        (it.title())
                    }
                }
            }
            div.account {
                @if session.is_admin() { a.button.primary href="deploy" { "Deploy" } }
                @else { span.badge.idle { "read-only" } }
                form method="post" action="logout" {
                    (forms::token(session)) button.plain { "Log out" }
                }
            }
        }
    }
}

fn layout(base: &str, title: &str, body: &Markup) -> Markup {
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
            body { (body) }
        }
    }
}
