//! Builds a single nftables rule. A rule is a list of expressions, each with its attributes.
//!
//! The kernel evaluates the expressions in order, and leaves the rule at the first one that does
//! not match. They pass values to each other in registers of four bytes.

use super::attributes::*;
use netlink::message::Attributes;
use netlink::nftables;
use nix::libc::{
    NF_ACCEPT, NF_DROP, NFPROTO_IPV4, NFT_CMP_EQ, NFT_CMP_NEQ, NFT_CT_MARK, NFT_DYNSET_OP_ADD,
    NFT_JUMP, NFT_LOOKUP_F_INV, NFT_META_IIFNAME, NFT_META_MARK, NFT_META_OIFNAME,
    NFT_META_PKTTYPE, NFT_NAT_DNAT, NFT_NG_RANDOM, NFT_PAYLOAD_LL_HEADER,
    NFT_PAYLOAD_NETWORK_HEADER, NFT_REG_VERDICT, NFT_REG32_00, NFT_REJECT_ICMP_UNREACH,
    NFT_REJECT_TCP_RST,
};
use std::net::Ipv4Addr;

/// The register of values that are compared or looked up.
const FIRST: i32 = NFT_REG32_00;
/// The direction of a connection's first packet: `IP_CT_DIR_ORIGINAL`.
const DIRECTION_ORIGINAL: u8 = 0;
const SLOTS: i32 = agent_core::network::balancing::SLOTS as i32;

#[derive(Debug, Clone, Default)]
pub(super) struct RuleBuilder(pub(super) Attributes);

/// A value of a packet or of its connection.
#[derive(Debug, Clone, Copy)]
pub(super) enum Field {
    /// Bytes of a header, which is one of the constants `NFT_PAYLOAD_…`.
    Payload {
        header: i32,
        offset: i32,
        length: i32,
    },
    /// A property of the packet: one of the constants `NFT_META_…`.
    Meta(i32),
    /// A property of the connection: one of the constants `NFT_CT_…`.
    Connection(i32),
    /// A value of the connection's first packet, before NAT.
    Original(i32),
    /// A result of a route lookup: one of the constants `NFT_FIB_RESULT_…`.
    Route { result: i32, flags: i32 },
}

impl Field {
    pub(super) const SOURCE: Field = Field::Payload {
        header: NFT_PAYLOAD_NETWORK_HEADER,
        offset: 12,
        length: 4,
    };

    /// Returns how many registers the value fills.
    fn registers(self) -> i32 {
        match self {
            Field::Payload { length, .. } => (length + 3) / 4,
            Field::Meta(NFT_META_IIFNAME | NFT_META_OIFNAME) => 4,
            Field::Meta(_) | Field::Connection(_) | Field::Original(_) | Field::Route { .. } => 1,
        }
    }
}

impl RuleBuilder {
    /// Adds an expression whose attributes are all numbers.
    fn with(self, expression: &str, attributes: &[(u16, i32)]) -> RuleBuilder {
        self.with_all(expression, |it| numbers(it, attributes))
    }

    fn with_all(
        self,
        expression: &str,
        attributes: impl FnOnce(Attributes) -> Attributes,
    ) -> RuleBuilder {
        RuleBuilder(nftables::add_expression(self.0, expression, attributes))
    }

    fn load_field(self, field: Field, register: i32) -> RuleBuilder {
        match field {
            Field::Payload {
                header,
                offset,
                length,
            } => {
                let attributes = [
                    (NFTA_PAYLOAD_DREG, register),
                    (NFTA_PAYLOAD_BASE, header),
                    (NFTA_PAYLOAD_OFFSET, offset),
                    (NFTA_PAYLOAD_LEN, length),
                ];
                self.with("payload", &attributes)
            }
            Field::Meta(key) => {
                let attributes = [(NFTA_META_DREG, register), (NFTA_META_KEY, key)];
                self.with("meta", &attributes)
            }
            Field::Connection(key) => {
                let attributes = [(NFTA_CT_DREG, register), (NFTA_CT_KEY, key)];
                self.with("ct", &attributes)
            }
            Field::Original(key) => {
                let attributes = [(NFTA_CT_DREG, register), (NFTA_CT_KEY, key)];
                self.with_all("ct", |it| {
                    numbers(it, &attributes).put(NFTA_CT_DIRECTION, [DIRECTION_ORIGINAL])
                })
            }
            Field::Route { result, flags } => {
                let attributes = [
                    (NFTA_FIB_DREG, register),
                    (NFTA_FIB_RESULT, result),
                    (NFTA_FIB_FLAGS, flags),
                ];
                self.with("fib", &attributes)
            }
        }
    }

