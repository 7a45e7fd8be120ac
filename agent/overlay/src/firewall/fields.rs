//! The fields of keys and values in nftables sets, as bytes.
//!
//! A key or a value consists of one or more fields, each padded to a multiple of four bytes. The
//! functions return the bytes of one field, and a [`FieldReader`] reads fields in the same order.

use agent_core::network::MacAddress;
use common::network::{Protocol, Subnet};
use netlink::nftables::Element as SetElement;
use std::net::Ipv4Addr;

const DEVICE_NAME_BYTES: usize = 16;

/// Returns the name of a device with its padding. In a rule, it matches only that device.
pub(super) fn device(name: &str) -> Vec<u8> {
    let mut bytes = name.as_bytes().to_vec();
    bytes.resize(DEVICE_NAME_BYTES, 0);
    bytes
}

pub(super) fn address(address: Ipv4Addr) -> Vec<u8> {
    address.octets().to_vec()
}

pub(super) fn port(number: u16) -> Vec<u8> {
    let [high, low] = number.to_be_bytes();
    vec![high, low, 0, 0]
}

/// Returns two fields, because a key never has a port without its protocol.
pub(super) fn protocol_and_port(protocol: Protocol, number: u16) -> Vec<u8> {
    let mut bytes = vec![protocol_number(protocol), 0, 0, 0];
    bytes.extend(port(number));
    bytes
}

/// Returns a mark, a slot or the index of a device. These are in the byte order of the machine.
pub(super) fn number(number: u32) -> Vec<u8> {
    number.to_ne_bytes().to_vec()
}

pub(crate) fn protocol_number(protocol: Protocol) -> u8 {
    match protocol {
        Protocol::Tcp => 6,
        Protocol::Udp => 17,
        Protocol::Sctp => 132,
    }
}

/// Reads one field after another. Each method returns `None` if the bytes are not such a field.
pub(super) struct FieldReader<'a> {
    bytes: &'a [u8],
    /// The last key of a range. Without a range, it is the same as `bytes`.
    range_end: &'a [u8],
    position: usize,
}

impl<'a> FieldReader<'a> {
    pub(super) fn of_key(element: &'a SetElement) -> FieldReader<'a> {
        FieldReader {
            bytes: &element.key,
            range_end: element.end.as_ref().unwrap_or(&element.key),
            position: 0,
        }
    }

    /// An element without a value has no fields to read.
    pub(super) fn of_value(element: &'a SetElement) -> FieldReader<'a> {
        let bytes = element.value.as_deref().unwrap_or_default();
        FieldReader {
            bytes,
            range_end: bytes,
            position: 0,
        }
    }

    pub(super) fn device(&mut self) -> Option<String> {
        let padded = self.take::<DEVICE_NAME_BYTES>()?;
        let name = padded.split(|byte| *byte == 0).next()?;
        String::from_utf8(name.to_vec()).ok()
    }

    pub(super) fn address(&mut self) -> Option<Ipv4Addr> {
        self.take::<4>().map(Ipv4Addr::from)
    }

    pub(super) fn subnet(&mut self) -> Option<Subnet> {
        let last = Ipv4Addr::from(bytes_at::<4>(self.range_end, self.position)?);
        let first = self.address()?;

        let host_mask = last.to_bits().checked_sub(first.to_bits())?;
        let prefix_bits = u8::try_from(host_mask.leading_zeros()).ok()?;
        Subnet::new(first.into(), prefix_bits)
    }

    pub(super) fn mac(&mut self) -> Option<MacAddress> {
        self.take().map(MacAddress)
    }

    pub(super) fn protocol(&mut self) -> Option<Protocol> {
        let [number] = self.take()?;
        let mut protocols = Protocol::VALUES.iter().map(|(_, protocol)| *protocol);
        protocols.find(|it| protocol_number(*it) == number)
    }

    pub(super) fn port(&mut self) -> Option<u16> {
        self.take().map(u16::from_be_bytes)
    }

    pub(super) fn number(&mut self) -> Option<u32> {
        self.take().map(u32::from_ne_bytes)
    }

    /// Returns the next field, and skips its padding. The last field may have none.
    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let field = bytes_at(self.bytes, self.position)?;
        self.position += N.next_multiple_of(4);
        Some(field)
    }
}

fn bytes_at<const N: usize>(bytes: &[u8], position: usize) -> Option<[u8; N]> {
    let rest = bytes.get(position..)?;
    rest.first_chunk().copied()
}
