//! Tests of TLS connections, certificates and the daemon's socket, on loopback.

#![expect(
    clippy::unwrap_used,
    reason = "the line of the panic shows what failed"
)]

#[path = "../../../../manager/src/features/ca.rs"]
#[expect(
    unreachable_pub,
    dead_code,
    reason = "the manager uses all of it as a public module"
)]
mod ca;
mod connections;
mod identities;
mod sockets;
mod world;
