//! Builds a single nftables rule. The kernel's header `linux/netfilter/nf_tables.h` lists the
//! attributes of each expression; most are numbers.

use netlink::message::Attributes;
use netlink::nftables;
use nix::libc::{
    NF_ACCEPT, NF_DROP, NFPROTO_IPV4, NFT_CMP_EQ, NFT_CMP_NEQ, NFT_CT_MARK, NFT_DYNSET_OP_ADD,
    NFT_JUMP, NFT_LOOKUP_F_INV, NFT_META_IIFNAME, NFT_META_MARK, NFT_META_OIFNAME,
    NFT_META_PKTTYPE, NFT_NAT_DNAT, NFT_NG_RANDOM, NFT_PAYLOAD_LL_HEADER,
    NFT_PAYLOAD_NETWORK_HEADER, NFT_REG_VERDICT, NFT_REG32_00, NFT_REJECT_ICMP_UNREACH,
    NFT_REJECT_TCP_RST,
};

/// The register of values that are compared or looked up.
const FIRST: i32 = NFT_REG32_00;

#[derive(Debug, Clone, Default)]
pub(super) struct RuleBuilder(pub(super) Attributes);

/// A value of a packet or of its connection.
#[derive(Debug, Clone, Copy)]
pub(super) enum Field {
    /// `NFT_PAYLOAD_…`, offset and length.
    Payload(i32, i32, i32),
    /// `NFT_META_…`
    Meta(i32),
    /// `NFT_CT_…`
    Connection(i32),
    /// A value of the connection's first packet, before NAT.
    Original(i32),
    /// `NFT_FIB_RESULT_…` of a route lookup, and its flags.
    Route(i32, i32),
}

/// How a connection selects its slot.
#[derive(Debug, Clone, Copy)]
pub(super) enum SlotSelection {
    Random,
    /// The same slot for the same source address.
    BySource,
}

impl Field {
    pub(super) const SOURCE: Field = Field::Payload(NFT_PAYLOAD_NETWORK_HEADER, 12, 4);

    /// Size in 4-byte registers.
    fn words(self) -> i32 {
        match self {
            Field::Payload(_, _, length) => (length + 3) / 4,
            Field::Meta(NFT_META_IIFNAME | NFT_META_OIFNAME) => 4,
            Field::Meta(_) | Field::Connection(_) | Field::Original(_) | Field::Route(..) => 1,
        }
    }
}

