//! The name of a site, such as `blog.example.com`.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

/// No public CA certifies names below these domains, so the cluster's local CA does.
pub const LOCAL_DOMAINS: [&str; 6] = ["local", "localhost", "internal", "home.arpa", "home", "lan"];

const WILDCARD: &str = "*.";
const LENGTH_MAX: usize = 253;
const LABEL_LENGTH_MAX: usize = 63;

/// A valid domain name, such as `wiki.example.com`. It is in lower case, and has no dot at its end.
/// Its first label may be the wildcard `*`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DomainName(String);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{given}` is not a domain name: {reason}")]
pub struct BadDomainName {
    given: String,
    reason: &'static str,
}

impl DomainName {
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// `host` is the value of the header `Host`, which may have a port.
    pub fn matches_host(&self, host: &str) -> bool {
        let name = host.split(':').next().unwrap_or_default();
        name.parse::<DomainName>().is_ok_and(|it| self.covers(&it))
    }

    /// A wildcard stands for exactly one label.
    pub fn covers(&self, other: &DomainName) -> bool {
        self == other || other.wildcard().as_ref() == Some(self)
    }

    pub fn is_wildcard(&self) -> bool {
        self.0.starts_with(WILDCARD)
    }

    /// Returns `*.example.com` for `blog.example.com`.
    pub fn wildcard(&self) -> Option<DomainName> {
        let (_, parent) = self.0.split_once('.')?;
        format!("{WILDCARD}{parent}").parse().ok()
    }

    /// Whether browsers resolve the name to their own machine.
    pub fn is_localhost(&self) -> bool {
        self.0.ends_with(".localhost")
    }

    pub fn is_local(&self) -> bool {
        let is_below = |domain: &&str| {
            let rest = self.0.strip_suffix(*domain);
            rest.is_some_and(|it| it.ends_with('.'))
        };
        LOCAL_DOMAINS.iter().any(is_below)
    }
}

impl FromStr for DomainName {
    type Err = BadDomainName;

    fn from_str(given: &str) -> Result<DomainName, BadDomainName> {
        let name = given.trim_suffix('.');

        match fault(name.trim_prefix(WILDCARD)) {
            None => Ok(DomainName(name.to_ascii_lowercase())),
            Some(reason) => Err(BadDomainName {
                given: given.to_owned(),
                reason,
            }),
        }
    }
}

/// Finds the entry of a name, or else that of its wildcard.
pub fn find_covering<'a, T>(
    all: &'a BTreeMap<DomainName, T>,
    name: &str,
) -> Option<(&'a DomainName, &'a T)> {
    // With another spelling, a name with a login must not reach the open wildcard beside it.
    if name.starts_with(WILDCARD) || name.ends_with('.') {
        return None;
    }

    let of_wildcard = || all.get_key_value(&name.parse::<DomainName>().ok()?.wildcard()?);
    all.get_key_value(name).or_else(of_wildcard)
}

fn fault(name: &str) -> Option<&'static str> {
    let is_label = |label: &str| {
        let is_allowed = |it: u8| it.is_ascii_alphanumeric() || it == b'-';
        (1..=LABEL_LENGTH_MAX).contains(&label.len())
            && label.bytes().all(is_allowed)
            && label.trim_matches('-') == label
    };

    if name.contains('*') {
        return Some("a wildcard is the whole first label, as in *.example.com");
    }
    if !name.is_ascii() {
        return Some("write it in Punycode, which begins with xn--");
    }
    if name.len() > LENGTH_MAX || !name.split('.').all(is_label) {
        return Some("use letters, digits and hyphens between its dots");
    }

    match name.rsplit_once('.') {
        None => Some("it needs a dot, as in blog.example.com or wiki.local"),
        Some((_, last)) if last.bytes().all(|it| it.is_ascii_digit()) => {
            Some("for an IP address, publish a port instead")
        }
        Some(_) => None,
    }
}

impl fmt::Display for DomainName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl Borrow<str> for DomainName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

serde_as_text!(DomainName);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_checked_and_normalized() {
        let name: DomainName = "Blog.Example.com.".parse().unwrap();
        assert_eq!(name.as_str(), "blog.example.com");

        for bad in [
            "", "wiki", "a..b", "-a.b", "a b.c", "*.b", "a.*.b.c", "10.0.0.1", "ü.de",
        ] {
            assert!(bad.parse::<DomainName>().is_err(), "{bad}");
        }
    }

    #[test]
    fn only_whole_labels_make_a_name_local() {
        let is_local = |name: &str| name.parse::<DomainName>().unwrap().is_local();

        assert!(is_local("wiki.local") && is_local("a.b.home.arpa"));
        assert!(!is_local("visit.milan") && !is_local("local.example.com"));
    }
}
