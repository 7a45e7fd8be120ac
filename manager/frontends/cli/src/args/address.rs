//! The address of a manager, with an optional port.

use super::Invalid;
use common::network::ports::MANAGER as PORT_DEFAULT;
use std::net::Ipv6Addr;

/// Adds the default port: `rasp1` becomes `rasp1:7373`. Brackets around an IPv6 address are
/// optional.
pub(crate) fn parse_manager(text: &str) -> Result<String, Invalid> {
    if let Ok(address) = text.parse::<Ipv6Addr>() {
        return Ok(format!("[{address}]:{PORT_DEFAULT}"));
    }

    // A port that is not a number becomes 0, which is rejected below.
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !text.ends_with(']') => (host, port.parse().unwrap_or(0)),
        Some(_) | None => (text, PORT_DEFAULT),
    };
    let is_host_valid = match host.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
        Some(inner) => inner.parse::<Ipv6Addr>().is_ok(),
        None => is_host(host),
    };
    if port == 0 || !is_host_valid {
        return Err(Invalid::malformed(
            text,
            "the address of a manager: expected HOST or HOST:PORT",
        ));
    }

    Ok(format!("{host}:{port}"))
}

fn is_host(host: &str) -> bool {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    !host.is_empty() && host.chars().all(allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_port_is_added() {
        let cases = [
            ("10.0.0.1", "10.0.0.1:7373"),
            ("rasp1:8000", "rasp1:8000"),
            ("fe80::1", "[fe80::1]:7373"),
            ("[fe80::1]", "[fe80::1]:7373"),
            ("[fe80::1]:9", "[fe80::1]:9"),
        ];
        for (text, full) in cases {
            assert_eq!(parse_manager(text).unwrap(), full);
        }
        for text in [
            "",
            ":7373",
            "a:",
            "a:0",
            "a:70000",
            "a b",
            "http://a:1",
            "[x]:1",
        ] {
            assert!(parse_manager(text).is_err(), "{text}");
        }
    }
}
