//! Reads `x-domain`.

use super::fields::Fields;
use common::Name;
use common::domains::route::parse_port;
use common::domains::{Route, RouteProtocol, TlsMode};

pub(super) fn routes(service: &Fields<'_>) -> Vec<Route> {
    service.short_or_long("x-domain", route)
}

fn route(fields: &Fields<'_>) -> Option<Route> {
    let default = Route::new(fields.require("name")?.parsed("name")?);
    let port = fields.value("port", "a port number", |it| parse_port(it).ok());

    let (tls, certificate) = tls(fields);

    Some(Route {
        port: port.unwrap_or(default.port),
        path: fields.parsed("path").unwrap_or_default(),
        strip_path: fields.is_set("strip_path"),
        redirect_from: fields.parsed_list("redirect_from", str::parse),
        protocol: fields
            .choice("protocol", RouteProtocol::VALUES)
            .unwrap_or_default(),
        tls,
        certificate,
        allow: fields.parsed_list("allow", str::parse),
        idle_timeout: fields.duration_or("idle_timeout", default.idle_timeout),
        name: default.name,
    })
}

/// `tls` is a word, or names the secret with a certificate.
fn tls(fields: &Fields<'_>) -> (TlsMode, Option<Name>) {
    if fields.node("tls").is_some_and(|it| it.as_map().is_some()) {
        let tls = fields.section("tls");
        let secret = tls.require("secret").and_then(|it| it.parsed("secret"));
        return (TlsMode::Auto, secret);
    }

    let mode = fields.choice("tls", TlsMode::VALUES);
    (mode.unwrap_or_default(), None)
}
