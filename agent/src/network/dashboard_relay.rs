//! On a worker, passes connections to the dashboard at a floating address on to the managers.

use common::NodeId;
use common::network::connections::Origin;
use common::network::map::NetworkMap;
use runtime::net::http::{Stream, accept_on, listen_in_advance};
use runtime::net::reconfigure::serve_latest;
use runtime::net::relay::Relay;
use runtime::supervisor::Scope;
use std::io;
use std::net::SocketAddr;
use tokio::sync::watch;

#[derive(Debug, PartialEq, Eq)]
struct Addresses {
    listen: Vec<SocketAddr>,
    managers: Vec<SocketAddr>,
}

pub(super) async fn run(scope: Scope, own: NodeId, map: watch::Receiver<NetworkMap>) {
    let addresses_of = |it: &NetworkMap| Addresses::of(it, own);
    serve_latest(
        &scope,
        "dashboard relay",
        map,
        addresses_of,
        Addresses::start,
    )
    .await;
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

            accept_on(
                scope,
                listen_in_advance(*address)?,
                move |stream, origin| pass_on(relay.clone(), stream, origin, managers.clone()),
            );
        }
        Ok(())
    }
}

/// The browser reports a failure, and tries again.
async fn pass_on(relay: Relay, stream: Box<dyn Stream>, origin: Origin, managers: Vec<SocketAddr>) {
    drop(relay.pass_on(stream, origin, &managers).await);
}
