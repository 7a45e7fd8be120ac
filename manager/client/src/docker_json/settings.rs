//! Settings of services that Docker does not have. JSON and readable pages use the same names.

use super::value::ToJson;
use common::formats::units::display_duration;
use common::service::autoscaling::Autoscale;
use common::service::image_updates::AutoUpdate;
use common::service::schedule::Schedule;

/// Renders names and values as JSON or as lines.
pub type FieldsFormat<T> = fn(&[(&'static str, &dyn ToJson)]) -> T;

pub fn autoscale<T>(it: &Autoscale, format: FieldsFormat<T>) -> T {
    format(&[
        ("Min", &it.min),
        ("Max", &it.max),
        ("CPUPercent", &it.cpu_percent),
        ("MemoryPercent", &it.memory_percent),
        ("Requests", &it.requests),
        ("DownDelay", &display_duration(it.down_delay).to_string()),
    ])
}

pub fn schedule<T>(it: &Schedule, format: FieldsFormat<T>) -> T {
    format(&[
        ("Cron", &it.cron.to_string()),
        ("TimeZone", &it.zone.name),
        ("Overlap", &it.overlap.as_str()),
        ("Missed", &it.missed.as_str()),
        ("Keep", &it.keep),
    ])
}

pub fn auto_update<T>(it: &AutoUpdate, format: FieldsFormat<T>) -> T {
    format(&[
        ("At", &it.at.to_string()),
        ("TimeZone", &it.zone.name),
        ("Follow", &it.follow.as_str()),
    ])
}