    pub(super) fn is(self, field: Field, value: &[u8]) -> RuleBuilder {
        self.load(&[field]).compare(NFT_CMP_EQ, value)
    }

    pub(super) fn not(self, field: Field, value: &[u8]) -> RuleBuilder {
        self.load(&[field]).compare(NFT_CMP_NEQ, value)
    }

    /// Matches if at least one of the bits is set.
    pub(super) fn any_of(self, field: Field, bits: u32) -> RuleBuilder {
        self.mask(field, bits).compare(NFT_CMP_NEQ, &[0; 4])
    }

    /// Matches if the bits of `mask` are as in `value`.
    pub(super) fn masked(self, field: Field, value: u32, mask: u32) -> RuleBuilder {
        self.mask(field, mask)
            .compare(NFT_CMP_EQ, &value.to_ne_bytes())
    }

    fn mask(self, field: Field, bits: u32) -> RuleBuilder {
        let operands = [
            (NFTA_BITWISE_SREG, FIRST),
            (NFTA_BITWISE_DREG, FIRST),
            (NFTA_BITWISE_LEN, 4),
        ];
        self.load(&[field]).with_all("bitwise", |it| {
            numbers(it, &operands)
                .constant(NFTA_BITWISE_MASK, bits.to_ne_bytes())
                .constant(NFTA_BITWISE_XOR, [0; 4])
        })
    }

    fn compare(self, comparison: i32, value: &[u8]) -> RuleBuilder {
        let operation = [(NFTA_CMP_SREG, FIRST), (NFTA_CMP_OP, comparison)];
        self.with_all("cmp", |it| {
            numbers(it, &operation).constant(NFTA_CMP_DATA, value)
        })
    }

    fn set_register(self, register: i32, value: &[u8]) -> RuleBuilder {
        self.with_all("immediate", |it| {
            numbers(it, &[(NFTA_IMMEDIATE_DREG, register)]).constant(NFTA_IMMEDIATE_DATA, value)
        })
    }

    /// Loads fields into consecutive registers, beginning with the first one.
    fn load(mut self, fields: &[Field]) -> RuleBuilder {
        let mut register = FIRST;
        for field in fields {
            self = self.load_field(*field, register);
            register += field.registers();
        }
        self
    }

    /// Lowers the maximum segment size in a SYN packet to what the routes in both directions carry:
    /// `tcp option maxseg size set rt mtu`.
    pub(super) fn clamp_mss(self) -> RuleBuilder {
        const NFT_RT_TCPMSS: i32 = 3;
        const NFT_BYTEORDER_HTON: i32 = 1;
        const NFT_EXTHDR_OP_TCPOPT: i32 = 1;
        const TCPOPT_MAXSEG: u8 = 2;

        let to_network_order = [
            (NFTA_BYTEORDER_SREG, FIRST),
            (NFTA_BYTEORDER_DREG, FIRST),
            (NFTA_BYTEORDER_OP, NFT_BYTEORDER_HTON),
            (NFTA_BYTEORDER_LEN, 2),
            (NFTA_BYTEORDER_SIZE, 2),
        ];
        let into_option = [
            (NFTA_EXTHDR_SREG, FIRST),
            (NFTA_EXTHDR_OP, NFT_EXTHDR_OP_TCPOPT),
            (NFTA_EXTHDR_OFFSET, 2),
            (NFTA_EXTHDR_LEN, 2),
        ];

        self.with("rt", &[(NFTA_RT_DREG, FIRST), (NFTA_RT_KEY, NFT_RT_TCPMSS)])
            .with("byteorder", &to_network_order)
            .with_all("exthdr", |it| {
                numbers(it, &into_option).put(NFTA_EXTHDR_TYPE, [TCPOPT_MAXSEG])
            })
    }

    pub(super) fn in_set(self, fields: &[Field], set: &str) -> RuleBuilder {
        self.load(fields)
            .with_lookup(set, &[(NFTA_LOOKUP_SREG, FIRST)])
    }

