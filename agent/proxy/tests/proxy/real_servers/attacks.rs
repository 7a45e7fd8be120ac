//! Generates other spellings of the private paths, and of the headers that name a client.

use super::servers::PRIVATE_PAGES;
use common::IdGen;
use std::collections::BTreeSet;

pub(super) const FORGED: &str = "203.0.113.66";
pub(super) const IDENTITY_PAGE: &str = "/cgi-bin/identity";

// The choices of each list are separated by spaces.
const DETOURS: &str =
    "/share/.. /share/.. /share/a/../.. /share/./.. /share//.. /a/.. /. /.. //host /;a";
const SLASHES: &str = "// /// /./ %2f %2F %252f \\ %5c /\\ ;/ ;a/ ;a%2fb/ /;/ %00/ %20/ ./ %09/ %0a/ \
                       %3f/ %23/ #/ ?/ %c0%af %ef%bc%8f";
const DOTS: &str = "%2e %2E %252e %%32e %u002e %c0%ae %ef%bc%8e .%09 .%00 .%ff";
const ENDS: &str = "/ ?a #a ;a %00 %20 %0a /. .json";
const PATH_HEADERS: &str = "X-Original-URL X-Rewrite-URL";
const IDENTITY_HEADERS: &str = "Remote-User Remote-Groups X-Real-IP X-Forwarded-For X-Forwarded-User \
                                X-Auth-Request-Email X-Webauth-User X-Remote-User True-Client-IP";
const HYPHENS: &str = "_ _ _ . . . ! # $ % & ' * + ^ ` | ~ [";

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Attack {
    /// It is empty unless the target has the absolute form.
    pub(super) origin: &'static str,
    pub(super) path: String,
    /// Further headers, and perhaps a body with trailers.
    pub(super) rest: String,
}

impl Attack {
    pub(super) fn get(path: &str) -> Attack {
        Attack {
            origin: "",
            path: path.to_owned(),
            rest: String::new(),
        }
    }
}

pub(super) fn distinct(count: usize, mut generate: impl FnMut() -> Attack) -> BTreeSet<Attack> {
    let mut attacks = BTreeSet::new();
    while attacks.len() < count {
        attacks.insert(generate());
    }
    attacks
}

pub(super) fn on_path(random: &mut IdGen) -> Attack {
    let page = choose(random, PRIVATE_PAGES);
    if one_in(random, 20) {
        return Attack {
            rest: header(random, PATH_HEADERS, page),
            ..Attack::get("/share/other")
        };
    }

    let detour = if one_in(random, 2) {
        choose(random, DETOURS)
    } else {
        ""
    };
    let mut attack = Attack::get("");
    for character in detour.chars().chain(page.chars()) {
        attack.path += &spell(random, character);
    }

    if !attack.path.starts_with('/') {
        attack.path.insert(0, '/');
    }
    if one_in(random, 8) {
        attack.path += choose(random, ENDS);
    }
    if one_in(random, 8) {
        attack.origin = "http://a.example";
    }
    attack
}

pub(super) fn on_identity(random: &mut IdGen) -> Attack {
    Attack {
        rest: header(random, IDENTITY_HEADERS, FORGED),
        ..Attack::get(IDENTITY_PAGE)
    }
}

fn spell(random: &mut IdGen, character: char) -> String {
    match (character, random.next_u64() % 60) {
        ('/', 0..12) => choose(random, SLASHES).to_owned(),
        ('.', 0..15) => choose(random, DOTS).to_owned(),
        (_, 20..23) => format!("%{:02x}", u32::from(character)),
        (_, 23) => format!("%25{:02X}", u32::from(character)),
        (_, 24) => character.to_ascii_uppercase().to_string(),
        _ => character.to_string(),
    }
}

/// Returns the lines that carry the value under a spelling of one of the names.
fn header(random: &mut IdGen, names: &'static str, value: &str) -> String {
    let mut name = String::new();
    for character in choose(random, names).chars() {
        match character {
            '-' if one_in(random, 2) => name += choose(random, HYPHENS),
            _ if one_in(random, 6) => name.push(character.to_ascii_uppercase()),
            _ => name.push(character),
        }
    }

    match random.next_u64() % 12 {
        0 => format!("{name} : {value}\n"),
        1 => format!("A: b\n {name}: {value}\n"),
        2 => format!("A: b\r{name}: {value}\n"),
        3 => format!("{name}: {value}\n{name}: {value}\n"),
        4 => format!("Connection: x-real-ip, x-forwarded-for\n{name}: {value}\n"),
        5 => format!("Trailer: {name}\nTransfer-Encoding: chunked\n\n1\na\n0\n{name}: {value}\n"),
        _ => format!("{name}: {value}\n"),
    }
}

fn one_in(random: &mut IdGen, count: u64) -> bool {
    random.next_u64().is_multiple_of(count)
}

fn choose(random: &mut IdGen, choices: &'static str) -> &'static str {
    let choices: Vec<&str> = choices.split(' ').collect();
    choices[random.next_u64() as usize % choices.len()]
}
