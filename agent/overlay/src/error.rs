//! Errors of the kernel's network configuration, with their remedies.

use nix::errno::Errno;
use std::io;
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum KernelError {
    #[error(
        "the kernel has no VXLAN support: run `modprobe vxlan`; on Ubuntu for Raspberry Pi, run \
         `apt install linux-modules-extra-raspi` first"
    )]
    NoTunnel(#[source] netlink::Error),
    #[error(
        "the kernel lacks nftables modules: run `modprobe -a nf_tables nft_nat nft_masq \
         nft_redir nft_reject_ipv4 nft_fib_ipv4 nft_numgen nft_ct`"
    )]
    NoFirewall(#[source] netlink::Error),
    #[error(
        "the kernel cannot filter traffic between containers on the same bridge: run \
         `modprobe nft_meta_bridge`, or `modprobe br_netfilter` and `sysctl -w \
         net.bridge.bridge-nf-call-iptables=1`"
    )]
    NoBridgeFirewall(#[source] netlink::Error),
    #[error(
        "this node cannot encrypt networks: run `modprobe wireguard`, or `modprobe tun` if the \
         kernel has no WireGuard"
    )]
    NoWireGuard(#[source] tokio_tun::Error),
    #[error(
        "cannot open UDP port 7376 for encrypted networks; another program may use it (see \
         `ss -lnp`)"
    )]
    WireGuardPort(#[source] io::Error),
    #[error("cannot read or store this node's WireGuard key")]
    Keys(#[source] io::Error),
    #[error("no permission to configure the network: the agent must run as root")]
    NotAllowed(#[source] netlink::Error),
    #[error("cannot {action}: {cause}")]
    Netlink {
        action: &'static str,
        cause: netlink::Error,
    },
    #[error("cannot set {path}")]
    Setting {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

pub(crate) trait Context<T> {
    /// Adds the failed action, such as "list routes".
    fn context(self, action: &'static str) -> Result<T, KernelError>;
}

impl<T> Context<T> for netlink::Result<T> {
    fn context(self, action: &'static str) -> Result<T, KernelError> {
        self.map_err(|source| {
            if matches!(source.errno, Errno::EPERM | Errno::EACCES) {
                KernelError::NotAllowed(source)
            } else {
                KernelError::Netlink {
                    action,
                    cause: source,
                }
            }
        })
    }
}
