//! Starts the dashboard. It makes the same calls as the command line, through the same middleware,
//! with the rights and the name of the user that has created the login.

use crate::grpc::context::Context;
use crate::grpc::errors::{Reply, invalid};
use crate::grpc::server;
use ::dashboard::{Calls, Login, Role};
use http::Request;
use proto::v1;
use std::net::SocketAddr;
use tonic::service::Routes;
use tonic::{Status, body::Body};
use tower::{Layer as _, ServiceExt as _};

pub(crate) async fn open(
    call: &Context,
    request: v1::OpenDashboardRequest,
) -> Reply<v1::OpenDashboardResponse> {
    let listen = read_listen_address(&request.listen)?;
    let role = if request.is_read_only {
        Role::Viewer
    } else {
        Role::Admin
    };
    let login = Login {
        role,
        calls: calls_as_this_client(call),
    };

    let own_address = call.cluster().address().ip();
    let opened = call.backend.dashboard.open(own_address, listen, login);
    opened
        .await
        .map_err(|error| Status::failed_precondition(error.to_string()))
}

pub(crate) async fn stop(call: &Context, _: v1::Empty) -> Reply<v1::Empty> {
    call.backend.dashboard.stop().await;
    Ok(v1::Empty {})
}

fn read_listen_address(given: &str) -> Reply<Option<SocketAddr>> {
    if given.is_empty() {
        return Ok(None);
    }
    match given.parse() {
        Ok(address) => Ok(Some(address)),
        Err(_) => Err(invalid("expected an address as IP:PORT")),
    }
}

fn calls_as_this_client(call: &Context) -> Calls {
    let roles = &call.services.roles;
    let routes = server::user_routes(Routes::default(), roles.clone());
    let service = server::middleware(roles.clone()).layer(routes);

    let client = call.client().clone();
    Calls::new(service.map_request(move |mut request: Request<Body>| {
        request.extensions_mut().insert(client.clone());
        request
    }))
}
