//! The addresses of the cluster and of its tasks, as shown to users.

use crate::network::floating::FloatingAddress;
use crate::{Name, TaskId};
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

/// A task on a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AttachedTask {
    pub task: TaskId,
    pub name: String,
    pub address: IpAddr,
}
