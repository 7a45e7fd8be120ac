//! Builds a value of any type that serde can read from the bytes of a fuzzer.
//!
//! All bytes give a valid value, and new fields and variants need no code here. Zeros, and the end
//! of the input, give the simplest value. IDs and names mostly refer to objects of a cluster state.

use common::config::{ConfigKind, ConfigObject};
use manager_core::state::State;
use serde::de::value::{Error, SeqDeserializer, StrDeserializer};
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error as _, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};
use std::any::type_name;

/// In a struct with more fields, the input selects the fields that it sets. So a changed byte does
/// not change the meaning of all later ones.
const SET_FIELDS_MAX: usize = 6;
const ELEMENTS_MAX: usize = 3;
const LARGE_NUMBERS: [u64; 12] = [
    80,
    443,
    1_000,
    8_080,
    30_000,
    65_535,
    1 << 20,
    1 << 30,
    1 << 32,
    1 << 53,
    1 << 63,
    u64::MAX,
];
const MILLIS: [u64; 8] = [0, 1, 500, 5_000, 60_000, 3_600_000, 100_000_000, u64::MAX];

/// Valid values of the types that are stored as text, by the name of the type.
const TEXTS: &[(&str, &[&str])] = &[
    ("Name", &["new", "other", "ingress"]),
    (
        "VolumeName",
        &[
            "demo_data",
            "data",
            "/data",
            "demo_store:/data",
            "new:/dev/ttyUSB0",
        ],
    ),
    ("ImageRef", &["web:1", "web:2", "ghcr.io/team/app"]),
    (
        "DomainName",
        &["example.com", "www.example.com", "wiki.local"],
    ),
    ("ForwardAuth", &["new:80/check"]),
    ("RoutePath", &["", "/api"]),
    ("Ipv4Addr", &["10.0.0.50", "192.168.1.50"]),
    ("AllowedClients", &["local", "all", "10.0.0.0/8"]),
    (
        "GitSource",
        &["git@nas:apps.git#main", "git@nas:apps.git#main:new"],
    ),
    ("Registry", &["docker.io", "ghcr.io"]),
    ("Cron", &["* * * * *", "0 3 * * 1", "0 0 29 2 *"]),
    (
        "Constraint",
        &[
            "node.role==manager",
            "node.hostname!=node2",
            "node.labels.zone==west",
        ],
    ),
    (
        "Subnet",
        &[
            "10.9.0.0/24",
            "10.9.0.0/30",
            "10.0.0.0/8",
            "10.9.0.7/32",
            "0.0.0.0/0",
            "fd00::/64",
        ],
    ),
    (
        "IpAddr",
        &[
            "10.9.0.5",
            "10.9.0.255",
            "127.0.0.1",
            "0.0.0.0",
            "255.255.255.255",
            "fd00::1",
        ],
    ),
    ("Ipv4Addr", &["10.9.0.5", "127.0.0.1", "255.255.255.255"]),
    ("SocketAddr", &["192.168.0.9:7373", "[fd00::1]:7373"]),
    (
        "String",
        &[
            "",
            "data",
            "/data",
            "/",
            "zone",
            "west",
            "A=b",
            "data-{{.Task.Slot}}",
            "é",
        ],
    ),
];

pub(crate) fn generate<T: DeserializeOwned>(input: &[u8], state: &State) -> T {
    let mut generator = Generator {
        input,
        state,
        wanted: "",
        version: 0,
    };
    let value = generator.value(std::marker::PhantomData::<T>);
    value.expect("the generator supports the type: if it is stored as text, add it to TEXTS")
}

struct Generator<'a> {
    input: &'a [u8],
    state: &'a State,
    /// The name of the next type, without its path. serde itself only asks for a number or a text.
    wanted: &'static str,
    /// Of the object that was selected last. Most changes are refused with another version.
    version: u64,
}

/// An object of the state.
#[derive(Clone, Copy)]
struct Object {
    id: u64,
    version: u64,
}

