//! Asks the leader where this node can get an image, and which images it may remove.

use super::Images;
use proto::v1;
use proto::v1::dispatcher_client::DispatcherClient;
use runtime::tls::Expect;
use std::time::Duration;
use tonic::transport::Channel;
use tonic::{Response, Status, Streaming};

const CONNECT_LIMIT: Duration = Duration::from_secs(3);

impl Images {
    /// Asks the leader where to get an image. If the leader chooses this node to pull it, other
    /// nodes wait for as long as the stream exists.
    pub(super) async fn find(
        &self,
        request: &v1::FindImageRequest,
    ) -> Option<Streaming<v1::ImageLocation>> {
        self.ask(|mut leader| async move { leader.find_image(request.clone()).await })
            .await
    }

    pub(super) async fn unused(&self) -> Option<v1::UnusedImages> {
        self.ask(|mut leader| async move { leader.list_unused_images(v1::Empty {}).await })
            .await
    }

    /// Makes the call to one manager after the other. Returns `None` if no manager answers.
    async fn ask<T, Call>(&self, call: impl Fn(DispatcherClient<Channel>) -> Call) -> Option<T>
    where
        Call: Future<Output = Result<Response<T>, Status>>,
    {
        let managers = self.membership.borrow().managers.clone();
        let own = Some(self.peers.credentials());

        for manager in &managers {
            let channel = runtime::net::connect(manager, Expect::Manager, own, CONNECT_LIMIT);
            let answer = match channel.await {
                Ok(channel) => call(DispatcherClient::new(channel)).await,
                Err(error) => Err(Status::unavailable(error.to_string())),
            };
            match answer {
                Ok(answer) => return Some(answer.into_inner()),
                Err(error) => tracing::debug!(%manager, %error, "cannot ask about images"),
            }
        }
        None
    }
}