    pub(super) fn not_in_set(self, fields: &[Field], set: &str) -> RuleBuilder {
        let inverted = [
            (NFTA_LOOKUP_SREG, FIRST),
            (NFTA_LOOKUP_FLAGS, NFT_LOOKUP_F_INV),
        ];
        self.load(fields).with_lookup(set, &inverted)
    }

    /// Replaces the fields in the registers by their value in the map. Without one, the rule has no
    /// effect.
    fn look_up(self, map: &str) -> RuleBuilder {
        self.with_lookup(map, &[(NFTA_LOOKUP_SREG, FIRST), (NFTA_LOOKUP_DREG, FIRST)])
    }

    fn with_lookup(self, set: &str, attributes: &[(u16, i32)]) -> RuleBuilder {
        self.with_all("lookup", |it| {
            numbers(it.put(NFTA_LOOKUP_SET, set), attributes)
        })
    }

    /// Matches if the fields are not in the set yet, and adds them.
    pub(super) fn add_to_set(self, fields: &[Field], set: &str) -> RuleBuilder {
        let add = [
            (NFTA_DYNSET_OP, NFT_DYNSET_OP_ADD),
            (NFTA_DYNSET_SREG_KEY, FIRST),
        ];

        // The lookup leaves the fields in the registers.
        self.not_in_set(fields, set).with_all("dynset", |it| {
            numbers(it.put(NFTA_DYNSET_SET_NAME, set), &add)
        })
    }

    /// Looks up the target of the connection's slot in `map`.
    pub(super) fn select_target(self, fields: &[Field], map: &str) -> RuleBuilder {
        // The slot is the last field of the key.
        let field_registers: i32 = fields.iter().map(|it| it.registers()).sum();
        let slot_register = FIRST + field_registers;

        self.load(fields)
            .load_random_slot(slot_register)
            .look_up(map)
    }

    fn load_random_slot(self, register: i32) -> RuleBuilder {
        let random = [
            (NFTA_NG_DREG, register),
            (NFTA_NG_MODULUS, SLOTS),
            (NFTA_NG_TYPE, NFT_NG_RANDOM),
        ];
        self.with("numgen", &random)
    }

    /// Replaces the destination by the address that was looked up.
    pub(super) fn dnat_to_address(self) -> RuleBuilder {
        self.dnat(None)
    }

    /// Replaces the destination by the address and the port that were looked up.
    pub(super) fn dnat_to_address_and_port(self) -> RuleBuilder {
        self.dnat(Some(FIRST + 1))
    }

    fn dnat(self, port_register: Option<i32>) -> RuleBuilder {
        // The kernel expects the first and the last register of each range.
        let mut attributes = vec![
            (NFTA_NAT_TYPE, NFT_NAT_DNAT),
            (NFTA_NAT_FAMILY, NFPROTO_IPV4),
            (NFTA_NAT_REG_ADDR_MIN, FIRST),
            (NFTA_NAT_REG_ADDR_MAX, FIRST),
        ];
        if let Some(register) = port_register {
            attributes.push((NFTA_NAT_REG_PROTO_MIN, register));
            attributes.push((NFTA_NAT_REG_PROTO_MAX, register));
        }
        self.with("nat", &attributes)
    }

    pub(super) fn mark_connection(self, mark: u32) -> RuleBuilder {
        // The first registers must keep the target that was looked up.
        let register = FIRST + 8;
        self.set_register(register, &mark.to_ne_bytes())
            .store_mark(register)
    }

    pub(super) fn mark_connection_by(self, field: Field, map: &str) -> RuleBuilder {
        self.load(&[field]).look_up(map).store_mark(FIRST)
    }

    /// Sets the conntrack zone for packets from the client.
    pub(super) fn set_original_zone(self, field: Field) -> RuleBuilder {
        const NFT_CT_ZONE: i32 = 17;

        self.load(&[field]).with_all("ct", |attributes| {
            attributes
                .put(NFTA_CT_KEY, NFT_CT_ZONE.to_be_bytes())
                .put(NFTA_CT_DIRECTION, [DIRECTION_ORIGINAL])
                .put(NFTA_CT_SREG, FIRST.to_be_bytes())
        })
    }

    fn store_mark(self, register: i32) -> RuleBuilder {
        let attributes = [(NFTA_CT_KEY, NFT_CT_MARK), (NFTA_CT_SREG, register)];
        self.with("ct", &attributes)
    }

