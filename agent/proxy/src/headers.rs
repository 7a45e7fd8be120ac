//! The headers that the proxy checks, removes and adds.

use crate::pages::ErrorPage;
use agent_core::proxy::RequestFacts;
use common::domains::Route;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::request::Parts;
use http::{Method, Version};
use std::net::IpAddr;

pub(crate) const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
pub(crate) const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
pub(crate) const FORWARDED_PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");
pub(crate) const FORWARDED_METHOD: HeaderName = HeaderName::from_static("x-forwarded-method");
pub(crate) const FORWARDED_URI: HeaderName = HeaderName::from_static("x-forwarded-uri");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");

/// The headers that describe one connection, and not the message.
const HOP_BY_HOP: [&str; 8] = [
    "connection",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "transfer-encoding",
    "upgrade",
];
const CONNECTION_OPTIONS_MAX: usize = 16;
const HSTS_FOR_A_YEAR: HeaderValue = HeaderValue::from_static("max-age=31536000");

/// Refuses a request that the proxy and a task could read differently. Returns its host.
pub(crate) fn check(head: &Parts) -> Result<HeaderValue, ErrorPage> {
    let mut encodings = entries(&head.headers, &header::TRANSFER_ENCODING);
    let is_framed_simply = match (encodings.next(), encodings.next()) {
        (None, _) => true,
        (Some(only), None) => only.eq_ignore_ascii_case("chunked"),
        (Some(_), Some(_)) => false,
    };
    if head.method == Method::CONNECT || !is_framed_simply {
        return Err(ErrorPage::Unsupported);
    }

    if entries(&head.headers, &header::CONNECTION)
        .nth(CONNECTION_OPTIONS_MAX)
        .is_some()
    {
        return Err(ErrorPage::Malformed);
    }

    let mut hosts = head.headers.get_all(header::HOST).iter();
    let in_target = head.uri.authority().map(|it| it.as_str());
    match (hosts.next(), hosts.next(), in_target) {
        (Some(host), None, None) => Ok(host.clone()),
        (Some(host), None, Some(other)) if host == other => Ok(host.clone()),
        (None, _, Some(host)) => host.try_into().map_err(|_| ErrorPage::Malformed),
        _ => Err(ErrorPage::Malformed),
    }
}

/// Returns the entries of a list, which may have several lines. One that is no text is empty.
pub(crate) fn entries<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> impl DoubleEndedIterator<Item = &'a str> + use<'a> {
    let lines = headers.get_all(name).into_iter();
    let texts = lines.map(|it| it.to_str().unwrap_or_default());
    texts.flat_map(|it| it.split(',')).map(str::trim)
}

/// Whether another proxy has passed the request on.
pub(crate) fn is_relayed(headers: &HeaderMap) -> bool {
    [FORWARDED_FOR, REAL_IP, header::FORWARDED]
        .iter()
        .any(|it| headers.contains_key(it))
}

/// Returns the protocol to which the client wants to switch, such as `websocket`.
pub(crate) fn requested_upgrade(head: &Parts) -> Option<HeaderValue> {
    let protocol = head.headers.get(header::UPGRADE)?;
    let is_requested = has_entry(&head.headers, &header::CONNECTION, "upgrade");

    // In a tunnel with HTTP/2, the client could send requests that the proxy has not seen.
    let name = protocol.to_str().ok()?.to_ascii_lowercase();
    let is_http = name.contains("h2") || name.contains("http");
    (is_requested && !is_http && head.version == Version::HTTP_11).then(|| protocol.clone())
}

pub(crate) fn set_upgrade(headers: &mut HeaderMap, protocol: HeaderValue) {
    headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(header::UPGRADE, protocol);
}

pub(crate) fn remove_hop_by_hop(headers: &mut HeaderMap) {
    // A length beside chunks is not the length of the body.
    if headers.contains_key(header::TRANSFER_ENCODING) {
        headers.remove(header::CONTENT_LENGTH);
    }

    let listed = entries(headers, &header::CONNECTION).take(CONNECTION_OPTIONS_MAX);
    let listed = listed.filter_map(|it| HeaderName::try_from(it).ok());
    let usual = headers
        .keys()
        .filter(|it| HOP_BY_HOP.contains(&it.as_str()));

    let names: Vec<HeaderName> = usual.cloned().chain(listed).collect();
    for name in names {
        headers.remove(name);
    }
}

