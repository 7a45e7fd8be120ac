//! The load and the sensors of the whole machine.

use crate::engine::host;
use std::path::{Path, PathBuf};

pub(super) const DEVICE_CLASSES: &str = "/sys/class";

/// 100: all cores were busy between the two results of [`host::cpu_ticks`].
pub(super) fn cpu_percent(before: Option<(u64, u64)>, after: Option<(u64, u64)>) -> f64 {
    before.zip(after).map_or(0.0, |(before, after)| {
        100.0 * after.0.saturating_sub(before.0) as f64
            / after.1.saturating_sub(before.1).max(1) as f64
    })
}

/// Used and total.
pub(super) fn memory_bytes() -> (u64, u64) {
    let total = host::total_memory_bytes().unwrap_or(0);
    (
        total.saturating_sub(host::available_memory_bytes().unwrap_or(0)),
        total,
    )
}

/// Of the hottest thermal zone.
pub(super) fn temperature_celsius(classes: &Path) -> Option<u32> {
    let zones = std::fs::read_dir(classes.join("thermal")).ok()?.flatten();
    zones
        .filter_map(|it| number(&it.path().join("temp")))
        .map(|millis| millis / 1000)
        .max()
}

/// The file in which a Raspberry Pi reports under-voltage. It is 1 for only two seconds.
pub(super) fn voltage_alarm(classes: &Path) -> Option<PathBuf> {
    let mut monitors = std::fs::read_dir(classes.join("hwmon"))
        .ok()?
        .flatten()
        .map(|it| it.path());
    let name = |it: &Path| std::fs::read_to_string(it.join("name")).unwrap_or_default();
    Some(
        monitors
            .find(|it| name(it).trim() == "rpi_volt")?
            .join("in0_lcrit_alarm"),
    )
}

pub(super) fn number(file: &Path) -> Option<u32> {
    std::fs::read_to_string(file).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sensors_of_a_raspberry_pi_are_found() {
        let classes = tempfile::tempdir().unwrap();
        let classes = classes.path();
        assert_eq!(
            (temperature_celsius(classes), voltage_alarm(classes)),
            (None, None)
        );
        for (file, text) in [
            ("thermal/thermal_zone0/temp", "81234\n"),
            ("hwmon/hwmon0/name", "cpu_thermal\n"),
            ("hwmon/hwmon1/name", "rpi_volt\n"),
            ("hwmon/hwmon1/in0_lcrit_alarm", "1\n"),
        ] {
            std::fs::create_dir_all(classes.join(file).parent().unwrap()).unwrap();
            std::fs::write(classes.join(file), text).unwrap();
        }
        assert_eq!(temperature_celsius(classes), Some(81));
        assert_eq!(number(&voltage_alarm(classes).unwrap()), Some(1));
    }
}
