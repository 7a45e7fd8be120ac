//! Completes the time zones in the specs of schedules.

use super::error::{OperationError, OperationResult};
use common::time::cron::TimeZone;
use runtime::time_zone::{own_name, read_rule};

/// Fills in the rule. A zone without a name becomes the zone of this machine.
pub(super) fn resolve(zone: &mut TimeZone) -> OperationResult {
    if zone.name.is_empty() {
        zone.name = own_name().unwrap_or_else(|| "UTC".to_owned());
    }

    // A service that is updated keeps its rule if this manager lacks the file.
    if let Some(rule) = read_rule(&zone.name) {
        zone.rule = rule;
    }

    if !zone.is_valid() {
        let name = zone.name.clone();
        return Err(OperationError::UnknownTimeZone { name });
    }
    Ok(())
}
