//! The text format of Prometheus.

use std::fmt::Write;

#[derive(Debug, Default)]
pub struct Metrics(pub String);

impl Metrics {
    /// A sample has [`labels`] and a value. By convention, counters end with `_total`.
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
            let (header, labels) = (std::mem::take(&mut header), labels.as_ref());
            writeln!(self.0, "{header}{name}{labels} {value}").expect("strings can be written");
        }
    }

    /// For a metric without labels, which may be unknown.
    pub fn add_one(&mut self, name: &str, help: &str, value: impl Into<Option<f64>>) {
        self.add(name, help, value.into().map(|it| ("", it)));
    }
}

/// `{node="rasp1",role="manager"}`
pub fn labels(pairs: &[(&str, &str)]) -> String {
    let pair = |(name, value): &(&str, &str)| {
        let value = value
            .replace('\\', r"\\")
            .replace('"', "\\\"")
            .replace('\n', r"\n");
        format!("{name}=\"{value}\"")
    };
    format!(
        "{{{}}}",
        pairs.iter().map(pair).collect::<Vec<_>>().join(",")
    )
}
