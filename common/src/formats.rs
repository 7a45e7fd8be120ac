//! Formats of text: the units of Docker, the metrics of Prometheus, and lines for terminals.

pub mod metrics;
pub mod text;
pub mod units;
