//! The leader loop, and the streams to the nodes.

pub mod leader;
pub mod node_streams;
