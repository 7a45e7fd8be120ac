//! The proxy for domains. It is a process of its own, without root, and outlives the agent.
//!
//! A connection passes the modules in this order: [`server`] accepts it, `connection` terminates
//! its TLS, `request` checks each request and asks `agent_core::proxy` what to do with it, `auth`
//! checks its login, and `forward` sends it to one of the `backend`s. hyper parses and frames all
//! messages again, in both directions. [`limits`] keeps clients from exhausting the node.

mod auth;
mod backend;
mod body;
mod client;
mod connection;
pub mod control;
mod forward;
mod headers;
mod host_routes;
pub mod limits;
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
