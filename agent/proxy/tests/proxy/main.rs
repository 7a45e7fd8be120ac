//! The proxy between real sockets: what clients send, what tasks get, and what comes back.

mod auth;
mod failures;
mod hostile;
mod http2;
mod requests;
mod streams;
mod task;
mod traffic;
mod world;
