//! Messages consist of a header and attributes. An attribute has a number and a value, which may
//! consist of attributes too.

use std::net::Ipv4Addr;

/// Flags of messages. `ACK`: the kernel confirms success too, not only errors.
pub(crate) const ACK: u16 = 0x4;
pub(crate) const DUMP: u16 = 0x300;
pub(crate) const REPLACE: u16 = 0x100;
pub(crate) const EXCLUSIVE: u16 = 0x200;
pub(crate) const CREATE: u16 = 0x400;
pub(crate) const APPEND: u16 = 0x800;

/// Flag in the number of an attribute that contains attributes.
const NESTED: u16 = 0x8000;

#[derive(Debug, Clone)]
pub(crate) struct Message {
    pub(crate) kind: u16,
    pub(crate) flags: u16,
    pub(crate) content: Attributes,
}

/// A list of attributes, after the subsystem's own header if there is one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Attributes(pub(crate) Vec<u8>);

impl Attributes {
    pub(crate) fn after(header: &[[u8; 4]]) -> Attributes {
        Attributes(header.as_flattened().to_vec())
    }

    #[must_use]
    pub fn put(self, number: u16, value: impl AsRef<[u8]>) -> Attributes {
        self.write(number, |mut it| {
            it.0.extend_from_slice(value.as_ref());
            it
        })
    }

    #[must_use]
    pub fn put_some(self, number: u16, value: Option<impl AsRef<[u8]>>) -> Attributes {
        match value {
            Some(value) => self.put(number, value),
            None => self,
        }
    }

    /// Puts values in network byte order, as nftables needs them, into consecutive attributes.
    #[must_use]
    pub fn numbers(self, first: u16, values: &[i32]) -> Attributes {
        (first..).zip(values).fold(self, |it, (number, value)| {
            it.put(number, value.to_be_bytes())
        })
    }

    #[must_use]
    pub fn nest(self, number: u16, fill: impl FnOnce(Attributes) -> Attributes) -> Attributes {
        self.write(number | NESTED, fill)
    }

    /// Puts a constant of an nftables rule, or a part of a set's element.
    #[must_use]
    pub fn constant(self, number: u16, value: impl AsRef<[u8]>) -> Attributes {
        self.nest(number, |it| it.put(1, value))
    }

    /// Puts one nested attribute per item, all with the same number.
    pub(crate) fn list<T>(
        self,
        number: u16,
        items: impl IntoIterator<Item = T>,
        fill: impl Fn(Attributes, T) -> Attributes,
    ) -> Attributes {
        items
            .into_iter()
            .fold(self, |all, item| all.nest(number, |it| fill(it, item)))
    }

    fn write(mut self, number: u16, fill: impl FnOnce(Attributes) -> Attributes) -> Attributes {
        let start = self.0.len();
        self.0.extend([0; 4]);
        let Attributes(mut bytes) = fill(self);

        // The header is written last, when the length is known.
        let length = u16::try_from(bytes.len() - start).expect("callers split long lists");
        bytes[start..start + 2].copy_from_slice(&length.to_ne_bytes());
        bytes[start + 2..start + 4].copy_from_slice(&number.to_ne_bytes());
        bytes.resize(bytes.len().next_multiple_of(4), 0);
        Attributes(bytes)
    }
}

/// Reads a list of attributes: numbers and values.
pub(crate) fn attributes(mut bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let header: &[u8; 4] = bytes.first_chunk()?;
        let length = usize::from(u16::from_ne_bytes([header[0], header[1]]));
        let number = u16::from_ne_bytes([header[2], header[3]]);

        let value = bytes.get(4..length)?;
        bytes = bytes.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some((number & !NESTED, value))
    })
}

pub(crate) fn find(bytes: &[u8], number: u16) -> Option<&[u8]> {
    attributes(bytes).find(|it| it.0 == number).map(|it| it.1)
}

/// The number at an offset of a header.
pub(crate) fn number_at(header: &[u8], offset: usize) -> u32 {
    let bytes = header.get(offset..).and_then(<[u8]>::first_chunk);
    bytes.map_or(0, |it| u32::from_ne_bytes(*it))
}

/// A value with a fixed size. `None` if it is missing or has another size.
pub(crate) fn array<const N: usize>(bytes: &[u8], number: u16) -> Option<[u8; N]> {
    find(bytes, number)?.try_into().ok()
}

pub(crate) fn number(bytes: &[u8], number: u16) -> Option<u32> {
    array(bytes, number).map(u32::from_ne_bytes)
}

pub(crate) fn ipv4(bytes: &[u8], number: u16) -> Option<Ipv4Addr> {
    array::<4>(bytes, number).map(Ipv4Addr::from)
}

/// A text. The kernel ends it with a zero byte.
pub(crate) fn text(bytes: &[u8], number: u16) -> Option<String> {
    let text = find(bytes, number)?.split(|it| *it == 0).next()?;
    String::from_utf8(text.to_vec()).ok()
}
