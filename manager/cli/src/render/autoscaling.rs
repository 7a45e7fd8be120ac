//! The settings of autoscaling in `service inspect`.

use super::json::FieldsFormat;
use common::formats::units::display_duration;
use common::service::autoscaling::Autoscale;

pub(super) fn autoscale<T>(it: &Autoscale, format: FieldsFormat<T>) -> T {
    format(&[
        ("Min", &it.min),
        ("Max", &it.max),
        ("CPUPercent", &it.cpu_percent),
        ("MemoryPercent", &it.memory_percent),
        ("Requests", &it.requests),
        ("DownDelay", &display_duration(it.down_delay).to_string()),
    ])
}
