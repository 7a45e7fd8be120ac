//! The virtual Ethernet switch and its cables.
//!
//! The bridge has its own network namespace, so that no firewall filters the packets between hosts,
//! and no interface remains on this machine.

use std::time::Duration;

use super::command::{Output, run};
use super::names::{HostNames, LabNames};
use super::poll;

/// The kernel removes the interfaces of a namespace shortly after its last process has ended.
const CABLE_REMOVAL_LIMIT: Duration = Duration::from_secs(10);
/// One command changes all interfaces of a group.
const PORTS_GROUP: u32 = 1;

const FILTER: &str = "table bridge lab {
    set blocked { type ether_addr . ether_addr; }
    set paused { type ether_addr; flags timeout; }
    chain forward {
        type filter hook forward priority 0;
        ether saddr . ether daddr @blocked drop
        ether saddr @paused drop
        ether daddr @paused drop
    }
}";

#[derive(Debug)]
pub(super) struct Switch {
    namespace: String,
}

impl Switch {
    pub(super) fn build(names: &LabNames) -> Switch {
        let switch = Switch {
            namespace: names.switch_namespace(),
        };
        run(&["ip", "netns", "add", &switch.namespace]).ok();
        switch.link("link set lo up");
        switch.link("link add br0 type bridge");
        switch.link(&format!("addr add {} dev br0", names.switch_address()));
        switch.link("link set br0 up");
        switch.run(&["nft", FILTER]).ok();
        switch
    }

    /// Creates a new network namespace for a host that is turned off, and connects it.
    pub(super) fn plug_in(&self, host: &HostNames) {
        let HostNames {
            namespace,
            port,
            mac,
            address,
            ..
        } = host;
        if host.namespace_file().exists() {
            run(&["ip", "netns", "del", namespace]).ok();
        }
        let gone = poll(CABLE_REMOVAL_LIMIT, || {
            // Faster than waiting for the kernel.
            run(&["ip", "-n", &self.namespace, "link", "del", port]);
            !run(&["ip", "-n", &self.namespace, "link", "show", port]).is_ok()
        });
        assert!(gone, "the old cable of {} still exists", host.hostname);
        run(&["ip", "netns", "add", namespace]).ok();
        self.link(&format!(
            "link add {port} type veth peer name eth0 address {mac} netns {namespace}"
        ));
        self.raise(host);
        let inside = |words: &str| {
            run(&[
                &["ip", "-n", namespace][..],
                &words.split(' ').collect::<Vec<_>>(),
            ]
            .concat())
            .ok()
        };
        inside("link set lo up");
        inside(&format!("addr add {address}/24 brd + dev eth0"));
        inside("link set eth0 up");
    }

    pub(super) fn raise(&self, host: &HostNames) {
        self.link(&format!(
            "link set dev {} group {PORTS_GROUP} master br0 up",
            host.port
        ));
    }

    pub(super) fn lower_all(&self) {
        self.link(&format!("link set group {PORTS_GROUP} down"));
    }

    pub(super) fn lower(&self, host: &HostNames) {
        self.link(&format!("link set {} down", host.port));
    }

    pub(super) fn isolate(&self, host: &HostNames) {
        self.link(&format!("link set {} nomaster", host.port));
    }

    pub(super) fn block(&self, one: &HostNames, other: &HostNames) {
        self.run(&["nft", &pair("add", one, other)]).ok();
    }

    pub(super) fn block_one_way(&self, from: &HostNames, to: &HostNames) {
        let from = &from.mac;
        let to = &to.mac;
        self.run(&[
            "nft",
            &format!("add element bridge lab blocked {{ {from} . {to} }}"),
        ])
        .ok();
    }

    pub(super) fn unblock(&self, one: &HostNames, other: &HostNames) {
        // Adds the element first, because deleting a missing one fails.
        self.block(one, other);
        self.run(&["nft", &pair("delete", one, other)]).ok();
    }

    pub(super) fn pause(&self, host: &HostNames, length: Duration) {
        let element = format!("{} timeout {}ms", host.mac, length.as_millis());
        self.run(&[
            "nft",
            &format!("add element bridge lab paused {{ {element} }}"),
        ])
        .ok();
    }

    pub(super) fn lose_packets(&self, percent: u8) {
        let rule = format!("numgen random mod 100 < {percent} drop");
        self.run(&["nft", &format!("add rule bridge lab forward {rule}")])
            .ok();
    }

    pub(super) fn run(&self, command: &[&str]) -> Output {
        run(&[&["ip", "netns", "exec", &self.namespace][..], command].concat())
    }

    fn link(&self, words: &str) {
        let words: Vec<&str> = words.split(' ').collect();
        run(&[&["ip", "-n", &self.namespace][..], &words].concat()).ok();
    }
}

fn pair(verb: &str, one: &HostNames, other: &HostNames) -> String {
    let one = &one.mac;
    let other = &other.mac;
    format!("{verb} element bridge lab blocked {{ {one} . {other}, {other} . {one} }}")
}
