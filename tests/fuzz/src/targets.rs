//! One module for each target, with its function `run` and its `seeds`.

pub(crate) mod apply;
pub(crate) mod archive;
pub(crate) mod backup;
pub(crate) mod compose;
pub(crate) mod datagram;
pub(crate) mod dns;
pub(crate) mod protobuf;
pub(crate) mod replica;
pub(crate) mod routing;
