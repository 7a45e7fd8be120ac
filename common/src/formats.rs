//! Formats that other programs have defined: the units of Docker, tar and Prometheus.

pub mod metrics;
pub mod tar;
pub mod units;
