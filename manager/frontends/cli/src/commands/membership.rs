//! The flags of the commands that make this machine a member of a cluster.

use crate::args::choices::{AVAILABILITIES, choice};
use clap::Args;
use client::Membership;
use common::Name;
use common::node::Availability;

/// This machine as a member of the cluster.
#[derive(Debug, Args)]
pub(super) struct MembershipFlags {
    /// Address at which other nodes reach this one, as IP or IP:PORT [default: detected]
    #[arg(long, value_name = "ADDRESS")]
    advertise_addr: Option<String>,
    /// Address that this node listens on (managers only) [default: all interfaces, on the same port
    /// as --advertise-addr]
    #[arg(long, value_name = "ADDRESS")]
    listen_addr: Option<String>,
    /// Availability of the node: active, pause (no new tasks) or drain (no tasks)
    #[arg(long, default_value = "active", value_parser = choice(AVAILABILITIES))]
    availability: Availability,
    #[command(flatten)]
    unsupported: crate::args::unsupported_flags::UnsupportedClusterFlags,
    /// Name of the node [default: the host name]
    #[arg(long)]
    name: Option<Name>,
}

impl From<MembershipFlags> for Membership {
    fn from(given: MembershipFlags) -> Membership {
        Membership {
            advertise_addr: given.advertise_addr,
            listen_addr: given.listen_addr,
            name: given.name,
            availability: given.availability,
        }
    }
}
