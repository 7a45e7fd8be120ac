//! Netlink: configures the Linux kernel's network. It has only what skep needs. Numbers of
//! messages and attributes are from the kernel's headers, such as `linux/rtnetlink.h`.

mod changes;
pub mod conntrack;
pub mod generic;
pub mod message;
pub mod nftables;
pub mod route;
mod socket;
pub mod wireguard;

pub use changes::{AddressChanges, RouteChanges};
pub use socket::{Error, Result};
