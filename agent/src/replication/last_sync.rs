//! Before the machine shuts down, its standbys get all that was written, because it may never boot
//! again. This needs no leader, which may have been shut down first.

use super::source::{SourceError, locate};
use super::{Context, Orders};
use crate::engine::ContainerEngine as _;
use agent_core::container::ContainerId;
use futures_util::future::join_all;
use std::fmt;
use tokio::sync::watch;

pub(crate) struct LastSync {
    pub(super) context: Context,
    pub(super) orders: watch::Receiver<Orders>,
    /// Each connection of a target has a receiver, and ends after the sync that this asks for.
    pub(super) is_due: watch::Sender<bool>,
}

impl LastSync {
    pub(crate) fn has_replications(&self) -> bool {
        !self.orders.borrow().is_empty() || self.context.inventory.has_orders()
    }

    pub(crate) async fn run(&self) {
        if self.is_due.is_closed() {
            return;
        }

        if let Err(error) = self.stop_writers().await {
            tracing::warn!(%error, "cannot stop the writers before the last sync");
        }
        self.is_due.send_replace(true);
        self.is_due.closed().await;
    }

    /// This includes containers outside the cluster, which the engine is about to stop too.
    async fn stop_writers(&self) -> Result<(), SourceError> {
        let docker = &self.context.docker;
        let orders = self.orders.borrow().clone();

        let mut paths = Vec::new();
        for volume in orders.values().flat_map(|it| &it.volumes) {
            match locate(&self.context, &volume.name).await {
                Err(SourceError::Missing(_)) => {}
                found => paths.push(found?.path),
            }
        }

        let mut stops = Vec::new();
        for writer in Box::pin(docker.writers_of(&paths)).await? {
            let container = ContainerId(writer.name);
            stops.push(async move {
                if let Err(error) = docker.stop(&container, None).await {
                    tracing::warn!(%error, %container, "cannot stop a writer before the last sync");
                }
            });
        }
        join_all(stops).await;
        Ok(())
    }
}

impl fmt::Debug for LastSync {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("LastSync").finish_non_exhaustive()
    }
}
