//! Output of `service inspect`, in Docker's JSON format.

use super::output::Inspected;
use client::docker_json::{self, Audience};
use client::views::ServiceView;

pub(crate) fn inspect(services: &[ServiceView]) -> Inspected {
    Inspected::new(
        &services
            .iter()
            .map(|it| docker_json::service(it, Audience::People))
            .collect::<Vec<_>>(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::samples::{full_service, odd_service, plain_service};
    use common::Stamp;
    use common::service::update::{Update, UpdateFailure, UpdateState};
    use common::status::Progress;
    use expect_test::expect_file;
    use std::time::Duration;

    #[test]
    fn inspect_format() {
        expect_file!["expected/service_inspect_plain.json"]
            .assert_eq(&inspect(&[plain_service()]).json());
        expect_file!["expected/service_inspect_full.json"]
            .assert_eq(&inspect(&[full_service()]).json());
        expect_file!["expected/service_inspect_odd.json"]
            .assert_eq(&inspect(&[odd_service()]).json());
        assert_eq!(inspect(&[]).json(), "[]\n");
    }

    #[test]
    fn problems_of_an_update_are_shown() {
        use UpdateState::{Paused, RollingBack, Updating};
        let failure = Some(UpdateFailure::NoProgress {
            for_at_least: Duration::from_secs(600),
        });
        let stall = "web.1: pending: no suitable node: 2 down";
        for (state, trouble, reason, message) in [
            (Updating, None, "update in progress", "update in progress"),
            (Updating, None, stall, stall),
            (Paused, failure.clone(), "", "no progress for 600 s"),
            (
                RollingBack,
                failure,
                stall,
                &format!("no progress for 600 s; {stall}"),
            ),
        ] {
            let started = Stamp::default();
            let since = Stamp::default();
            let mut view = plain_service();
            view.service.update = Some(Update {
                state,
                started,
                since,
                base: None,
                trouble,
            });
            view.status.progress = Progress::Progressing {
                reason: reason.to_owned(),
            };
            let json: serde_json::Value = inspect(&[view]).json().parse().expect("valid JSON");
            assert_eq!(json[0]["UpdateStatus"]["Message"], message);
        }
    }
}
