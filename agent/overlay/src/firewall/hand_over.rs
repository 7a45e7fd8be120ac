//! Passes the packets of older connections on to the previous holder of a floating address.
//!
//! The new holder would reset them, because it has not seen their beginning.

use super::rule_builder::{Field, RuleBuilder};
use super::rules::{DESTINATION, PRIORITY_MANGLE, PROTOCOL, STATE, SYN, TCP, TCP_FLAGS};
use crate::error::{Context as _, KernelError};
use netlink::nftables::{Family, Hook, Nftables, Table, Transaction};
use nix::libc::{NF_INET_PRE_ROUTING, NFT_PAYLOAD_NETWORK_HEADER};
use std::net::Ipv4Addr;

const CHAIN: &str = "prerouting";
const INVALID_OR_NEW: u32 = 0x1 | 0x8;
const TTL: Field = Field::Payload {
    header: NFT_PAYLOAD_NETWORK_HEADER,
    offset: 8,
    length: 1,
};

pub(crate) async fn start(address: Ipv4Addr, previous_holder: Ipv4Addr) -> Result<(), KernelError> {
    let rule = RuleBuilder::default()
        .is(DESTINATION, &address.octets())
        .is(PROTOCOL, &[TCP])
        .masked(TCP_FLAGS, 0, SYN)
        .any_of(STATE, INVALID_OR_NEW)
        // The kernel lowers the TTL of a copy, but does not check it.
        .not(TTL, &[1])
        .duplicate_to(previous_holder)
        .drop();
    let hook = Hook {
        kind: "filter",
        point: NF_INET_PRE_ROUTING,
        priority: PRIORITY_MANGLE,
    };

    let table = table(address);
    let mut transaction = removal(&table);
    transaction.add_table(&table);
    transaction.add_chain(&table, CHAIN, Some(hook));
    transaction.add_rule(&table, CHAIN, &rule.0);

    let committed = open()?.commit(transaction).await;
    committed.context("pass connections on to the previous holder of an address")
}

pub(crate) async fn stop(address: Ipv4Addr) -> Result<(), KernelError> {
    let nftables = open()?;
    let table = table(address);

    // A transaction takes much longer than a look.
    if nftables.tables().await.is_ok_and(|it| it.contains(&table)) {
        nftables
            .commit(removal(&table))
            .await
            .context("remove an nftables table")?;
    }
    Ok(())
}

/// The kernel removes only a table that exists.
fn removal(table: &Table) -> Transaction {
    let mut transaction = Transaction::default();
    transaction.add_table(table);
    transaction.delete_table(table);
    transaction
}

/// The firewall would remove a table with its own prefix.
fn table(address: Ipv4Addr) -> Table {
    Table {
        family: Family::Ip,
        name: crate::floating::name(address),
    }
}

fn open() -> Result<Nftables, KernelError> {
    Nftables::open().context("open a netlink socket for nftables")
}
