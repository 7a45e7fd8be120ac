//! The last measurements of a node, in `node inspect --pretty`.

use super::output::{Column, List};
use common::formats::units::display_bytes;
use common::node::load::Measurement;
use common::time::calendar::rfc3339;

/// Returns a heading and a table, or nothing if there are no measurements.
pub(crate) fn section(measurements: &[Measurement]) -> String {
    if measurements.is_empty() {
        return String::new();
    }

    let size = |bytes: u64| display_bytes(bytes).to_string();
    let columns: &[Column<'_, Measurement>] = &[
        ("TIME", "", &|it| rfc3339(it.received.wall).into()),
        ("CPU", "", &|it| format!("{}%", it.load.cpu_percent).into()),
        ("MEMORY", "", &|it| size(it.load.memory_bytes).into()),
        ("DISK FREE", "", &|it| size(it.load.disk_free_bytes).into()),
        ("TEMPERATURE", "", &|it| match it.load.temperature_celsius {
            Some(celsius) => format!("{celsius} °C").into(),
            None => "".into(),
        }),
        ("VOLTAGE", "", &|it| {
            let voltage = if it.load.is_under_voltage {
                "too low"
            } else {
                ""
            };
            voltage.into()
        }),
    ];

    let table = List::new(measurements, columns).table();
    format!("Measurements before the last loss of contact:\n{table}")
}
