//! The stream with the status of services.

use crate::inprocess::{Client, Cluster, WAIT_LIMIT};
use proto::v1;
use proto::v1::progress::Of;
use tonic::{Code, Streaming};

#[tokio::test]
async fn every_manager_streams_the_status_of_services() {
    let mut cluster = Cluster::formed(3, 0).await;
    let follower = (cluster.wait_leader().await + 1) % 3;
    let client = cluster.client(follower);
    client
        .create("web", 3)
        .await
        .expect("the service is created");
    let mut statuses = watch(&client, "web").await;
    until_converged(&mut statuses, 3).await;
    client.scale("web", 1).await.expect("the service is scaled");
    until_converged(&mut statuses, 1).await;
    // A new stream has the new status from the beginning.
    until_converged(&mut watch(&client, "").await, 1).await;
    client
        .remove_service("web")
        .await
        .expect("the service is removed");
    let ended = tokio::time::timeout(WAIT_LIMIT, async {
        loop {
            if let Err(status) = statuses.message().await {
                return status;
            }
        }
    });
    assert_eq!(ended.await.expect("the stream ends").code(), Code::NotFound);
}

async fn watch(client: &Client, service: &str) -> Streaming<v1::WatchResponse> {
    let services = Some(service.to_owned())
        .filter(|it| !it.is_empty())
        .into_iter()
        .collect();
    let request = v1::WatchRequest {
        services,
        ..Default::default()
    };
    client.watch(request).await.expect("the stream starts")
}

async fn until_converged(statuses: &mut Streaming<v1::WatchResponse>, desired: u32) {
    let converged = tokio::time::timeout(WAIT_LIMIT, async {
        loop {
            let status = statuses.message().await.expect("the stream continues");
            let status = status.expect("the stream does not end");
            let of_service = status.services[0]
                .status
                .as_ref()
                .expect("a service has a status");
            let progress = status
                .progress
                .and_then(|it| it.of)
                .expect("the progress is set");
            if of_service.desired == desired && matches!(progress, Of::Converged(_)) {
                assert_eq!(of_service.running, desired);
                return;
            }
        }
    });
    converged.await.expect("the service converges");
}
