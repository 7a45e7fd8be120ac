//! Announces the domains that end in `.local`, for as long as there are any.

use agent_core::network::plan::ipv4;
use common::NodeId;
use common::network::map::NetworkMap;
use dns::multicast::{self, LocalNames};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::watch;

const RETRY_AFTER: Duration = Duration::from_secs(30);

pub(super) async fn announce(own: NodeId, mut map: watch::Receiver<NetworkMap>) {
    loop {
        let names = local_names(&map.borrow_and_update(), own);

        let serve = async {
            let Some(names) = &names else {
                return std::future::pending().await;
            };
            let Err(error) = multicast::serve(names).await;
            tracing::warn!(%error, "cannot announce the domains that end in .local");
            tokio::time::sleep(RETRY_AFTER).await;
        };
        let has_changed = async {
            map.wait_for(|it| local_names(it, own) != names)
                .await
                .is_ok()
        };

        tokio::select! {
            () = serve => {}
            is_open = has_changed => if !is_open {
                return;
            },
        }
    }
}

/// Without a floating address, each node answers with its own, and a client can use any of them.
fn local_names(map: &NetworkMap, own: NodeId) -> Option<LocalNames> {
    let routes = map.services.values().flat_map(|it| &it.routes);
    let of_routes = routes.flat_map(|it| it.route.names());
    let all = of_routes
        .chain(map.proxy.dashboard_domain())
        .map(|it| it.as_str());
    let names: BTreeSet<String> = all
        .filter(|it| it.ends_with(".local") && !it.starts_with('*'))
        .map(str::to_owned)
        .collect();
    if names.is_empty() {
        return None;
    }

    let own = ipv4(map.peers.get(&own)?.address)?;
    let floating = map.floating.all.iter().map(|it| it.floating.address);
    // Without its last byte, all nodes of a network choose the same address.
    let nearest = floating.min_by_key(|it| (it.to_bits() ^ own.to_bits()) >> 8);
    Some(LocalNames {
        names,
        own,
        answer: nearest.unwrap_or(own),
    })
}
