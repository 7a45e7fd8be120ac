//! The load and the sensors of the whole machine.

use std::path::{Path, PathBuf};

pub(crate) const DEVICE_CLASSES: &str = "/sys/class";

#[derive(Debug, Clone, Copy)]
pub(super) struct Memory {
    pub(super) used_bytes: u64,
    pub(super) total_bytes: u64,
}

/// Returns the CPU load between two results of [`host::cpu_ticks`]. 100 means that all cores were
/// busy.
pub(super) fn cpu_percent(before: Option<(u64, u64)>, after: Option<(u64, u64)>) -> f64 {
    let Some((busy_before, total_before)) = before else {
        return 0.0;
    };
    let Some((busy_after, total_after)) = after else {
        return 0.0;
    };

    let busy = busy_after.saturating_sub(busy_before);
    let total = total_after.saturating_sub(total_before).max(1);
    100.0 * busy as f64 / total as f64
}

pub(super) fn memory() -> Memory {
    let total_bytes = runtime::memory::total_bytes().unwrap_or(0);
    let available_bytes = runtime::memory::available_bytes().unwrap_or(0);
    Memory {
        used_bytes: total_bytes.saturating_sub(available_bytes),
        total_bytes,
    }
}

/// Returns the temperature of the hottest thermal zone.
pub(super) fn temperature_celsius(classes: &Path) -> Option<u32> {
    let zones = std::fs::read_dir(classes.join("thermal")).ok()?.flatten();
    zones
        .filter_map(|it| number(&it.path().join("temp")))
        .map(|millis| millis / 1000)
        .max()
}

/// Finds the file in which a Raspberry Pi reports under-voltage. It is 1 for only two seconds.
pub(crate) fn voltage_alarm(classes: &Path) -> Option<PathBuf> {
    let monitors = std::fs::read_dir(classes.join("hwmon")).ok()?;
    let mut monitors = monitors.flatten().map(|it| it.path());

    let name = |it: &Path| std::fs::read_to_string(it.join("name")).unwrap_or_default();
    let monitor = monitors.find(|it| name(it).trim() == "rpi_volt")?;
    Some(monitor.join("in0_lcrit_alarm"))
}

pub(crate) fn number(file: &Path) -> Option<u32> {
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
