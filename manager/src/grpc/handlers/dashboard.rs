//! Starts the dashboard. It makes the same calls as the command line, through the same middleware,
//! with the rights and the name of the user that has created the login.

use crate::grpc::Reply;
use crate::grpc::Services;
use ::dashboard::{Login, Role};
use http::Request;
use proto::v1;
use runtime::net::Client;
use tonic::service::Routes;
use tonic::{Status, body::Body};
use tower::util::BoxCloneSyncService;
use tower::{Layer as _, ServiceExt as _};

pub(crate) async fn open(
    services: &Services,
    request: tonic::Request<v1::OpenDashboardRequest>,
) -> Reply<v1::OpenDashboardResponse> {
    let (manager, client) = (
        services.manager()?,
        Client::of(request.extensions()).clone(),
    );
    let v1::OpenDashboardRequest {
        is_read_only,
        listen,
    } = request.into_inner();
    let listen = (!listen.is_empty()).then(|| listen.parse()).transpose();
    let listen = listen.map_err(|_| Status::invalid_argument("expected an address as IP:PORT"))?;
    let routes = crate::grpc::user_routes(Routes::default(), services.roles.clone());
    let calls = crate::grpc::middleware(services.roles.clone()).layer(routes);
    let calls = calls.map_request(move |mut request: Request<Body>| {
        request.extensions_mut().insert(client.clone());
        request
    });
    let role = if is_read_only {
        Role::Viewer
    } else {
        Role::Admin
    };
    let login = Login {
        role,
        calls: BoxCloneSyncService::new(calls),
    };
    let opened = manager
        .dashboard
        .open(manager.address().ip(), listen, login)
        .await;
    opened.map_err(|error| Status::failed_precondition(error.to_string()))
}

pub(crate) async fn stop(manager: &crate::manager::Manager, _: v1::Empty) -> Reply<v1::Empty> {
    manager.dashboard.stop().await;
    Ok(v1::Empty {})
}
