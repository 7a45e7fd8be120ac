//! Tests of the whole agent, and of its Docker client.

#![expect(
    clippy::unwrap_used,
    reason = "the line of the panic shows what failed"
)]

mod docker;
mod docker_health;
mod docker_options;
mod engine;
mod fake_manager;
mod program;
mod readiness;
mod sessions;
mod slow_engine;
