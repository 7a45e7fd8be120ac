//! Reports the copies on this node for which it has no order.
//!
//! A cluster that was restored from a backup does not know the standbys that it has made since. If
//! their home has died, they have the newest data.

use super::{Reports, describe, on_host_thread};
use common::ReplicationId;
use common::volume::VolumeName;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use tokio::sync::watch;

type Copies = BTreeMap<ReplicationId, BTreeSet<VolumeName>>;

/// Looks at the folder with the `links` to all copies, each time that the node gets orders.
pub(super) async fn report(
    links: PathBuf,
    mut listed: watch::Receiver<BTreeSet<ReplicationId>>,
    reports: watch::Sender<Reports>,
) {
    while listed.changed().await.is_ok() {
        let ordered = listed.borrow_and_update().clone();

        match list(links.clone()).await {
            Ok(mut copies) => {
                copies.retain(|id, _| !ordered.contains(id));
                reports.send_if_modified(|it| {
                    std::mem::replace(&mut it.unlisted, copies) != it.unlisted
                });
            }
            Err(error) => tracing::warn!(error = describe(&error), "cannot list the copies"),
        }
    }
}

async fn list(links: PathBuf) -> io::Result<Copies> {
    let mut copies = Copies::new();
    if !links.exists() {
        return Ok(copies);
    }

    let found = on_host_thread(move || copier::list_replicas(&links)).await?;
    for replica in found.map_err(io::Error::other)? {
        if let Ok(id) = replica.id.parse() {
            copies.insert(id, replica.names.into_iter().map(VolumeName::new).collect());
        }
    }
    Ok(copies)
}
