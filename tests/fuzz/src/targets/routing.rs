//! What the proxy decides for a request from the internet.
//!
//! The input has three lines: the host, the path, and `X-Forwarded-For`.

use crate::Verdict;
use agent_core::proxy::{Decision, ProxyTable, RequestFacts, Site, SiteRoute};
use common::domains::{ProxyConfig, Route, TlsMode};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, LazyLock};

const VISITOR: IpAddr = IpAddr::V4(Ipv4Addr::new(203, 0, 113, 7));
const NODE: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 168, 1, 11));

static TABLE: LazyLock<ProxyTable> = LazyLock::new(|| {
    let site = |text: &str, redirect_to: Option<&str>| {
        let route: Route = text.parse().expect("a route");
        let name = route.name.clone();
        let site = Site {
            tls: TlsMode::Auto,
            allowed: route.allowed_clients().to_vec(),
            redirect_to: redirect_to.map(|it| it.parse().expect("a name")),
            routes: vec![SiteRoute {
                route,
                service: common::ServiceId(1),
                targets: Vec::new(),
            }],
        };
        (name, site)
    };

    let sites = [
        site("example.com/api", None),
        site("www.example.com", Some("example.com")),
        site("wiki.local", None),
        site("*.home.arpa", None),
        site("*.old.example.com", Some("example.com")),
    ];
    let config = ProxyConfig {
        account_thumbprint: Some("key".to_owned()),
        ..ProxyConfig::default()
    };
    ProxyTable {
        config: Arc::new(config),
        sites: sites.into(),
        ..ProxyTable::default()
    }
});

pub(crate) fn run(input: &[u8]) -> Verdict {
    let text = String::from_utf8_lossy(input);
    let [host, path, forwarded_for] = text.splitn(3, '\n').collect::<Vec<_>>()[..] else {
        return Verdict::Refused;
    };
    assert_eq!(
        TABLE.client(VISITOR, forwarded_for.split(',')),
        Some(VISITOR)
    );

    let request = RequestFacts {
        host,
        path,
        is_https: true,
        client: VISITOR,
        is_relayed: false,
        own: NODE,
    };
    match TABLE.decide(request) {
        Decision::Forward(found) => {
            assert_eq!(
                found.route.name.as_str(),
                "example.com",
                "a local site is open"
            );
            assert!(path == "/api" || path.starts_with("/api/"));
            assert!(!path.split(['/', '\\']).any(|it| it == ".."));
        }
        Decision::Redirect(origin) => assert_eq!(origin, "https://example.com"),
        Decision::AnswerChallenge {
            key_authorization, ..
        } => {
            assert!(!key_authorization.contains(['<', '/', '%']));
        }
        Decision::Refuse(_) => return Verdict::Refused,
    }
    Verdict::Accepted
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let seeds = [
        "example.com\n/api/users\n192.168.1.5",
        "WWW.example.com.:443\n/\n10.0.0.1, ::1",
        "example.com\n/.well-known/acme-challenge/token\n",
    ];
    seeds.map(Vec::from).into()
}
