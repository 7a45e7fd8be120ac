//! The Ethernet frames of the election.
//!
//! They are ordinary ARP requests. The MAC address of a request's target has no meaning for other
//! machines, so it carries the kind of the message and the number of the node.

use super::Heard;
use std::net::Ipv4Addr;

pub const ETHER_TYPE: u16 = 0x0806;
/// Ethernet pads shorter frames to this length.
pub const FRAME_BYTES: usize = 60;

const BROADCAST: Mac = [0xff; 6];
/// The type of the frame, and the kinds and lengths of its addresses: Ethernet and IPv4.
const FORMAT: [u8; 8] = [0x08, 0x06, 0, 1, 0x08, 0x00, 6, 4];
const REQUEST: [u8; 2] = [0, 1];
const CLAIM: [u8; 4] = *b"\x02skC";
const RELEASE: [u8; 4] = *b"\x02skR";

pub type Mac = [u8; 6];

/// Asks who has the address. Without a sender's address, it changes no cache.
pub fn probe(address: Ipv4Addr, from: Mac) -> Vec<u8> {
    request(from, Ipv4Addr::UNSPECIFIED, &[0; 6], address)
}

/// This is a gratuitous ARP: switches and routers learn where the address is now.
pub fn claim(address: Ipv4Addr, from: Mac, node: u16) -> Vec<u8> {
    request(
        from,
        address,
        &[&CLAIM[..], &node.to_be_bytes()].concat(),
        address,
    )
}

pub fn release(address: Ipv4Addr, from: Mac, node: u16) -> Vec<u8> {
    let message = [&RELEASE[..], &node.to_be_bytes()].concat();
    request(from, Ipv4Addr::UNSPECIFIED, &message, address)
}

/// Returns what the frame says about the address, if anything.
pub fn read(frame: &[u8], address: Ipv4Addr) -> Option<Heard> {
    let packet = frame.get(2 * BROADCAST.len()..)?.strip_prefix(&FORMAT)?;
    let (_operation, packet) = packet.split_first_chunk::<2>()?;
    let (_sender_mac, packet) = packet.split_first_chunk::<6>()?;
    let (sender, packet) = packet.split_first_chunk::<4>()?;
    let (kind, packet) = packet.split_first_chunk::<4>()?;
    let (node, packet) = packet.split_first_chunk::<2>()?;
    let target = packet.first_chunk::<4>()?;

    let node = u16::from_be_bytes(*node);
    let is_about_address = *target == address.octets();
    match *kind {
        CLAIM if is_about_address && sender == target => Some(Heard::Claim(node)),
        RELEASE if is_about_address => Some(Heard::Release(node)),
        _ => (*sender == address.octets()).then_some(Heard::InUse),
    }
}

/// Whether the frame has this source. An access point may send a node's own frames back to it.
pub fn is_from(frame: &[u8], source: Mac) -> bool {
    frame
        .get(BROADCAST.len()..)
        .is_some_and(|it| it.starts_with(&source))
}

fn request(from: Mac, sender: Ipv4Addr, target_mac: &[u8], target: Ipv4Addr) -> Vec<u8> {
    let header = [&BROADCAST[..], &from, &FORMAT, &REQUEST].concat();
    let addresses = [&from[..], &sender.octets(), target_mac, &target.octets()].concat();

    let mut frame = [header, addresses].concat();
    frame.resize(FRAME_BYTES, 0);
    frame
}
