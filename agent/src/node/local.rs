//! The local socket: the gRPC service for the commands that concern this machine.

use crate::node::{Command, NodeError, Reply};
use crate::{network::address::AddressError, node::join::JoinError};
use proto::v1;
use proto::v1::local_server::{Local, LocalServer};
use runtime::net::ListenError;
use runtime::supervisor::{OnFailure, Scope};
use std::path::Path;
use tokio::sync::{mpsc, oneshot};
use tonic::{Code, Request, Response, Status, service::Routes};

const BACKUP_BYTES_MAX: usize = 256 << 20;
/// If this group exists, its members may use the socket.
const GROUP: &str = "skep";

type Answer<T> = Result<Response<T>, Status>;

#[derive(Debug)]
struct LocalService {
    node: mpsc::Sender<Command>,
}

impl LocalService {
    /// Passes a command to the node, and waits for its reply.
    async fn send<T>(&self, command: impl FnOnce(Reply<T>) -> Command) -> Answer<T> {
        let stopping = || Status::unavailable("the daemon is stopping");
        let (reply, answer) = oneshot::channel();
        if self.node.send(command(reply)).await.is_err() {
            return Err(stopping());
        }

        match answer.await {
            Ok(Ok(response)) => Ok(Response::new(response)),
            Ok(Err(error)) => Err(Status::new(code(&error), error.to_string())),
            Err(_) => Err(stopping()),
        }
    }
}

/// Distinguishes wrong input from failures.
fn code(error: &NodeError) -> Code {
    use AddressError::{Ambiguous, Ipv6, Ipv6Manager, NotAnAddress, NotOurs};
    match error {
        NodeError::Address(NotAnAddress(_) | NotOurs(..) | Ambiguous(_) | AddressError::None)
        | NodeError::Address(Ipv6(_) | Ipv6Manager(_))
        | NodeError::Join(JoinError::Token(_)) => Code::InvalidArgument,
        NodeError::AlreadyMember
        | NodeError::NotAMember
        | NodeError::Locked
        | NodeError::Unlock(_)
        | NodeError::Refused(_) => Code::FailedPrecondition,
        NodeError::Address(_)
        | NodeError::Join(_)
        | NodeError::Identity(_)
        | NodeError::Member(_)
        | NodeError::Tls(_)
        | NodeError::Failed(_) => Code::Unavailable,
    }
}

#[tonic::async_trait]
impl Local for LocalService {
    async fn init(&self, request: Request<v1::InitRequest>) -> Answer<v1::InitResponse> {
        self.send(|reply| Command::Init(request.into_inner(), reply))
            .await
    }

    async fn join(&self, request: Request<v1::LocalJoinRequest>) -> Answer<v1::LocalJoinResponse> {
        self.send(|reply| Command::Join(request.into_inner(), reply))
            .await
    }

    async fn recover(&self, request: Request<v1::RecoverRequest>) -> Answer<v1::RecoverResponse> {
        self.send(|reply| Command::Recover(request.into_inner(), reply))
            .await
    }

    async fn rejoin(
        &self,
        request: Request<v1::LocalJoinRequest>,
    ) -> Answer<v1::LocalJoinResponse> {
        self.send(|reply| Command::Rejoin(request.into_inner(), reply))
            .await
    }

    async fn leave(&self, request: Request<v1::LeaveRequest>) -> Answer<v1::LeaveResponse> {
        self.send(|reply| Command::Leave(request.into_inner(), reply))
            .await
    }

    async fn unlock(&self, request: Request<v1::UnlockRequest>) -> Answer<v1::Empty> {
        self.send(|reply| Command::Unlock(request.into_inner(), reply))
            .await
    }

    async fn status(&self, _request: Request<v1::Empty>) -> Answer<v1::StatusResponse> {
        self.send(Command::Status).await
    }

    async fn examine(&self, request: Request<v1::ExamineRequest>) -> Answer<v1::MachineReport> {
        self.send(|reply| Command::Examine(request.into_inner(), reply))
            .await
    }

    async fn check_login(&self, request: Request<v1::CheckLoginRequest>) -> Answer<v1::Empty> {
        self.send(|reply| Command::CheckLogin(request.into_inner(), reply))
            .await
    }
}

/// Returns the routes of the local socket. A full node adds the API for users.
pub fn routes(node: mpsc::Sender<Command>) -> Routes {
    let service = LocalServer::new(LocalService { node });
    Routes::new(service.max_decoding_message_size(BACKUP_BYTES_MAX))
}

pub fn serve<L>(scope: &Scope, socket: &Path, routes: Routes, layer: L) -> Result<(), ListenError>
where
    L: tower::Layer<Routes> + Clone + Send + Sync + 'static,
    L::Service: tower::Service<
            http::Request<tonic::body::Body>,
            Response = http::Response<tonic::body::Body>,
            Error = !,
        > + Clone
        + Send
        + 'static,
    <L::Service as tower::Service<http::Request<tonic::body::Body>>>::Future: Send + 'static,
{
    let incoming = runtime::net::unix_incoming(socket)?;
    if let Err(error) = share_with_group(socket) {
        tracing::warn!(%error, "only root can use the socket, not the group {GROUP}");
    }

    let token = scope.token();
    scope.spawn("local socket", OnFailure::StopScope, async move {
        runtime::net::server()
            .layer(layer)
            .add_routes(routes)
            .serve_with_incoming_shutdown(incoming, token.cancelled())
            .await
    });
    Ok(())
}

pub(super) fn share_with_group(socket: &Path) -> std::io::Result<()> {
    use std::os::unix::fs::{PermissionsExt as _, chown};

    let Some(group) = nix::unistd::Group::from_name(GROUP)? else {
        return Ok(());
    };

    chown(socket, None, Some(group.gid.as_raw()))?;
    std::fs::set_permissions(socket, std::fs::Permissions::from_mode(0o660))
}