impl Generator<'_> {
    fn value<'de, S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        let innermost = type_name::<S::Value>().trim_end_matches('>');
        self.wanted = innermost.rsplit([':', '<']).next().unwrap_or_default();
        seed.deserialize(self)
    }

    fn simplest_value<'de, S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        let input = std::mem::take(&mut self.input);
        let value = self.value(seed);
        self.input = input;
        value
    }

    fn byte(&mut self) -> u8 {
        self.input.split_off_first().copied().unwrap_or_default()
    }

    fn below(&mut self, end: usize) -> usize {
        usize::from(self.byte()) % end
    }

    fn one_of<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.below(values.len())]
    }

    fn number(&mut self) -> u64 {
        let byte = self.byte();
        if self.wanted == "Version" && byte < 0x80 {
            return self.version;
        }
        if self.wanted == "Timestamp" && byte < 0x80 {
            return self.state.clock().at.0 + u64::from(byte) * 100;
        }

        let objects = self.objects();
        if let Some(object) = objects.get(usize::from(byte) % (objects.len() + 1)) {
            self.version = object.version;
            return object.id;
        }

        match byte {
            ..0xc0 => u64::from(byte % 8),
            _ => LARGE_NUMBERS[usize::from(byte) % LARGE_NUMBERS.len()],
        }
    }

    /// The objects whose IDs have the wanted type.
    fn objects(&self) -> Vec<Object> {
        let state = self.state;
        let object = |id, version| Object { id, version };
        match self.wanted {
            "NodeId" => state
                .nodes()
                .map(|it| object(it.id.0, it.version.0))
                .collect(),
            "ServiceId" => state
                .services()
                .map(|it| object(it.id.0, it.version.0))
                .collect(),
            "TaskId" => state
                .tasks()
                .map(|it| object(it.id.0, it.template.0))
                .collect(),
            "NetworkId" => state
                .networks()
                .map(|it| object(it.id.0, it.version.0))
                .collect(),
            "ConfigId" => configs(state)
                .map(|it| object(it.id.0, it.version.0))
                .collect(),
            _ => Vec::new(),
        }
    }

    fn text(&mut self) -> String {
        let samples = TEXTS.iter().find(|(name, _)| *name == self.wanted);
        let mut texts = samples.map_or(vec![""], |(_, texts)| texts.to_vec());

        if matches!(self.wanted, "Name" | "String") {
            let state = self.state;
            let services = state.services().map(|it| &it.spec.name);
            let stacks = state.services().filter_map(|it| it.spec.stack.as_ref());
            let networks = state.networks().map(|it| &it.spec.name);
            let configs = configs(state).map(|it| &it.name);
            let names = services.chain(stacks).chain(networks).chain(configs);
            texts.extend(names.map(|it| it.as_str()));
        }

        let byte = self.byte();
        if self.wanted == "String" && byte >= 0xe0 {
            return String::from_utf8_lossy(&self.bytes(usize::from(byte - 0xe0))).into_owned();
        }
        texts[usize::from(byte) % texts.len()].to_owned()
    }

    fn bytes(&mut self, length: usize) -> Vec<u8> {
        (0..length).map(|_| self.byte()).collect()
    }
}

fn configs(state: &State) -> impl Iterator<Item = &ConfigObject> {
    state
        .configs(ConfigKind::Config)
        .chain(state.configs(ConfigKind::Secret))
        .map(|it| &**it)
}