impl RuleBuilder {
    fn with(self, expression: &str, attributes: &[i32]) -> RuleBuilder {
        self.with_all(expression, |it| it.numbers(1, attributes))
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
            Field::Payload(header, offset, length) => {
                self.with("payload", &[register, header, offset, length])
            }
            Field::Meta(key) => self.with("meta", &[register, key]),
            Field::Connection(key) => self.with("ct", &[register, key]),
            Field::Original(key) => {
                self.with_all("ct", |it| it.numbers(1, &[register, key]).put(3, [0]))
            }
            Field::Route(result, flags) => self.with("fib", &[register, result, flags]),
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

    pub(super) fn masked(self, field: Field, value: u32, mask: u32) -> RuleBuilder {
        self.mask(field, mask)
            .compare(NFT_CMP_EQ, &value.to_ne_bytes())
    }

    fn mask(self, field: Field, bits: u32) -> RuleBuilder {
        let rule = self.load(&[field]);
        rule.with_all("bitwise", |it| {
            let it = it.numbers(1, &[FIRST, FIRST, 4]);
            it.constant(4, bits.to_ne_bytes()).constant(5, [0; 4])
        })
    }

    fn compare(self, comparison: i32, value: &[u8]) -> RuleBuilder {
        let numbers = [FIRST, comparison];
        self.with_all("cmp", |it| it.numbers(1, &numbers).constant(3, value))
    }

    fn set_register(self, register: i32, value: &[u8]) -> RuleBuilder {
        self.with_all("immediate", |it| {
            it.numbers(1, &[register]).constant(2, value)
        })
    }

    /// Loads fields into consecutive registers, beginning with the first one.
    fn load(mut self, fields: &[Field]) -> RuleBuilder {
        let mut register = FIRST;
        for field in fields {
            self = self.load_field(*field, register);
            register += field.words();
        }
        self
    }

    pub(super) fn in_set(self, fields: &[Field], set: &str) -> RuleBuilder {
        let rule = self.load(fields);
        rule.with_all("lookup", |it| it.put(1, set).numbers(2, &[FIRST]))
    }

    pub(super) fn not_in_set(self, fields: &[Field], set: &str) -> RuleBuilder {
        let rule = self.load(fields);
        let lookup = |it: Attributes| {
            it.put(1, set)
                .numbers(2, &[FIRST])
                .numbers(5, &[NFT_LOOKUP_F_INV])
        };
        rule.with_all("lookup", lookup)
    }

    /// Replaces the fields in the registers by their value in the map. Without one, the rule has no
    /// effect.
    fn look_up(self, map: &str) -> RuleBuilder {
        self.with_all("lookup", |it| it.put(1, map).numbers(2, &[FIRST, FIRST]))
    }

    /// Matches if the fields are not in the set yet, and adds them.
    pub(super) fn add_to_set(self, fields: &[Field], set: &str) -> RuleBuilder {
        let rule = self.not_in_set(fields, set);
        rule.with_all("dynset", |it| {
            it.put(1, set).numbers(3, &[NFT_DYNSET_OP_ADD, FIRST])
        })
    }

    /// Looks up the target of the connection's slot in `map`.
    pub(super) fn select_target(
        self,
        fields: &[Field],
        selection: SlotSelection,
        map: &str,
    ) -> RuleBuilder {
        const SLOTS: i32 = agent_core::network::balancing::SLOTS as i32;

        // The slot is the last field of the key.
        let slot = FIRST + fields.iter().map(|it| it.words()).sum::<i32>();
        let rule = self.load(fields);
        let rule = match selection {
            SlotSelection::Random => rule.with("numgen", &[slot, SLOTS, NFT_NG_RANDOM]),
            SlotSelection::BySource => {
                const SEED: i32 = 0;
                let source = slot + 1;
                rule.load_field(Field::SOURCE, source)
                    .with("hash", &[source, slot, 4, SLOTS, SEED])
            }
        };
        rule.look_up(map)
    }

    /// DNAT to the looked-up address, and to the port that follows it.
    pub(super) fn dnat(self, has_port: bool) -> RuleBuilder {
        // The kernel expects the first and the last register of each range.
        let mut attributes = vec![NFT_NAT_DNAT, NFPROTO_IPV4, FIRST, FIRST];
        if has_port {
            attributes.extend([FIRST + 1, FIRST + 1]);
        }
        self.with("nat", &attributes)
    }

    pub(super) fn mark_connection(self, mark: u32) -> RuleBuilder {
        // A register behind the looked-up target.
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
        let rule = self.load(&[field]);
        rule.with_all("ct", |it| {
            it.numbers(2, &[NFT_CT_ZONE])
                .put(3, [0])
                .numbers(4, &[FIRST])
        })
    }

    fn store_mark(self, register: i32) -> RuleBuilder {
        self.with_all("ct", |it| {
            it.numbers(2, &[NFT_CT_MARK]).numbers(4, &[register])
        })
    }

    pub(super) fn mark_packet_as_connection(self) -> RuleBuilder {
        self.load(&[Field::Connection(NFT_CT_MARK)])
            .store_meta(NFT_META_MARK)
    }

    pub(super) fn set_meta(self, key: i32, value: &[u8]) -> RuleBuilder {
        self.set_register(FIRST, value).store_meta(key)
    }

    fn store_meta(self, key: i32) -> RuleBuilder {
        self.with_all("meta", |it| it.numbers(2, &[key, FIRST]))
    }

    /// Makes the bridge deliver the frame to the host instead of forwarding it.
    pub(super) fn redirect_to_host(self, destination: Field, map: &str) -> RuleBuilder {
        let rule = self.load(&[destination]).look_up(map);
        // Replaces the MAC address at the start of the frame.
        let set_mac = [NFT_PAYLOAD_LL_HEADER, 0, 6, FIRST];
        let rule = rule.with_all("payload", |it| it.numbers(2, &set_mac));
        rule.set_meta(NFT_META_PKTTYPE, &[0])
    }

    pub(super) fn redirect(self, port: u16) -> RuleBuilder {
        self.set_register(FIRST, &port.to_be_bytes())
            .with("redir", &[FIRST])
    }

    /// Replaces the source address by this node's.
    pub(super) fn masquerade(self) -> RuleBuilder {
        self.with("masq", &[])
    }

    /// The kernel does not store the connection.
    pub(super) fn do_not_track(self) -> RuleBuilder {
        self.with("notrack", &[])
    }

    pub(super) fn reject_with_reset(self) -> RuleBuilder {
        self.with("reject", &[NFT_REJECT_TCP_RST])
    }

    /// Rejects the packet with the ICMP error "port unreachable".
    pub(super) fn reject(self) -> RuleBuilder {
        const PORT_UNREACHABLE: u8 = 3;
        let reject = |it: Attributes| {
            it.numbers(1, &[NFT_REJECT_ICMP_UNREACH])
                .put(2, [PORT_UNREACHABLE])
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
        let verdict = |it: Attributes| it.numbers(1, &[code]).put_some(2, chain);
        self.with_all("immediate", |it| {
            it.numbers(1, &[NFT_REG_VERDICT])
                .nest(2, |it| it.nest(2, verdict))
        })
    }
}
