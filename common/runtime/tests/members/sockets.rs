//! Tests of the daemon's Unix socket, and of connections that stall.

use crate::world::{CallerService, ask, outcome, variant_name};
use proto::v1;
use proto::v1::image_source_client::ImageSourceClient;
use proto::v1::image_source_server::{ImageSource, ImageSourceServer};
use proto::v1::local_server::LocalServer;
use runtime::net::{connect_local, connect_tunnel, server, unix_incoming};
use runtime::supervisor::{OnFailure, Scope};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;
use tokio::io::{copy_bidirectional, duplex};
use tokio::time::{sleep, timeout};
use tokio_stream::{Pending, StreamExt as _};
use tonic::{Request, Response, Status};

const GRACE: Duration = Duration::from_secs(5);

fn serve(scope: &Scope, socket: &Path) {
    let incoming = unix_incoming(socket).unwrap();
    let token = scope.token();
    scope.spawn("socket", OnFailure::StopScope, async move {
        let server = server().add_service(LocalServer::new(CallerService));
        server
            .serve_with_incoming_shutdown(incoming, token.cancelled())
            .await
    });
}

#[tokio::test]
async fn only_the_owner_can_connect_and_only_one_daemon_can_listen() {
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("run/skep/skep.sock");
    assert_eq!(outcome(connect_local(&socket).await).await, "NoDaemon");
    let scope = Scope::root("test");
    serve(&scope, &socket);
    let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!(
        (mode(&socket), mode(socket.parent().unwrap())),
        (0o600, 0o755)
    );
    assert_eq!(outcome(connect_local(&socket).await).await, "local");
    assert_eq!(
        variant_name(&unix_incoming(&socket).err().unwrap()),
        "InUse"
    );
    assert_eq!(
        outcome(connect_local(&socket).await).await,
        "local",
        "the first still listens"
    );
    assert_eq!(scope.stop(GRACE).await, Ok(()));
    assert!(!socket.exists(), "the socket file still exists");
}

#[tokio::test]
async fn only_the_socket_of_a_killed_daemon_is_replaced() {
    let folder = tempfile::tempdir().unwrap();
    let stale = folder.path().join("stale.sock");
    drop(std::os::unix::net::UnixListener::bind(&stale).unwrap());
    assert!(stale.exists());
    let scope = Scope::root("test");
    serve(&scope, &stale);
    assert_eq!(outcome(connect_local(&stale).await).await, "local");

    let other_file = folder.path().join("other-file");
    std::fs::write(&other_file, "data").unwrap();
    assert_eq!(
        variant_name(&unix_incoming(&other_file).err().unwrap()),
        "NotASocket"
    );
    assert_eq!(std::fs::read_to_string(&other_file).unwrap(), "data");

    // The socket of another daemon at the same path must remain.
    std::fs::remove_file(&stale).unwrap();
    let _other = std::os::unix::net::UnixListener::bind(&stale).unwrap();
    assert_eq!(scope.stop(GRACE).await, Ok(()));
    assert!(stale.exists());
}

#[tokio::test(start_paused = true)]
async fn a_call_survives_a_pause_of_its_tunnel() {
    let (client_end, mut near) = duplex(1 << 16);
    let (server_end, mut far) = duplex(1 << 16);

    let connection = tokio_stream::once(Ok::<_, std::io::Error>(server_end));
    let server = server()
        .add_service(LocalServer::new(CallerService))
        .serve_with_incoming(connection.chain(tokio_stream::pending()));

    let tunnel = async {
        let works_for = Duration::from_secs(1);
        drop(timeout(works_for, copy_bidirectional(&mut near, &mut far)).await);
        sleep(Duration::from_secs(29)).await;
        copy_bidirectional(&mut near, &mut far).await
    };

    let calls = async {
        let channel = connect_tunnel("tunnel", client_end).await.unwrap();
        ask(channel.clone()).await.unwrap();
        sleep(Duration::from_secs(2)).await;
        ask(channel).await.unwrap();
    };

    tokio::select! {
        ended = server => panic!("the server has ended: {ended:?}"),
        ended = tunnel => panic!("the tunnel was closed: {ended:?}"),
        () = calls => {}
    }
}

/// Opens a stream, and never sends anything in it.
struct SilentSource;

#[tonic::async_trait]
impl ImageSource for SilentSource {
    async fn describe(
        &self,
        _: Request<v1::ImageName>,
    ) -> Result<Response<v1::StoredImage>, Status> {
        Err(Status::unimplemented("describe"))
    }

    type ExportStream = Pending<Result<v1::ExportPart, Status>>;

    async fn export(
        &self,
        _: Request<v1::ExportRequest>,
    ) -> Result<Response<Self::ExportStream>, Status> {
        Ok(Response::new(tokio_stream::pending()))
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_notices_a_dead_server_after_its_client_was_dropped() {
    let (client_end, mut near) = duplex(1 << 16);
    let (server_end, mut far) = duplex(1 << 16);

    let connection = tokio_stream::once(Ok::<_, std::io::Error>(server_end));
    let server = server()
        .add_service(ImageSourceServer::new(SilentSource))
        .serve_with_incoming(connection.chain(tokio_stream::pending()));

    // Like a machine without power, the tunnel stops without closing the connection.
    let tunnel = async {
        let works_for = Duration::from_secs(1);
        drop(timeout(works_for, copy_bidirectional(&mut near, &mut far)).await);
        sleep(Duration::from_secs(60)).await;
    };

    let call = async {
        let channel = connect_tunnel("tunnel", client_end).await.unwrap();
        let mut client = ImageSourceClient::new(channel);
        let response = client.export(v1::ExportRequest::default()).await.unwrap();
        drop(client);

        response.into_inner().message().await.unwrap_err();
    };

    tokio::select! {
        ended = server => panic!("the server has ended: {ended:?}"),
        () = tunnel => panic!("the stream still waits for the dead server"),
        () = call => {}
    }
}
