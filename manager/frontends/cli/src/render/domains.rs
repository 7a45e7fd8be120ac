//! The output of `domain`.

use super::output::{Column, List};
use super::{one_line, or_empty};
use crate::args::format::Format;
use client::ServedRequest;
use common::Name;
use common::domains::traffic::Traffic;
use common::formats::text::joined;
use common::status::domains::{DomainOverview, DomainView};
use common::time::calendar::rfc3339;
use std::collections::BTreeMap;

const DATE_LENGTH: usize = "2025-01-01".len();

pub(crate) fn list(domains: &[DomainView]) -> List {
    let issuer = |it: &DomainView| Some(it.certificate.as_ref()?.issuer.clone());
    let expires = |it: &DomainView| Some(rfc3339(it.certificate.as_ref()?.expires));
    let certificate = |domain: &DomainView| {
        let time = expires(domain)?;
        Some(format!("{}, until {time:.DATE_LENGTH$}", issuer(domain)?))
    };

    let columns: &[Column<'_, DomainView>] = &[
        ("URL", "URL", &|it| it.url.as_str().into()),
        ("TARGET", "Target", &|it| it.target.as_str().into()),
        ("CERTIFICATE", "", &|it| or_empty(certificate(it))),
        ("STATUS", "Status", &|it| {
            it.problem.as_deref().unwrap_or("ready").into()
        }),
        ("", "Service", &|it| or_empty(it.service.as_ref())),
        ("", "Issuer", &|it| or_empty(issuer(it))),
        ("", "Expires", &|it| or_empty(expires(it))),
    ];
    List::new(domains, columns)
}

pub(crate) fn settings(listed: DomainOverview) -> List {
    let columns: &[Column<'_, DomainOverview>] = &[
        ("HTTP", "HttpPort", &|it| it.proxy.http_port.into()),
        ("HTTPS", "HttpsPort", &|it| it.proxy.https_port.into()),
        ("ACME", "AcmeUrl", &|it| {
            it.acme.directory_url.as_str().into()
        }),
        ("EMAIL", "Email", &|it| or_empty(it.acme.email.as_ref())),
        ("DNS", "Dns", &|it| or_empty(it.acme.dns_provider.as_ref())),
        ("", "DnsSecret", &|it| or_empty(it.acme.dns_secret.as_ref())),
        ("TRUSTED PROXIES", "Trusted", &|it| {
            joined(&it.proxy.trusted_proxies, ",").into()
        }),
    ];
    List::new(&[listed], columns)
}

/// The last minute of each service, the busiest first.
pub(super) fn traffic(traffic: &BTreeMap<Name, Traffic>) -> List {
    let mut rows: Vec<(&Name, &Traffic)> = traffic.iter().collect();
    rows.sort_by_key(|(_, it)| std::cmp::Reverse(it.answers.requests));

    let columns: &[Column<'_, (&Name, &Traffic)>] = &[
        ("SERVICE", "", &|(name, _)| name.as_str().into()),
        ("REQUESTS/MIN", "", &|(_, it)| it.answers.requests.into()),
        ("5XX/MIN", "", &|(_, it)| it.answers.errors.into()),
        ("MEDIAN", "", &|(_, it)| it.describe_latency(50).into()),
        ("95 %", "", &|(_, it)| it.describe_latency(95).into()),
    ];
    List::new(&rows, columns)
}

/// The columns have fixed widths, so that they also line up when more lines follow later.
pub(crate) fn requests(requests: &[ServedRequest], format: Format) -> String {
    let time = |it: &ServedRequest| rfc3339(it.request.answered_at);
    let millis = |it: &ServedRequest| it.request.latency_micros as f64 / 1e3;

    if format == Format::Json {
        let columns: &[Column<'_, ServedRequest>] = &[
            ("", "Time", &|it| time(it).into()),
            ("", "Node", &|it| it.node.as_str().into()),
            ("", "Client", &|it| it.request.client.to_string().into()),
            ("", "Method", &|it| it.request.method.as_str().into()),
            ("", "Host", &|it| it.request.host.as_str().into()),
            ("", "Path", &|it| it.request.path.as_str().into()),
            ("", "Status", &|it| it.request.status.into()),
            ("", "LatencyMillis", &|it| millis(it).into()),
            ("", "Task", &|it| it.task_name.as_str().into()),
        ];
        return List::new(requests, columns).json();
    }

    let line = |served: &ServedRequest| {
        let request = &served.request;
        let answered_by = match served.task_name.as_str() {
            "" => format!("the proxy of {}", served.node),
            task => format!("{task} through {}", served.node),
        };

        let line = format!(
            "{}  {:15}  {}  {:7.1} ms  {:6} {}{}  ({answered_by})",
            time(served),
            request.client,
            request.status,
            millis(served),
            request.method,
            request.host,
            request.path
        );
        one_line(&line) + "\n"
    };
    requests.iter().map(line).collect()
}
