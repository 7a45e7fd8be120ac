//! The addresses of the cluster and of its tasks, as shown to users.

use crate::Name;
use crate::network::floating::FloatingAddress;
use std::net::IpAddr;

/// A floating address, with the nodes that hold it and those that could.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddressView {
    pub floating: FloatingAddress,
    pub holders: Vec<Name>,
    pub candidates: Vec<Name>,
    /// Why it does not work, and what to do.
    pub problem: Option<String>,
}

/// A task or an external container on a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AttachedContainer {
    /// The ID of a task, or `NAME@NODE`: the managers do not have the IDs of containers.
    pub id: String,
    pub name: String,
    pub address: IpAddr,
}
