//! Protobuf messages and gRPC services, with conversions to and from the types in `common`.

// Only crates that match on our own enums deny this, because foreign enums often need a wildcard
// arm.
#![deny(clippy::wildcard_enum_match_arm)]

mod call_failure;
pub mod convert;
pub mod limits;
pub mod pieces;

pub use call_failure::CallFailure;

pub mod metadata {
    /// The leader's address, in the response of a follower to an agent, and with its heartbeats.
    pub const LEADER: &str = "skep-leader";
    /// Marks the refusal of a node whose certificate was replaced, such as by a new card.
    pub const REPLACED: &str = "skep-replaced";
    /// Why the data in a response may be out of date.
    pub const STALE: &str = "skep-stale";
    /// The task or user for which a process on the daemon's socket makes a call.
    pub const CALLER: &str = "skep-caller";
    /// The ID of the stream that an agent opens at the request of a manager.
    pub const STREAM: &str = "skep-stream";
}

#[allow(
    missing_debug_implementations,
    clippy::all,
    clippy::pedantic,
    clippy::allow_attributes_without_reason,
    unreachable_pub,
    unused_qualifications,
    reason = "generated code"
)]
pub mod v1 {
    tonic::include_proto!("skep.v1");
}

/// The status of a command that puts data at risk, and that the user has not confirmed.
pub const NEEDS_CONFIRMATION: tonic::Code = tonic::Code::Aborted;
