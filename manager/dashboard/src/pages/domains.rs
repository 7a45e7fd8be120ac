//! The domains of a service, and their traffic.

use super::widgets::{Tone, badge};
use client::Client;
use common::domains::traffic::Traffic;
use common::service::Service;
use maud::{Markup, html};

pub(super) async fn section(client: &Client, service: &Service) -> Markup {
    let name = service.spec.name.as_str();
    let mut listed = if service.spec.domains.is_empty() {
        Default::default()
    } else {
        // The rest of the page is useful without it.
        client.domains().await.unwrap_or_default()
    };
    listed.domains.retain(|it| it.service == name);

    let traffic = listed.traffic.remove(name).map(Traffic::try_from);
    let traffic = traffic.and_then(Result::ok).unwrap_or_default();

    html! {
        section #domains {
            @if !listed.domains.is_empty() {
                h2 { "Domains " span.muted { (describe(&traffic)) } }
                table {
                    @for domain in &listed.domains {
                        tr {
                            td.name { a href=(domain.url) rel="noreferrer" { (domain.url) } }
                            td {
                                @if domain.problem.is_empty() { (badge(Tone::Good, "ready")) }
                                @else { (badge(Tone::Bad, "problem")) " " (domain.problem) }
                            }
                        }
                    }
                }
            }
        }
    }
}

fn describe(traffic: &Traffic) -> String {
    if traffic.answers.requests == 0 {
        return "no requests in the last minute".to_owned();
    }

    format!(
        "last minute: {} requests, {} with 5xx, median {}, 95 % {}",
        traffic.answers.requests,
        traffic.answers.errors,
        traffic.describe_latency(50),
        traffic.describe_latency(95)
    )
}
