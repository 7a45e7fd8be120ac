//! The proxy between real sockets: what clients send, what tasks get, and what comes back.

mod attacks;
mod auth;
mod failures;
mod hostile;
mod http2;
mod limits;
mod real_servers;
mod requests;
mod rules;
mod stalls;
mod streams;
mod task;
mod traffic;
mod world;
