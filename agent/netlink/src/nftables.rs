//! nftables: tables, chains, rules, and sets with their elements (`linux/netfilter/nf_tables.h`).

use crate::message::{
    ACK, APPEND, Attributes, CREATE, EXCLUSIVE, Message, array, attributes, find, text,
};
use crate::socket::{Result, Socket};
use nix::errno::Errno;
use nix::libc::{
    NETLINK_NETFILTER, NFNL_MSG_BATCH_BEGIN, NFNL_MSG_BATCH_END, NFNL_SUBSYS_NFTABLES,
    NFT_MSG_DELSETELEM, NFT_MSG_DELTABLE, NFT_MSG_GETGEN, NFT_MSG_GETRULE, NFT_MSG_GETSETELEM,
    NFT_MSG_GETTABLE, NFT_MSG_NEWCHAIN, NFT_MSG_NEWRULE, NFT_MSG_NEWSET, NFT_MSG_NEWSETELEM,
    NFT_MSG_NEWTABLE, NFT_SET_ELEM_INTERVAL_END, NFT_SET_EVAL, NFT_SET_INTERVAL, NFT_SET_MAP,
    NFT_SET_TIMEOUT,
};
use std::collections::BTreeSet;
use std::fmt::{self, Display, Formatter};
use std::time::Duration;

/// Number of the attributes in a list.
const ITEM: u16 = 1;
/// Number of the table in most messages, and of the chain or set that follows it.
const TABLE: u16 = 1;
const NAME: u16 = 2;
/// Number of the list in a message about the elements of a set.
const ELEMENTS: u16 = 3;
/// Number of a value in the attribute for a key or a constant.
const VALUE: u16 = 1;

/// The address family of a table, which decides what packets it gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Family {
    Ip = 2,
    Bridge = 7,
}

/// A table of nftables, which contains chains and sets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Table {
    pub family: Family,
    pub name: String,
}

impl Display for Table {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let family = match self.family {
            Family::Ip => "ip",
            Family::Bridge => "bridge",
        };
        write!(f, "{family} {}", self.name)
    }
}

/// Where a chain is called by the kernel.
#[derive(Debug, Clone, Copy)]
pub struct Hook {
    /// The type of the chain: `filter` or `nat`.
    pub kind: &'static str,
    /// One of the constants `NF_INET_…`.
    pub point: i32,
    pub priority: i32,
}

/// A type of keys and values: its number in the program `nft`, and its size in bytes.
#[derive(Debug, Clone, Copy)]
pub struct Type(pub i32, pub i32);

/// A set, or a map if it has values. Keys and values can consist of several fields.
#[derive(Debug, Clone, Copy)]
pub struct Set {
    pub name: &'static str,
    pub key: &'static [Type],
    pub value: &'static [Type],
    pub has_ranges: bool,
    /// The limits of a set that the rules fill.
    pub cache: Option<Cache>,
}

/// The limits of a set whose elements expire.
#[derive(Debug, Clone, Copy)]
pub struct Cache {
    /// The kernel removes an element after this time.
    pub lifetime: Duration,
    pub elements_max: u32,
}

/// An element of a set or a map. Every field but the last is padded to a multiple of four bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Element {
    pub key: Vec<u8>,
    /// The last key of a range.
    pub end: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
}

impl Set {
    /// Whether a range consists of two elements. If the key has several fields, it is only one.
    fn splits_ranges(&self) -> bool {
        self.has_ranges && self.key.len() == 1
    }

    /// Whether a range is one element, whose key has several fields.
    fn concatenates(&self) -> bool {
        self.has_ranges && !self.splits_ranges()
    }

    fn flags(&self) -> i32 {
        const NFT_SET_CONCAT: i32 = 0x80;

        let mut flags = 0;
        if self.has_ranges {
            flags |= NFT_SET_INTERVAL;
        }
        if !self.value.is_empty() {
            flags |= NFT_SET_MAP;
        }
        if self.cache.is_some() {
            flags |= NFT_SET_TIMEOUT | NFT_SET_EVAL;
        }
        if self.concatenates() {
            flags |= NFT_SET_CONCAT;
        }
        flags
    }

