//! The settings and logins of the dashboard, and the addresses at which it answers.

use super::{Answer, conflict, invalid};
use crate::state::State;
use crate::state::dashboard::{DashboardChange, DashboardSettings};
use common::domains::DomainName;
use common::node::Role;
use common::status::access::DashboardLoginView;
use common::{NodeId, Stamp};
use std::net::{IpAddr, SocketAddr};

const HTTPS_PORT: u16 = 443;

/// Returns the settings after a request. What it leaves out stays as it is.
pub fn settings(state: &State, given: DashboardSettings) -> Answer<DashboardSettings> {
    let current = state
        .dashboard()
        .map(|it| it.settings.clone())
        .unwrap_or_default();
    let settings = DashboardSettings {
        listen: given.listen.or(current.listen),
        domain: given.domain.or(current.domain),
        allow: if given.allow.is_empty() {
            current.allow
        } else {
            given.allow
        },
    };

    if let Some(listen) = settings.listen
        && (!listen.ip().is_loopback() && !listen.ip().is_unspecified() || listen.port() == 0)
    {
        return invalid("all managers listen on this address: use 127.0.0.1:PORT or 0.0.0.0:PORT");
    }
    if settings
        .domain
        .as_ref()
        .is_some_and(DomainName::is_wildcard)
    {
        return invalid("the dashboard needs one name, without a wildcard");
    }
    if settings.domain.is_none() && !settings.allow.is_empty() {
        return invalid("--allow limits the clients of the dashboard's name: add --domain NAME");
    }
    if settings.domain.is_some() && settings.is_on_loopback() {
        return conflict(
            "on loopback, the dashboard cannot have a domain: `skep dashboard --stop` resets both",
        );
    }
    Ok(settings)
}

pub fn logins(state: &State, now: Stamp) -> Vec<DashboardLoginView> {
    let views = state.dashboard_logins(now).map(|it| DashboardLoginView {
        id: it.id(),
        user: it.user.clone(),
        is_read_only: it.is_read_only,
        since: it.since,
        browser: it.browser.clone(),
    });
    views.collect()
}

pub fn end_login(state: &State, id: &str, now: Stamp) -> Answer<DashboardChange> {
    match state.dashboard_logins(now).find(|it| it.id() == id) {
        Some(login) => Ok(DashboardChange::LogOut { token: login.token }),
        None => invalid(format!(
            "no such login: {id} (`skep dashboard --logins` lists them)"
        )),
    }
}

/// Returns the addresses on which a manager listens.
pub fn listen_addresses(
    state: &State,
    settings: &DashboardSettings,
    own: IpAddr,
) -> Vec<SocketAddr> {
    if let Some(listen) = settings.listen {
        return vec![listen];
    }

    let floating = state.floating_addresses().map(|it| it.address.into());
    let all = [own].into_iter().chain(floating);
    all.map(|it| SocketAddr::new(it, settings.port())).collect()
}

/// Returns the beginnings of the dashboard's URLs. Those that outlast a manager come first, and
/// then that of the manager which the user has contacted.
pub fn origins(
    state: &State,
    settings: &DashboardSettings,
    contacted: Option<NodeId>,
) -> Vec<String> {
    if let Some(listen) = settings.listen.filter(|_| settings.is_on_loopback()) {
        return vec![format!("http://{listen}")];
    }

    let of_domain = settings
        .domain
        .iter()
        .map(|name| match state.domains().proxy.https_port {
            HTTPS_PORT => format!("https://{name}"),
            port => format!("https://{name}:{port}"),
        });

    let mut managers: Vec<_> = state
        .nodes()
        .filter(|it| it.spec.role == Role::Manager)
        .collect();
    managers.sort_by_key(|it| (Some(it.id) != contacted, &it.name));

    let floating = state
        .floating_addresses()
        .map(|it| IpAddr::from(it.address));
    let addresses = floating.chain(managers.iter().map(|it| it.address.ip()));
    let of_addresses =
        addresses.map(|it| format!("https://{}", SocketAddr::new(it, settings.port())));
    of_domain.chain(of_addresses).collect()
}
