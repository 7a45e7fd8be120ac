//! The flags of the commands that make this machine a member of a cluster.

use crate::args::choices::{AVAILABILITIES, choice};
use clap::Args;
use common::Name;
use common::node::Availability;
use proto::v1;

/// This machine as a member of the cluster.
#[derive(Debug, Args)]
pub(super) struct Membership {
    /// Address at which other nodes reach this one, as IP or IP:PORT [default: detected]
    #[arg(
        long,
        value_name = "ADDRESS",
        default_value = "",
        hide_default_value = true
    )]
    advertise_addr: String,
    /// Address that this node listens on (managers only) [default: all interfaces, on the same port
    /// as --advertise-addr]
    #[arg(
        long,
        value_name = "ADDRESS",
        default_value = "",
        hide_default_value = true
    )]
    listen_addr: String,
    /// Availability of the node: active, pause (no new tasks) or drain (no tasks)
    #[arg(long, default_value = "active", value_parser = choice(AVAILABILITIES))]
    availability: Availability,
    #[command(flatten)]
    unsupported: crate::args::unsupported_flags::UnsupportedClusterFlags,
    /// Name of the node [default: the host name]
    #[arg(long)]
    name: Option<Name>,
}

impl Membership {
    pub(super) fn init_request(self) -> v1::InitRequest {
        v1::InitRequest {
            advertise_addr: self.advertise_addr,
            listen_addr: self.listen_addr,
            name: self.name.map(|it| it.to_string()).unwrap_or_default(),
            availability: v1::Availability::from(self.availability).into(),
        }
    }

    pub(super) fn join_request(self, token: String, manager: String) -> v1::LocalJoinRequest {
        let own = self.init_request();
        v1::LocalJoinRequest {
            token,
            manager,
            advertise_addr: own.advertise_addr,
            listen_addr: own.listen_addr,
            name: own.name,
            availability: own.availability,
            replace_state: false,
        }
    }
}
