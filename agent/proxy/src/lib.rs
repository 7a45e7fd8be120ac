//! The proxy for domains. It is a process of its own, without root, and outlives the agent.
//!
//! A connection passes the modules in this order: [`server`] accepts it and ends its TLS, `request`
//! checks each request and asks `agent_core::proxy` what to do with it, `auth` checks its login,
//! and `forward` sends it to one of the `backend`s. hyper and h2 parse and frame all messages
//! again, in both directions. All that a client makes the proxy hold is counted (`memory`).

mod auth;
mod backend;
mod body;
pub mod control;
mod forward;
mod headers;
mod host_routes;
mod http2;
mod memory;
mod pages;
pub mod process;
mod proxy_protocol;
mod request;
mod routing;
pub mod server;
mod silence;
mod tls;
mod traffic;
mod upload;