    pub(super) fn mark_packet_as_connection(self) -> RuleBuilder {
        self.load(&[Field::Connection(NFT_CT_MARK)])
            .store_meta(NFT_META_MARK)
    }

    pub(super) fn set_meta(self, key: i32, value: &[u8]) -> RuleBuilder {
        self.set_register(FIRST, value).store_meta(key)
    }

    fn store_meta(self, key: i32) -> RuleBuilder {
        self.with("meta", &[(NFTA_META_KEY, key), (NFTA_META_SREG, FIRST)])
    }

    /// Makes the bridge deliver the frame to the host instead of forwarding it.
    pub(super) fn redirect_to_host(self, destination: Field, map: &str) -> RuleBuilder {
        const PACKET_HOST: u8 = 0;

        // The MAC address of the destination is at the start of the frame.
        let set_mac = [
            (NFTA_PAYLOAD_BASE, NFT_PAYLOAD_LL_HEADER),
            (NFTA_PAYLOAD_OFFSET, 0),
            (NFTA_PAYLOAD_LEN, 6),
            (NFTA_PAYLOAD_SREG, FIRST),
        ];

        self.load(&[destination])
            .look_up(map)
            .with("payload", &set_mac)
            .set_meta(NFT_META_PKTTYPE, &[PACKET_HOST])
    }

    pub(super) fn redirect(self, port: u16) -> RuleBuilder {
        self.set_register(FIRST, &port.to_be_bytes())
            .with("redir", &[(NFTA_REDIR_REG_PROTO_MIN, FIRST)])
    }

    /// Replaces the destination by this node's address on the device where the packet has arrived.
    pub(super) fn redirect_to_same_port(self) -> RuleBuilder {
        self.with("redir", &[])
    }

    /// Replaces the source address by this node's.
    pub(super) fn masquerade(self) -> RuleBuilder {
        self.with("masq", &[])
    }

    /// Sends an unchanged copy of the packet to a machine in the same network.
    pub(super) fn duplicate_to(self, gateway: Ipv4Addr) -> RuleBuilder {
        const NFTA_DUP_SREG_ADDR: u16 = 1;

        self.set_register(FIRST, &gateway.octets())
            .with("dup", &[(NFTA_DUP_SREG_ADDR, FIRST)])
    }

    /// The kernel does not store the connection.
    pub(super) fn do_not_track(self) -> RuleBuilder {
        self.with("notrack", &[])
    }

    pub(super) fn reject_with_reset(self) -> RuleBuilder {
        self.with("reject", &[(NFTA_REJECT_TYPE, NFT_REJECT_TCP_RST)])
    }

    /// Rejects the packet with the ICMP error "port unreachable".
    pub(super) fn reject(self) -> RuleBuilder {
        const PORT_UNREACHABLE: u8 = 3;
        let reject = |it: Attributes| {
            numbers(it, &[(NFTA_REJECT_TYPE, NFT_REJECT_ICMP_UNREACH)])
                .put(NFTA_REJECT_ICMP_CODE, [PORT_UNREACHABLE])
        };
        self.with_all("reject", reject)
    }

    pub(super) fn jump(self, chain: &str) -> RuleBuilder {
        self.verdict(NFT_JUMP, Some(chain))
    }

    pub(super) fn accept(self) -> RuleBuilder {
        self.verdict(NF_ACCEPT, None)
    }

    pub(super) fn drop(self) -> RuleBuilder {
        self.verdict(NF_DROP, None)
    }

    fn verdict(self, code: i32, chain: Option<&str>) -> RuleBuilder {
        // The attributes are nested three deep, and are built from the inside out.
        let verdict =
            |it| numbers(it, &[(NFTA_VERDICT_CODE, code)]).put_some(NFTA_VERDICT_CHAIN, chain);
        let data = |it: Attributes| it.nest(NFTA_DATA_VERDICT, verdict);
        let immediate = |it| {
            numbers(it, &[(NFTA_IMMEDIATE_DREG, NFT_REG_VERDICT)]).nest(NFTA_IMMEDIATE_DATA, data)
        };

        self.with_all("immediate", immediate)
    }
}

/// Appends attributes whose values are numbers.
fn numbers(mut attributes: Attributes, values: &[(u16, i32)]) -> Attributes {
    for (attribute, value) in values {
        attributes = attributes.put(*attribute, value.to_be_bytes());
    }
    attributes
}
