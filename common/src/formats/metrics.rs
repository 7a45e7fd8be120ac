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

        let mut header = format!("# HELP {name} {help}\n# TYPE {name} {kind}\n");
        for (labels, value) in samples {
            // Only the first sample gets the header.
            let header = std::mem::take(&mut header);
            let labels = labels.as_ref();
            writeln!(self.0, "{header}{name}{labels} {value}").expect("strings can be written");
        }
    }

    /// Adds a metric without labels, unless its value is unknown.
    pub fn add_one(&mut self, name: &str, help: &str, value: impl Into<Option<f64>>) {
        self.add(name, help, value.into().map(|it| ("", it)));
    }
}

/// Formats labels, as in `{node="rasp1",role="manager"}`.
pub fn labels(pairs: &[(&str, &str)]) -> String {
    let pair = |(name, value): &(&str, &str)| {
        let value = value
            .replace('\\', r"\\")
            .replace('"', "\\\"")
            .replace('\n', r"\n");
        format!("{name}=\"{value}\"")
    };

    let pairs: Vec<String> = pairs.iter().map(pair).collect();
    format!("{{{}}}", pairs.join(","))
}