/// Turns the headers of a client into those for a task.
pub(crate) fn prepare_for_task(
    headers: &mut HeaderMap,
    host: &HeaderValue,
    client: IpAddr,
    is_https: bool,
) {
    let accepts_trailers = has_entry(headers, &header::TE, "trailers");
    remove_hop_by_hop(headers);
    if accepts_trailers {
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
    }

    remove_if(headers, is_misleading);

    let client = HeaderValue::try_from(client.to_string()).expect("an address is text");
    let scheme = if is_https { "https" } else { "http" };
    headers.insert(header::HOST, host.clone());
    headers.insert(FORWARDED_FOR, client.clone());
    headers.insert(FORWARDED_HOST, host.clone());
    headers.insert(FORWARDED_PROTO, HeaderValue::from_static(scheme));
    headers.insert(REAL_IP, client);

    join_cookies(headers);
}

/// Sets the headers that a route has for its answers.
pub(crate) fn prepare_for_client(headers: &mut HeaderMap, route: &Route, facts: RequestFacts<'_>) {
    if route.hsts && facts.is_https {
        headers.insert(header::STRICT_TRANSPORT_SECURITY, HSTS_FOR_A_YEAR);
    }
}

/// Copies the values out of the buffer that hyper has read them into. HTTP/2 remembers recent
/// values, and each would keep its whole buffer alive for as long as the client stays connected.
pub(crate) fn detach_values(headers: &mut HeaderMap) {
    for value in headers.values_mut() {
        if let Ok(copy) = HeaderValue::from_bytes(value.as_bytes()) {
            *value = copy;
        }
    }
}

pub(crate) fn remove_if(headers: &mut HeaderMap, condition: fn(&HeaderName) -> bool) {
    let names: Vec<HeaderName> = headers.keys().filter(|it| condition(it)).cloned().collect();
    for name in names {
        headers.remove(name);
    }
}

/// Whether all servers read the name alike. For CGI and PHP, `A_B` and `A.B` are `A-B`.
fn is_plain_header_name(name: &str) -> bool {
    name.bytes()
        .all(|it| it.is_ascii_alphanumeric() || it == b'-')
}

fn has_entry(headers: &HeaderMap, name: &HeaderName, entry: &str) -> bool {
    entries(headers, name).any(|it| it.eq_ignore_ascii_case(entry))
}

/// Whether a task could take a client's header for a statement of the proxy.
fn is_misleading(name: &HeaderName) -> bool {
    match name.as_str() {
        // Frameworks read the client's address from these.
        "forwarded" | "forwarded-for" | "x-forwarded" | "x-real-ip" => true,
        "client-ip" | "true-client-ip" | "x-client-ip" | "x-cluster-client-ip" => true,
        // These replace the path that the proxy has checked.
        "x-original-uri" | "x-original-url" | "x-rewrite-url" | "x-script-name" => true,
        // CGI turns it into `HTTP_PROXY`.
        "proxy" => true,
        // Without it, hyper sends no trailers in HTTP/1.1, which some servers add to the headers.
        "trailer" => true,
        other => other.starts_with("x-forwarded-") || !is_plain_header_name(other),
    }
}

/// HTTP/2 may have a line for each cookie, but HTTP/1.1 allows only one.
fn join_cookies(headers: &mut HeaderMap) {
    let lines = headers.get_all(header::COOKIE);
    if lines.iter().nth(1).is_none() {
        return;
    }

    let cookies: Vec<&[u8]> = lines.iter().map(HeaderValue::as_bytes).collect();
    let joined = HeaderValue::from_bytes(&cookies.join(&b"; "[..]));
    headers.insert(header::COOKIE, joined.expect("each part is a valid value"));
}
