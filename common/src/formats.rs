//! Formats that other programs have defined: the units of Docker, and the metrics of Prometheus.

pub mod metrics;
pub mod units;
