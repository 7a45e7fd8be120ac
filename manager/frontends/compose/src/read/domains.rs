//! Reads `x-domain`.

use super::fields::Fields;
use common::Name;
use common::domains::route::parse_port;
use common::domains::{Auth, Route, RouteProtocol, TlsMode};

pub(super) fn routes(service: &Fields<'_>) -> Vec<Route> {
    service.short_or_long("x-domain", route)
}

fn route(fields: &Fields<'_>) -> Option<Route> {
    let default = Route::new(fields.require("name")?.parsed("name")?);
    let port = fields.value("port", "a port number", |it| parse_port(it).ok());

    let (tls, certificate) = tls(fields);

    // A rule whose last entry is commented out, or whose variable is empty, must not open the site.
    for key in ["allow", "auth", "path"] {
        if fields.is_empty(key) {
            fields.error(format!("`{key}` is empty: give it a value, or remove it"));
        }
    }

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
        auth: fields.object("auth").and_then(|it| auth(&it)),
        hsts: fields.is_set("hsts"),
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

fn auth(fields: &Fields<'_>) -> Option<Auth> {
    match (fields.is_given("basic"), fields.is_given("forward")) {
        (true, false) => fields.require("basic")?.parsed("basic").map(Auth::Basic),
        (false, true) => fields
            .require("forward")?
            .parsed("forward")
            .map(Auth::Forward),
        (true, true) | (false, false) => {
            fields.error("`auth` needs either `basic` or `forward`");
            None
        }
    }
}
