//! The output of `domain`.

use super::output::{Column, List};
use common::WallTime;
use common::time::calendar::rfc3339;
use proto::v1::{AcmeSettings, DomainView, ListDomainsResponse, ProxySettings};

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
        ("TRUSTED PROXIES", "Trusted", &|(it, _)| {
            it.trusted_proxies.join(",").into()
        }),
    ];
    List::new(&[settings], columns)
}
