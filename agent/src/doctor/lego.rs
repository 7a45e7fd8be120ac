//! Checks that this manager could get a certificate from the cluster's DNS provider.

use common::doctor::{Check, Fix, Outcome, Topic};
use common::domains::AcmeSettings;
use runtime::lego::{Lego, LegoError};
use std::time::Duration;

const TIME_LIMIT: Duration = Duration::from_secs(20);
const INSTALL: &str = "download lego from https://github.com/go-acme/lego/releases, and put it in \
                       /usr/local/bin. Debian's package lacks many providers";

pub(crate) async fn check(lego: &Lego, settings: &AcmeSettings) -> Check {
    let provider = settings.dns_provider.as_deref().unwrap_or_default();
    let Ok(checked) = tokio::time::timeout(TIME_LIMIT, lego.check(settings)).await else {
        return Check::skipped(Topic::Lego, "the CA doesn't respond");
    };

    match checked {
        Ok(()) => Check::passed(Topic::Lego, format!("it has the DNS provider {provider}")),
        Err(error @ (LegoError::NotInstalled | LegoError::UnknownProvider(_))) => Check {
            topic: Topic::Lego,
            outcome: Outcome::Warning,
            text: format!("{error}, so this manager can't pass the DNS challenge"),
            fix: Fix::advice(INSTALL),
        },
        Err(error) => Check::skipped(Topic::Lego, error.to_string()),
    }
}
