//! Domains with their certificates and their traffic, and floating addresses.

use super::widgets::{self, ROWS_MAX, Tone, badge, link};
use super::{Page, Sections};
use crate::session::Session;
use common::domains::traffic::Traffic;
use common::service::Service;
use common::{Stamp, WallTime};
use maud::{Markup, html};
use proto::v1::{AddressView, DomainView, ListDomainsResponse};

const HEADS: [&str; 5] = [
    "Address",
    "State",
    "~Leads to",
    "~Certificate",
    "~Last minute",
];
const DAY_MILLIS: u64 = 86_400_000;

pub(super) async fn sections(page: &mut Page<'_>) -> Sections {
    let client = &page.session.client;
    let listed = client.domains().await?;
    let addresses = page.cache.addresses.get(client.addresses()).await;

    Ok(vec![
        html! { section #head { h1 { "Domains" } } },
        html! {
            section #domains {
                @if listed.domains.is_empty() {
                    (widgets::empty("None yet. `x-domain: blog.example.com:2368` gives a service one, with HTTPS."))
                } @else { (table(&listed, runtime::clock::wall())) }
            }
        },
        floating(addresses),
    ])
}

pub(super) async fn of_service(session: &Session, service: &Service, now: Stamp) -> Markup {
    let mut listed = if service.spec.domains.is_empty() {
        Default::default()
    } else {
        // The rest of the page is useful without it.
        session.client.domains().await.unwrap_or_default()
    };
    listed
        .domains
        .retain(|it| it.service == service.spec.name.as_str());

    html! {
        section #domains {
            @if !listed.domains.is_empty() { h2 { "Domains" } (table(&listed, now.wall)) }
        }
    }
}

fn table(listed: &ListDomainsResponse, now: WallTime) -> Markup {
    let traffic =
        |domain: &DomainView| Traffic::try_from(listed.traffic.get(&domain.service)?.clone()).ok();

    let rows = html! {
        @for domain in listed.domains.iter().take(ROWS_MAX) {
            tr {
                td.name { a.external href=(domain.url) { (domain.url) } }
                td {
                    @if domain.problem.is_empty() { (badge(Tone::Good, "ready")) }
                    @else { (badge(Tone::Bad, "problem")) }
                }
                td.wide {
                    @if domain.service.is_empty() { (domain.target) }
                    @else { (link("services", &domain.service)) }
                }
                td.wide.muted {
                    @if let Some(it) = domain.expires_millis {
                        (domain.issuer) ", " (it.saturating_sub(now.0) / DAY_MILLIS) " days left"
                    }
                }
                td.wide.muted { @if let Some(it) = traffic(domain) { (describe(&it)) } }
            }
            (widgets::remark(&HEADS, &domain.problem))
        }
    };
    html! { (widgets::table(&HEADS, &rows)) (widgets::more(listed.domains.len(), ROWS_MAX)) }
}

fn describe(traffic: &Traffic) -> String {
    let answers = traffic.answers;
    if answers.requests == 0 {
        return "no requests".to_owned();
    }

    let latency = traffic.describe_latency(50);
    format!(
        "{} requests, {} with 5xx, median {latency}",
        answers.requests, answers.errors
    )
}

fn floating(addresses: &[AddressView]) -> Markup {
    let heads = ["Address", "Holder", "Can move to"];
    let rows = html! {
        @for it in addresses {
            tr {
                td.name { (it.address) }
                td { (widgets::links("nodes", &it.holders)) }
                td.text.muted { (it.candidates.join(", ")) }
            }
            (widgets::remark(&heads, &it.problem))
        }
    };

    html! {
        section #addresses {
            h2 { "Floating addresses" }
            @if addresses.is_empty() {
                (widgets::empty("`skep address add` gives the cluster an address that moves when its node fails."))
            } @else { (widgets::table(&heads, &rows)) }
        }
    }
}
