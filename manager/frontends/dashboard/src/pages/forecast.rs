//! The forecast on the first page: what happens if a node fails.

use super::{Page, widgets};
use maud::{Markup, html};

/// The section is empty while there is no forecast, so that a live update can fill it.
pub(super) async fn section(page: &mut Page<'_>) -> Markup {
    let client = &page.session.client;
    let forecast = page.cache.forecast.get(client.forecast(None)).await;

    let rows = html! {
        @for node in &forecast.nodes {
            tr.loose {
                td { (widgets::link("nodes", &node.node)) }
                td.text { @for line in node.summary() { div { (widgets::prose(&line)) } } }
            }
        }
    };

    html! {
        section #forecast {
            @if !forecast.nodes.is_empty() {
                h2 { "If a node fails" }
                (widgets::table(&["Node", "Then"], &rows))
                @if let Some(remark) = forecast.remark() { p.muted { (remark) } }
            }
        }
    }
}
