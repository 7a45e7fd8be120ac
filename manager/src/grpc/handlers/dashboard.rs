//! The calls of `skep dashboard`, and those with which its visitors log in and out.

use crate::features::dashboard::{self, NewLogin};
use crate::grpc::context::Context;
use crate::grpc::errors::{Reply, invalid};
use crate::grpc::headers::AUTHOR;
use common::status::access::DASHBOARD_LOGIN_PATH;
use manager_core::requests::dashboard::logins;
use manager_core::state::dashboard::DashboardSettings;
use proto::v1;

pub(crate) async fn open(
    call: &Context,
    request: v1::OpenDashboardRequest,
) -> Reply<v1::OpenDashboardResponse> {
    let listen = request.listen.map(|it| it.parse()).transpose();
    let domain = request.domain.map(|it| it.parse()).transpose();
    let allow: Result<_, _> = request.allow.iter().map(|it| it.parse()).collect();
    let settings = DashboardSettings {
        listen: listen.map_err(invalid)?,
        domain: domain.map_err(invalid)?,
        allow: allow.map_err(invalid)?,
    };
    let login = NewLogin {
        user: call.header(AUTHOR).unwrap_or_default(),
        is_read_only: request.is_read_only,
        contacted: call.contacted_node(),
    };

    let invitation = dashboard::invite(call.cluster(), settings, login).await?;
    Ok(v1::OpenDashboardResponse {
        origins: invitation.origins,
        login_path: format!("{DASHBOARD_LOGIN_PATH}{}", invitation.token),
        fingerprint: invitation.fingerprint.unwrap_or_default(),
    })
}

pub(crate) async fn log_in(
    call: &Context,
    request: v1::DashboardToken,
) -> Reply<v1::DashboardToken> {
    let token = dashboard::log_in(call.cluster(), &request.token, request.browser).await?;
    Ok(v1::DashboardToken {
        token,
        browser: String::new(),
    })
}

pub(crate) async fn log_out(call: &Context, request: v1::DashboardToken) -> Reply<v1::Empty> {
    dashboard::log_out(call.cluster(), &request.token).await?;
    Ok(v1::Empty {})
}

pub(crate) async fn list_logins(
    call: &Context,
    _: v1::Empty,
) -> Reply<v1::ListDashboardLoginsResponse> {
    let cluster = call.cluster();
    let found = logins(&cluster.state(), cluster.now());

    Ok(v1::ListDashboardLoginsResponse {
        logins: found.iter().map(Into::into).collect(),
    })
}
