//! Domains with their certificates and their traffic, and floating addresses.

use super::widgets::{self, ROWS_MAX, Tone, badge, link};
use super::{Page, Sections};
use crate::session::Session;
use common::domains::traffic::Traffic;
use common::formats::text::joined;
use common::service::Service;
use common::status::domains::{DomainOverview, DomainView};
use common::status::network::AddressView;
use common::{Stamp, WallTime};
use maud::{Markup, html};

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
    let listed = domains_of(session, service).await;

    html! {
        section #domains {
            @if let Some(listed) = listed { h2 { "Domains" } (table(&listed, now.wall)) }
        }
    }
}

/// Returns `None` also after a failure, because the rest of the page is useful without them.
async fn domains_of(session: &Session, service: &Service) -> Option<DomainOverview> {
    if service.spec.domains.is_empty() {
        return None;
    }

    let mut listed = session.client.domains().await.ok()?;
    let own = Some(&service.spec.name);
    listed.domains.retain(|it| it.service.as_ref() == own);
    (!listed.domains.is_empty()).then_some(listed)
}

fn table(listed: &DomainOverview, now: WallTime) -> Markup {
    let traffic = |domain: &DomainView| listed.traffic.get(domain.service.as_ref()?);

    let rows = html! {
        @for domain in listed.domains.iter().take(ROWS_MAX) {
            tr {
                td.name { a.external href=(domain.url) { (domain.url) } }
                td {
                    @if domain.problem.is_none() { (badge(Tone::Good, "ready")) }
                    @else { (badge(Tone::Bad, "problem")) }
                }
                td.wide {
                    @if let Some(it) = &domain.service { (link("services", it)) }
                    @else { (domain.target) }
                }
                td.wide.muted {
                    @if let Some(it) = &domain.certificate {
                        @let days = it.expires.0.saturating_sub(now.0) / DAY_MILLIS;
                        (it.issuer) ", " (days) " days left"
                    }
                }
                td.wide.muted { @if let Some(it) = traffic(domain) { (describe(it)) } }
            }
            (widgets::remark(&HEADS, domain.problem.as_deref().unwrap_or_default()))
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
                td.name { (it.floating.address) }
                td { (widgets::links("nodes", &it.holders)) }
                td.text.muted { (joined(&it.candidates, ", ")) }
            }
            (widgets::remark(&heads, it.problem.as_deref().unwrap_or_default()))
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
