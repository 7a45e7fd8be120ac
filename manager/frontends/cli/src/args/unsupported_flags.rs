//! Flags of Docker that skep does not implement. They are rejected with an explanation.

use super::Invalid;
use clap::Args;

/// Marks these flags. They are hidden, so the heading is never printed.
pub(crate) const REJECTED: &str = "Unsupported";

/// The value of a rejected flag, which cannot exist.
#[derive(Debug, Clone)]
pub(crate) enum Never {}

/// Defines structs of hidden flags whose parsers always fail. Each line has the form
/// `"reason": flag flag;`.
macro_rules! rejected_flags {
    ($($name:ident { $($reason:literal: $($flag:ident)*;)* })*) => {$(
        #[derive(Debug, Args)]
        pub(crate) struct $name {
            $($(
                #[arg(
                    long,
                    hide = true,
                    help = $reason,
                    help_heading = REJECTED,
                    num_args = 0..=1,
                    default_missing_value = "",
                    value_parser = |_: &str| Err::<Never, _>(Invalid::Unsupported($reason))
                )]
                $flag: Option<Never>,
            )*)*
        }
    )*};
}

rejected_flags! {
    UnsupportedFlags {
        "only supported on Windows": credential_spec isolation;
    }
    UnsupportedClusterFlags {
        "skep has its own CA, and renews certificates by itself":
            ca_cert ca_key cert_expiry external_ca;
        "the traffic of containers uses the advertised address and port 7375/udp":
            data_path_addr data_path_port;
        "skep chooses subnets that no node uses; `network create --subnet` sets one":
            default_addr_pool default_addr_pool_mask_length;
        "set it for each node: `skep node update --down-after`": dispatcher_heartbeat;
        "skep keeps one snapshot and daily backups": max_snapshots snapshot_interval;
        "crash loop back-off needs the five tasks that skep keeps for each replica":
            task_history_limit;
    }
    UnsupportedConfigFlags {
        "the managers store all secrets, encrypted": driver;
    }
    UnsupportedNetworkFlags {
        "only for the drivers macvlan and ipvlan": config_from config_only;
        "skep creates the ingress network when a service publishes a port": ingress;
        "the managers allocate all addresses": ipam_driver ipam_opt;
        "every network has IPv4": ipv4;
    }
    UnsupportedConnectFlags {
        "skep configures the network interfaces of containers":
            driver_opt gw_priority link_local_ip;
        "tasks have only IPv4 addresses": ip6;
        "services find each other by name; `--alias` adds one": link;
    }
    UnsupportedVolumeFlags {
        "only for CSI plugins, which skep does not support":
            availability group limit_bytes required_bytes scope secret sharing topology_preferred
            topology_required r#type;
    }
}
