//! On a worker, passes connections to the dashboard at a floating address on to the managers.

use common::NodeId;
use common::network::map::NetworkMap;
use runtime::net::http::{accept_on, listen_in_advance};
use runtime::net::relay::Relay;
use runtime::supervisor::Scope;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::watch;

/// After a demotion, the node's own manager still has the port for a moment.
const RETRY_AFTER: Duration = Duration::from_secs(5);

#[derive(Debug, PartialEq, Eq)]
struct Addresses {
    listen: Vec<SocketAddr>,
    managers: Vec<SocketAddr>,
}

pub(super) async fn run(scope: Scope, own: NodeId, mut map: watch::Receiver<NetworkMap>) {
    loop {
        let wanted = Addresses::of(&map.borrow_and_update(), own);
        let serving = scope.child("dashboard relay");
        let started = wanted.as_ref().map_or(Ok(()), |it| it.start(&serving));
        if let Err(error) = &started {
            tracing::warn!(%error, "cannot offer the dashboard at the floating address");
        }

        let has_changed = async {
            map.wait_for(|it| Addresses::of(it, own) != wanted)
                .await
                .is_ok()
        };
        let goes_on = tokio::select! {
            is_open = has_changed => is_open,
            () = tokio::time::sleep(RETRY_AFTER), if started.is_err() => true,
        };

        // Its tasks have nothing to clean up.
        drop(serving.stop(RETRY_AFTER).await);
        if !goes_on {
            return;
        }
    }
}

impl Addresses {
    fn of(map: &NetworkMap, own: NodeId) -> Option<Addresses> {
        let dashboard = map.proxy.dashboard.as_ref()?;
        if dashboard.managers.contains(&map.peers.get(&own)?.address) {
            return None;
        }

        let floating = map.floating.all.iter().map(|it| it.floating.address);
        Some(Addresses {
            listen: floating.map(|it| (it, dashboard.port).into()).collect(),
            managers: dashboard.addresses(),
        })
    }

    fn start(&self, scope: &Scope) -> io::Result<()> {
        let relay = Relay::default();

        for address in &self.listen {
            let relay = relay.clone();
            let managers = self.managers.clone();

            accept_on(scope, listen_in_advance(*address)?, move |stream, _| {
                pass_on(relay.clone(), stream, managers.clone())
            });
        }
        Ok(())
    }
}

/// The browser reports a failure, and tries again.
async fn pass_on(relay: Relay, stream: TcpStream, managers: Vec<SocketAddr>) {
    if let Ok(client) = stream.peer_addr() {
        drop(relay.pass_on(stream, client.ip(), &managers).await);
    }
}
