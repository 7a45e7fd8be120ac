//! The images of all nodes.

use super::Sections;
use super::forms::Button;
use super::widgets::{self, ROWS_MAX, Tone, badge, counted, size};
use crate::actions::Action;
use crate::session::Session;
use client::views::ImageView;
use maud::{Markup, html};

const HEADS: [&str; 6] = [
    "Image",
    "~Version",
    "~Platform",
    "Size>",
    "~Nodes",
    "Used by",
];
/// With more nodes, a row shows only their number.
const NODES_SHOWN_MAX: usize = 4;

pub(super) async fn sections(session: &Session) -> Sections {
    let images = session.client.images(&[]).await?.value;

    let question = "Remove the images that skep has pulled or copied, and that no service needs?";
    let prune = Button::new(Action::PruneImages, "", "Remove unused").question(question.to_owned());
    let rows = html! { @for it in images.iter().take(ROWS_MAX) { (row(it, &images)) } };

    Ok(vec![
        html! {
            section #head .heading {
                div {
                    h1 { "Images" }
                    p.facts { span { "Nodes copy them from each other when a task needs one." } }
                }
                div.actions { (prune.render(session)) }
            }
        },
        html! {
            section #images {
                @if images.is_empty() { (widgets::empty("No node has one yet.")) }
                @else { (widgets::table(&HEADS, &rows)) }
                (widgets::more(images.len(), ROWS_MAX))
            }
        },
    ])
}

fn row(view: &ImageView, all: &[ImageView]) -> Markup {
    let image = &view.image;

    html! {
        tr {
            td.text {
                b { (view.names()) }
                @if view.is_outdated_among(all) { " " (badge(Tone::Idle, "outdated")) }
            }
            td.wide.muted {
                code { (format!("{:.12}", image.version.trim_start_matches("sha256:"))) }
            }
            td.wide.muted { (image.platform) }
            td.end.number { (size(image.bytes)) }
            td.wide {
                @if view.nodes.len() > NODES_SHOWN_MAX { (counted(view.nodes.len(), "node")) }
                @else { (widgets::links("nodes", &view.nodes)) }
            }
            td.text {
                @if !view.services.is_empty() { (widgets::links("services", &view.services)) }
                @else if !view.rollbacks.is_empty() { span.muted { "kept for a rollback" } }
                @else { span.muted { "unused" } }
            }
        }
    }
}
