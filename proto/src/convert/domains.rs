//! Routes, and the settings and certificates of the proxies.

use super::field::{enums, oneofs, same_messages};
use crate::v1;
use common::domains::traffic::{Answers, LoggedRequest, Traffic, TrafficReport};
use common::domains::{
    AcmeSettings, Auth, CertifiedKey, DashboardRelay, DomainSettingsUpdate, Logins, ProxyConfig,
    ProxySettings, Route, RouteProtocol, TlsMode,
};

same_messages! {
    "route": Route;
    "proxy_settings": ProxySettings;
    "acme_settings": AcmeSettings;
    "domain_settings": DomainSettingsUpdate;
    "certified_key": CertifiedKey;
    "proxy_config": ProxyConfig;
    "dashboard_relay": DashboardRelay;
    "logins": Logins;
    "answers": Answers;
    "traffic": Traffic;
    "traffic_report": TrafficReport;
    "logged_request": LoggedRequest;
}

enums! {
    "route.protocol": v1::route::Protocol = RouteProtocol { Http H2c Https }
    "route.tls": v1::route::Tls = TlsMode { Auto Off }
}

oneofs! {
    v1::route::Auth = Auth {
        [BasicAuth(secret)] = [Basic(secret)] secret;
        [ForwardAuth(address)] = [Forward(address)] address;
    }
}
