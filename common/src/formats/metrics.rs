//! The text format of Prometheus.

use std::fmt::Write;

#[derive(Debug, Default)]
pub struct Metrics(pub String);

impl Metrics {
    /// Adds a metric, unless it has no samples. A sample has [`labels`] and a value. By the
    /// convention of Prometheus, the names of counters end with `_total`.
    pub fn add(
        &mut self,
        name: &str,
        help: &str,
        samples: impl IntoIterator<Item = (impl AsRef<str>, f64)>,
    ) {
        let kind = if name.ends_with("_total") {
            "counter"
        } else {
            "gauge"
        };

        let mut samples = samples.into_iter().peekable();
        if samples.peek().is_none() {
            return;
        }

        writeln!(self.0, "# HELP {name} {help}").expect("strings can be written");
        writeln!(self.0, "# TYPE {name} {kind}").expect("strings can be written");
        for (labels, value) in samples {
            let labels = labels.as_ref();
            writeln!(self.0, "{name}{labels} {value}").expect("strings can be written");
        }
    }

    /// Adds a metric without labels, unless its value is unknown.
    pub fn add_one(&mut self, name: &str, help: &str, value: impl Into<Option<f64>>) {
        if let Some(value) = value.into() {
            self.add(name, help, [("", value)]);
        }
    }
}

/// Formats labels, as in `{node="rasp1",role="manager"}`.
pub fn labels(pairs: &[(&str, &str)]) -> String {
    let pairs: Vec<String> = pairs
        .iter()
        .map(|(name, value)| format!("{name}=\"{}\"", escape(value)))
        .collect();
    format!("{{{}}}", pairs.join(","))
}

fn escape(label_value: &str) -> String {
    // Backslashes come first, because the other replacements add some.
    label_value
        .replace('\\', r"\\")
        .replace('"', "\\\"")
        .replace('\n', r"\n")
}
