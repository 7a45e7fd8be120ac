//! The output of `domain`.

use super::one_line;
use super::output::{Column, List};
use crate::args::format::Format;
use client::ServedRequest;
use common::WallTime;
use common::domains::traffic::Traffic;
use common::time::calendar::rfc3339;
use proto::v1::{AcmeSettings, DomainView, ListDomainsResponse, ProxySettings};
use std::collections::BTreeMap;

const DATE_LENGTH: usize = "2025-01-01".len();

pub(crate) fn list(domains: &[DomainView]) -> List {
    let expires = |it: &DomainView| it.expires_millis.map(|it| rfc3339(WallTime(it)));
    let certificate = |it: &DomainView| match expires(it) {
        Some(time) => format!("{}, until {time:.DATE_LENGTH$}", it.issuer),
        None => String::new(),
    };
    let status = |it: &DomainView| match it.problem.as_str() {
        "" => "ready".to_owned(),
        problem => problem.to_owned(),
    };

    let columns: &[Column<'_, DomainView>] = &[
        ("URL", "URL", &|it| it.url.as_str().into()),
        ("TARGET", "Target", &|it| it.target.as_str().into()),
        ("CERTIFICATE", "", &|it| certificate(it).into()),
        ("STATUS", "Status", &|it| status(it).into()),
        ("", "Service", &|it| it.service.as_str().into()),
        ("", "Issuer", &|it| it.issuer.as_str().into()),
        ("", "Expires", &|it| expires(it).unwrap_or_default().into()),
    ];
    List::new(domains, columns)
}

pub(crate) fn summary(domain: &DomainView) -> String {
    match domain.problem.as_str() {
        "" => format!("{} is ready", domain.url),
        problem => format!(
            "{}: {} (see `skep domain ls`)",
            domain.url,
            one_line(problem)
        ),
    }
}

pub(crate) fn settings(listed: ListDomainsResponse) -> List {
    let settings = (
        listed.proxy.unwrap_or_default(),
        listed.acme.unwrap_or_default(),
    );

    let columns: &[Column<'_, (ProxySettings, AcmeSettings)>] = &[
        ("HTTP", "HttpPort", &|(it, _)| it.http_port.into()),
        ("HTTPS", "HttpsPort", &|(it, _)| it.https_port.into()),
        ("ACME", "AcmeUrl", &|(_, it)| {
            it.directory_url.as_str().into()
        }),
        ("EMAIL", "Email", &|(_, it)| it.email().into()),
        ("DNS", "Dns", &|(_, it)| it.dns_provider().into()),
        ("", "DnsSecret", &|(_, it)| it.dns_secret().into()),
        ("", "DnsDelayMillis", &|(_, it)| it.dns_delay_millis.into()),
        ("TRUSTED PROXIES", "Trusted", &|(it, _)| {
            it.trusted_proxies.join(",").into()
        }),
    ];
    List::new(&[settings], columns)
}

/// The last minute of each service, the busiest first.
pub(super) fn traffic(traffic: &BTreeMap<String, Traffic>) -> List {
    let mut rows: Vec<(&String, &Traffic)> = traffic.iter().collect();
    rows.sort_by_key(|(_, it)| std::cmp::Reverse(it.answers.requests));

    let columns: &[Column<'_, (&String, &Traffic)>] = &[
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
