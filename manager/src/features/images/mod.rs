//! Images: how they get into the cluster, which version a service runs, and which nodes have them.

pub(crate) mod builds;
pub(crate) mod copies;
pub(crate) mod removal;
pub(crate) mod reports;
pub(crate) mod search;
pub(crate) mod versions;