    fn write(&self, table: &Table) -> Attributes {
        // The type and the size of the key follow the flags. The size of a value follows its type.
        const NFTA_SET_FLAGS: u16 = 3;
        const NFTA_SET_DATA_TYPE: u16 = 6;
        const NFTA_SET_DESC: u16 = 9;
        const NFTA_SET_ID: u16 = 10;
        const NFTA_SET_TIMEOUT: u16 = 11;

        let (key_type, key_bytes) = type_and_size(self.key);
        let mut content =
            named(table, self.name).numbers(NFTA_SET_FLAGS, &[self.flags(), key_type, key_bytes]);
        if !self.value.is_empty() {
            let (value_type, value_bytes) = type_and_size(self.value);
            content = content.numbers(NFTA_SET_DATA_TYPE, &[value_type, value_bytes]);
        }

        let lifetime = self.cache.map(|it| it.lifetime.as_millis() as u64);
        // The kernel needs an ID, but skep refers to sets by their names.
        content
            .nest(NFTA_SET_DESC, |it| self.write_description(it))
            .numbers(NFTA_SET_ID, &[1])
            .put_some(NFTA_SET_TIMEOUT, lifetime.map(u64::to_be_bytes))
    }

    /// Writes the maximum number of elements, and the sizes of the key's fields.
    fn write_description(&self, description: Attributes) -> Attributes {
        const NFTA_SET_DESC_SIZE: u16 = 1;
        const NFTA_SET_DESC_CONCAT: u16 = 2;
        const NFTA_SET_FIELD_LEN: u16 = 1;

        let size = self.cache.map(|it| it.elements_max.to_be_bytes());
        let description = description.put_some(NFTA_SET_DESC_SIZE, size);
        if !self.concatenates() {
            return description;
        }

        let field =
            |it: Attributes, Type(_, bytes): &Type| it.numbers(NFTA_SET_FIELD_LEN, &[*bytes]);
        description.nest(NFTA_SET_DESC_CONCAT, |it| it.list(ITEM, self.key, field))
    }
}

/// `nft` stores the types of fields in groups of 6 bits.
fn type_and_size(fields: &[Type]) -> (i32, i32) {
    match fields {
        [Type(id, bytes)] => (*id, *bytes),
        _ => fields.iter().fold((0, 0), |(ids, sum), Type(id, bytes)| {
            (ids << 6 | id, sum + (bytes + 3) / 4 * 4)
        }),
    }
}

/// The table and the name are the first attributes of most messages.
fn named(table: &Table, name: &str) -> Attributes {
    header(table.family as u8)
        .put(TABLE, &table.name)
        .put(NAME, name)
}

fn header(family: u8) -> Attributes {
    Attributes::after(&[[family, 0, 0, 0]])
}

fn kind(message: i32) -> u16 {
    (NFNL_SUBSYS_NFTABLES << 8 | message) as u16
}

/// Changes that the kernel applies together, or not at all.
#[derive(Debug, Default)]
pub struct Transaction(Vec<Message>);

impl Transaction {
    fn push(&mut self, message: i32, flags: u16, content: Attributes) {
        self.0.push(Message {
            kind: kind(message),
            flags,
            content,
        });
    }

    pub fn add_table(&mut self, table: &Table) {
        let content = header(table.family as u8).put(TABLE, &table.name);
        self.push(NFT_MSG_NEWTABLE, CREATE, content);
    }

    pub fn delete_table(&mut self, table: &Table) {
        let content = header(table.family as u8).put(TABLE, &table.name);
        self.push(NFT_MSG_DELTABLE, 0, content);
    }

    pub fn add_set(&mut self, table: &Table, set: &Set) {
        self.push(NFT_MSG_NEWSET, CREATE | EXCLUSIVE, set.write(table));
    }