/// Defines the methods for integers. A number that is too large becomes the type's maximum.
macro_rules! integers {
    ($($method:ident $visit:ident $type:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.$visit($type::try_from(self.number()).unwrap_or($type::MAX))
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Generator<'_> {
    type Error = Error;

    integers! {
        deserialize_u8 visit_u8 u8
        deserialize_u16 visit_u16 u16
        deserialize_u32 visit_u32 u32
        deserialize_u64 visit_u64 u64
    }

    serde::forward_to_deserialize_any! {
        i8 i16 f32 f64 char unit unit_struct identifier ignored_any
    }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(Error::custom(format!("cannot generate {}", self.wanted)))
    }

    fn deserialize_i32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_i32(self.number() as i32)
    }

    fn deserialize_i64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_i64(self.number().cast_signed())
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(self.one_of(&[false, true]))
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_string(self.text())
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let length = self.one_of(&[0, 1, 32, 64]);
        visitor.visit_byte_buf(vec![self.byte(); length])
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let is_some = self.one_of(&[false, true]);
        if is_some {
            visitor.visit_some(self)
        } else {
            visitor.visit_none()
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_seq(Elements::all(self, 1))
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let length = self.below(ELEMENTS_MAX + 1);
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_seq(Elements::all(self, length))
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let length = self.below(ELEMENTS_MAX + 1);
        visitor.visit_map(Elements::all(self, length))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        // Durations arrive in protobuf messages as milliseconds, so no other values are stored.
        if name == "Duration" {
            let millis = self.one_of(&MILLIS);
            let seconds_and_nanos = [millis / 1_000, millis % 1_000 * 1_000_000];
            return visitor.visit_seq(SeqDeserializer::new(seconds_and_nanos.into_iter()));
        }
        visitor.visit_seq(Elements::of_struct(self, fields.len()))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let name = self.one_of(variants);
        visitor.visit_enum(Variant {
            generator: self,
            name,
        })
    }
}

/// The elements of a list or a map, or the fields of a struct.
struct Elements<'a, 'b> {
    generator: &'a mut Generator<'b>,
    /// For each element, whether the input sets it.
    are_set: std::vec::IntoIter<bool>,
}

impl<'a, 'b> Elements<'a, 'b> {
    fn all(generator: &'a mut Generator<'b>, length: usize) -> Self {
        Elements {
            generator,
            are_set: vec![true; length].into_iter(),
        }
    }

    fn of_struct(generator: &'a mut Generator<'b>, fields: usize) -> Self {
        if fields <= SET_FIELDS_MAX {
            return Elements::all(generator, fields);
        }

        let mut are_set = vec![false; fields];
        for _ in 0..generator.below(SET_FIELDS_MAX + 1) {
            are_set[generator.below(fields)] = true;
        }
        Elements {
            generator,
            are_set: are_set.into_iter(),
        }
    }
}

impl<'de> SeqAccess<'de> for Elements<'_, '_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        match self.are_set.next() {
            Some(true) => self.generator.value(seed).map(Some),
            Some(false) => self.generator.simplest_value(seed).map(Some),
            None => Ok(None),
        }
    }
}

impl<'de> MapAccess<'de> for Elements<'_, '_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        self.generator.value(seed)
    }
}

struct Variant<'a, 'b> {
    generator: &'a mut Generator<'b>,
    name: &'static str,
}

impl<'de> EnumAccess<'de> for Variant<'_, '_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        Ok((seed.deserialize(StrDeserializer::new(self.name))?, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_, '_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        self.generator.value(seed)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.generator.deserialize_tuple(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_seq(Elements::of_struct(self.generator, fields.len()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::Cluster;
    use common::IdGen;
    use manager_core::state::change::Change;
    use std::collections::HashSet;

    /// This fails if a change gets a field that the generator cannot build.
    #[test]
    fn all_bytes_give_a_change() {
        let cluster = Cluster::example();
        let mut random = IdGen::from_seed(1);
        let mut variants = HashSet::new();

        for _ in 0..20_000 {
            let input: Vec<u8> = (0..100).map(|_| random.below(256) as u8).collect();
            let change: Change = generate(&input, cluster.state());
            variants.insert(std::mem::discriminant(&change));
        }

        assert!(
            variants.len() > 25,
            "only {} kinds of changes",
            variants.len()
        );
    }
}
