//! Sends commands, which are all changes of a cluster.
//!
//! A command needs a method of its own only if its caller needs something from the reply.

use crate::connection::Client;
use crate::error::Error;
use common::command::{Command, Receipt, Reply, Risks};
use futures_util::future::BoxFuture;
use proto::v1;

impl Client {
    /// Returns once the cluster has accepted the command. Its warnings become events.
    pub async fn execute(&self, command: &Command, risks: Risks) -> Result<Reply, Error> {
        let receipt = self.send(command, risks).await?;

        self.report_warnings(receipt.warnings);
        Ok(receipt.reply)
    }

    /// The future is boxed, so that the call is compiled here and not again in each front end.
    pub(crate) fn send(
        &self,
        command: &Command,
        risks: Risks,
    ) -> BoxFuture<'_, Result<Receipt, Error>> {
        let request = v1::ExecuteRequest::new(command, risks);

        Box::pin(async move {
            let response = Box::pin(self.control().await?.execute(request)).await?;
            Ok(self.read(response).try_into()?)
        })
    }
}