    /// Without a hook, the chain is only reached by `jump`.
    pub fn add_chain(&mut self, table: &Table, name: &str, hook: Option<Hook>) {
        const NFTA_CHAIN_NAME: u16 = 3;
        const NFTA_CHAIN_HOOK: u16 = 4;
        const NFTA_CHAIN_TYPE: u16 = 7;

        let mut content = header(table.family as u8)
            .put(TABLE, &table.name)
            .put(NFTA_CHAIN_NAME, name);
        if let Some(hook) = hook {
            content = content
                .put(NFTA_CHAIN_TYPE, hook.kind)
                .nest(NFTA_CHAIN_HOOK, |it| {
                    it.numbers(1, &[hook.point, hook.priority])
                });
        }
        self.push(NFT_MSG_NEWCHAIN, CREATE | EXCLUSIVE, content);
    }

    /// Appends a rule that was built with [`add_expression`].
    pub fn add_rule(&mut self, table: &Table, chain: &str, rule: &Attributes) {
        const NFTA_RULE_EXPRESSIONS: u16 = 4;

        let content = named(table, chain).put(NFTA_RULE_EXPRESSIONS, &rule.0);
        self.push(NFT_MSG_NEWRULE, CREATE | APPEND, content);
    }

    /// Adds at most about 1,000 elements, because an attribute is limited to 64 KiB.
    pub fn add_elements(&mut self, table: &Table, set: &Set, elements: &[Element]) {
        self.push(
            NFT_MSG_NEWSETELEM,
            CREATE,
            write_elements(table, set, elements),
        );
    }

    /// Deletes elements, with the same limit as [`Transaction::add_elements`].
    pub fn delete_elements(&mut self, table: &Table, set: &Set, elements: &[Element]) {
        self.push(NFT_MSG_DELSETELEM, 0, write_elements(table, set, elements));
    }
}

/// Adds a step to a rule. The attributes depend on the expression.
pub fn add_expression(
    rule: Attributes,
    name: &str,
    attributes: impl FnOnce(Attributes) -> Attributes,
) -> Attributes {
    rule.nest(ITEM, |it| it.put(1, name).nest(2, attributes))
}

const KEY: u16 = 1;
const DATA: u16 = 2;
const FLAGS: u16 = 3;
const KEY_END: u16 = 10;

fn write_elements(table: &Table, set: &Set, elements: &[Element]) -> Attributes {
    let constant = |it: Attributes, value: &Vec<u8>| it.put(VALUE, value);
    let write = |it: Attributes, Element { key, end, value }: &Element| {
        let (end, after) = match end {
            _ if set.splits_ranges() => (None, neighbor(end.as_ref().unwrap_or(key), 1)),
            end => (end.as_ref(), None),
        };
        let it = it.nest(ITEM, |it| {
            it.constant(KEY, key)
                .list(DATA, value, constant)
                .list(KEY_END, end, constant)
        });
        it.list(ITEM, after, |it, after| {
            it.constant(KEY, after)
                .numbers(FLAGS, &[NFT_SET_ELEM_INTERVAL_END])
        })
    };
    named(table, set.name).nest(ELEMENTS, |it| elements.iter().fold(it, write))
}

/// An element, and whether it is the first one after a range.
fn read_element(attributes: &[u8]) -> Option<(Element, bool)> {
    let constant = |number| find(find(attributes, number)?, VALUE).map(<[u8]>::to_vec);
    let flags = array(attributes, FLAGS).map_or(0, i32::from_be_bytes);
    let element = Element {
        key: constant(KEY)?,
        end: constant(KEY_END),
        value: constant(DATA),
    };
    Some((element, flags & NFT_SET_ELEM_INTERVAL_END != 0))
}

/// The IPv4 address before or after this one. `None` if there is none.
fn neighbor(address: &[u8], distance: i32) -> Option<Vec<u8>> {
    let address = u32::from_be_bytes(*address.first_chunk()?);
    Some(address.checked_add_signed(distance)?.to_be_bytes().to_vec())
}

