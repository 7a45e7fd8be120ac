//! The daily check for newer images. It only notifies: an update is always a user's decision.

use crate::state::State;
use crate::state::alerts::{AlertChange, ImageUpdate};
use crate::state::change::Change;
use common::WallTime;
use common::status::image::NewerImage;
use std::collections::BTreeMap;
use std::time::Duration;

const CHECK_EVERY: Duration = Duration::from_hours(24);

/// Returns the time until the next check, or `None` if it is off or has no receiver.
pub(crate) fn due_in(state: &State, now: WallTime) -> Option<Duration> {
    let alerts = state.alerts();
    let check = alerts
        .update_check
        .as_ref()
        .filter(|_| alerts.has_recipients())?;

    // A last check in the future was made with a wrong clock, and must not delay the next ones.
    let elapsed = Duration::from_millis(now.0.abs_diff(check.checked_at.0));
    Some(CHECK_EVERY.saturating_sub(elapsed))
}

/// Returns the change that records a check, and announces each new version once.
pub(crate) fn record(state: &State, found: Vec<NewerImage>) -> Option<Change> {
    let announced = &state.alerts().update_check.as_ref()?.announced;

    let mut updates = BTreeMap::new();
    for image in found {
        let Some(service) = state.service_named(image.service.as_str()) else {
            continue;
        };

        // While a registry doesn't answer, its last answer stands.
        let newest = image
            .newest
            .or_else(|| announced.get(&image.service).cloned());
        if let Some(newest) = newest {
            let stack = service.spec.stack.clone();
            updates.insert(image.service, ImageUpdate { newest, stack });
        }
    }
    Some(Change::Alert(AlertChange::UpdatesChecked { updates }))
}