/// Joins the two elements of each range. The kernel may list them in any order.
fn join_ranges(elements: Vec<(Element, bool)>) -> Vec<Element> {
    let (ends, mut ranges): (Vec<_>, Vec<_>) = elements.into_iter().partition(|it| it.1);
    let ends: BTreeSet<Vec<u8>> = ends.into_iter().map(|(it, _)| it.key).collect();

    for (range, _) in &mut ranges {
        let after = neighbor(&range.key, 1).and_then(|it| ends.range(it..).next());
        // A range that includes the last address has no element after it.
        let end = after.and_then(|it| neighbor(it, -1));
        range.end = Some(end.unwrap_or_else(|| vec![0xff; 4]));
    }
    ranges.into_iter().map(|it| it.0).collect()
}

/// A netlink socket for reading and changing nftables.
#[derive(Debug)]
pub struct Nftables(Socket);

impl Nftables {
    pub fn open() -> Result<Nftables> {
        Socket::open(NETLINK_NETFILTER).map(Nftables)
    }

    pub async fn commit(&self, transaction: Transaction) -> Result<()> {
        let Transaction(mut messages) = transaction;
        let Some(last) = messages.last_mut() else {
            return Ok(());
        };
        last.flags |= ACK;

        let content = Attributes::after(&[[0, 0, 0, NFNL_SUBSYS_NFTABLES as u8]]);
        let marker = |kind: i32| Message {
            kind: kind as u16,
            flags: 0,
            content: content.clone(),
        };
        messages.insert(0, marker(NFNL_MSG_BATCH_BEGIN));
        messages.push(marker(NFNL_MSG_BATCH_END));

        self.0.send(&messages).await.map(drop)
    }

    pub async fn tables(&self) -> Result<Vec<Table>> {
        let replies = self.0.dump(kind(NFT_MSG_GETTABLE), header(0)).await?;
        let read = |reply: &Vec<u8>| {
            let (header, attributes) = reply.split_at_checked(4)?;
            let mut families = [Family::Ip, Family::Bridge].into_iter();
            let family = families.find(|it| *it as u8 == header[0])?;
            Some(Table {
                family,
                name: text(attributes, TABLE)?,
            })
        };
        Ok(replies.iter().filter_map(read).collect())
    }

    /// Returns a number that the kernel increments with each change of any table.
    pub async fn generation(&self) -> Result<u32> {
        const NFTA_GEN_ID: u16 = 1;

        let request = Message {
            kind: kind(NFT_MSG_GETGEN),
            flags: ACK,
            content: header(0),
        };
        let replies = self.0.send(&[request]).await?;

        let id = replies
            .first()
            .and_then(|it| array(it.get(4..)?, NFTA_GEN_ID));
        Ok(u32::from_be_bytes(id.ok_or(Errno::ENOENT)?))
    }

    pub async fn count_rules(&self, table: &Table) -> Result<usize> {
        let content = header(table.family as u8).put(TABLE, &table.name);
        Ok(self.0.dump(kind(NFT_MSG_GETRULE), content).await?.len())
    }

    pub async fn elements(&self, table: &Table, set: &Set) -> Result<Vec<Element>> {
        let replies = self
            .0
            .dump(kind(NFT_MSG_GETSETELEM), named(table, set.name))
            .await?;

        let lists = replies.iter().filter_map(|it| find(it.get(4..)?, ELEMENTS));
        let elements = lists
            .flat_map(attributes)
            .filter_map(|(_, it)| read_element(it));
        Ok(if set.splits_ranges() {
            join_ranges(elements.collect())
        } else {
            elements.map(|it| it.0).collect()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Element, join_ranges};

    #[test]
    fn adjacent_ranges_are_kept_apart() {
        let element = |last, end: Option<u8>| {
            let address = |last| vec![10, 0, 0, last];
            Element {
                key: address(last),
                end: end.map(address),
                value: None,
            }
        };
        let listed = [(8, true), (4, false), (4, true), (2, false)];
        let listed = listed.map(|(last, is_end)| (element(last, None), is_end));
        assert_eq!(
            join_ranges(listed.into()),
            [element(4, Some(7)), element(2, Some(3))]
        );
    }
}
