//! Takes part in the election for each floating address, and carries out its decisions.

use crate::engine::host;
use crate::waiting::{send_if_new, sleep_until};
use agent_core::floating::conflict::ConflictCheck;
use agent_core::floating::{Action, Election, HAND_OVER_TIME, Heard, ProxyHealth, arp};
use agent_core::lease::BootTime;
use agent_core::network::plan::ipv4;
use agent_core::peers::PeerObservations;
use common::NodeId;
use common::network::floating::FloatingAddress;
use common::network::map::NetworkMap;
use futures_util::future::select_all;
use overlay::KernelError;
use overlay::floating::{Addresses, ArpSocket, Uplink};
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// A cable may be pulled or plugged in, and a node may get another address.
const CHECK_UPLINKS_EVERY: Duration = Duration::from_secs(2);
/// After its release, a node answers for the address until the next one does, or for so long.
const NEXT_HOLDER_LIMIT: Duration = Duration::from_millis(300);

pub(super) struct FloatingAddresses {
    pub(super) own: NodeId,
    pub(super) map: watch::Receiver<NetworkMap>,
    pub(super) observations: watch::Receiver<Arc<PeerObservations>>,
    pub(super) is_leaving: watch::Receiver<bool>,
    pub(super) proxy_health: watch::Receiver<ProxyHealth>,
    pub(super) held: watch::Sender<BTreeSet<Ipv4Addr>>,
    pub(super) conflicts: watch::Sender<BTreeSet<Ipv4Addr>>,
    pub(super) kernel: Addresses,
}

/// This node's part in the election for one address.
struct Participant {
    floating: FloatingAddress,
    number: u16,
    election: Election,
    conflict_check: ConflictCheck,
    /// `None` means that the node has no link to the address's network.
    link: Option<(Uplink, ArpSocket)>,
    hand_over: Option<HandOver>,
}

/// The previous holder has released the address, and finishes its connections.
#[derive(Debug, Clone, Copy)]
struct HandOver {
    from: Ipv4Addr,
    ends_at: Instant,
    /// Whether this node passes their packets on.
    is_started: bool,
}

#[derive(Debug, thiserror::Error)]
enum ActionError {
    #[error(transparent)]
    Kernel(#[from] KernelError),
    #[error("cannot send ARP: {0}")]
    Arp(#[from] io::Error),
}

pub(super) fn kernel(run_dir: &Path) -> Addresses {
    Addresses::new(run_dir.join("addresses-before"))
}

impl FloatingAddresses {
    pub(super) async fn run(mut self) {
        // Without a map, as after an upgrade, the addresses stay until they expire.
        drop(self.map.wait_for(|it| !it.peers.is_empty()).await);

        let mut participants = Vec::new();
        self.update_participants(&mut participants).await;
        let mut check_at = Instant::now();

        loop {
            if !self.has_same_addresses(&participants) {
                self.update_participants(&mut participants).await;
                check_at = Instant::now();
            }
            if check_at <= Instant::now() {
                check_at = Instant::now() + CHECK_UPLINKS_EVERY;
                for participant in &mut participants {
                    participant.check_uplink(&self.kernel).await;
                }
            }

            for participant in &mut participants {
                // Its connections would hang, instead of being reset.
                if let Some(hand_over) = &mut participant.hand_over
                    && self.is_unresponsive(hand_over.from)
                {
                    hand_over.ends_at = Instant::now();
                }

                let now = host::boot_time();
                participant
                    .election
                    .set_candidates(self.candidates(participant), now);

                let health = *self.proxy_health.borrow();
                let release = participant.election.set_proxy_health(health, now);
                let action = release.or_else(|| participant.election.poll(now));
                participant.act(action, &self.kernel).await;
                participant.check_conflict(now);
            }
            let holders = participants.iter().filter(|it| it.election.is_holding());
            send_if_new(&self.held, holders.map(|it| it.floating.address).collect());

            let in_conflict = participants
                .iter()
                .filter(|it| it.conflict_check.has_conflict());
            send_if_new(
                &self.conflicts,
                in_conflict.map(|it| it.floating.address).collect(),
            );

            let wake_at = participants.iter().map(|it| it.wake_at(check_at)).min();
            tokio::select! {
                // A node that has been stalled must hear the claims before it misses them.
                biased;
                Ok(()) = self.map.changed() => {}
                Ok(()) = self.observations.changed() => {}
                Ok(()) = self.is_leaving.changed() => {}
                Ok(()) = self.proxy_health.changed() => {}
                (index, heard) = next_heard(&participants) => {
                    self.receive(&mut participants[index], heard).await;
                }
                () = sleep_until(wake_at) => {}
            }
        }
    }

    async fn receive(&self, participant: &mut Participant, heard: Heard) {
        if let Heard::Release(number) = heard
            && number != participant.number
        {
            participant.expect_hand_over(self.address_of(number));
        }

        if heard == Heard::InUse {
            participant.conflict_check.on_in_use(host::boot_time());
        }

        let action = participant
            .election
            .receive(self.checked(heard), host::boot_time());
        participant.act(action, &self.kernel).await;
    }

    /// A machine outside the cluster must not make the holder yield.
    fn checked(&self, heard: Heard) -> Heard {
        match heard {
            Heard::Claim(number) | Heard::Release(number) if self.address_of(number).is_some() => {
                heard
            }
            Heard::Claim(_) | Heard::Release(_) | Heard::InUse => Heard::InUse,
        }
    }

    fn address_of(&self, number: u16) -> Option<IpAddr> {
        let map = self.map.borrow();
        Some(map.peers.values().find(|it| it.number == number)?.address)
    }

    fn is_unresponsive(&self, address: Ipv4Addr) -> bool {
        let map = self.map.borrow();
        let unresponsive = &self.observations.borrow().unresponsive;
        let mut peers = unresponsive.iter().filter_map(|it| map.peers.get(it));
        peers.any(|it| it.address == address)
    }

    fn has_same_addresses(&self, participants: &[Participant]) -> bool {
        let map = self.map.borrow();
        let wanted = map
            .floating
            .all
            .iter()
            .filter(|_| map.peers.contains_key(&self.own));
        wanted
            .map(|it| it.floating)
            .eq(participants.iter().map(|it| it.floating))
    }

    async fn update_participants(&self, participants: &mut Vec<Participant>) {
        let map = self.map.borrow().clone();
        let mut previous = std::mem::take(participants);

        if let Some(own) = map.peers.get(&self.own) {
            for mapped in &map.floating.all {
                let known = previous
                    .extract_if(.., |it| it.floating == mapped.floating)
                    .next();

                // With other options, the address belongs on another device.
                let address = mapped.floating.address;
                if previous.iter().any(|it| it.floating.address == address)
                    && let Err(error) = self.kernel.remove(address).await
                {
                    tracing::warn!(%address, %error, "cannot remove a floating address");
                }

                participants.push(match known {
                    Some(known) => known,
                    None => Participant::new(mapped.floating, own.number, &self.kernel).await,
                });
            }
        }

        let wanted: Vec<Ipv4Addr> = participants.iter().map(|it| it.floating.address).collect();
        if let Err(error) = self.kernel.retain(&wanted).await {
            tracing::warn!(%error, "cannot remove a floating address");
        }
    }

    fn candidates(&self, participant: &Participant) -> Vec<u16> {
        if participant.link.is_none() || *self.is_leaving.borrow() {
            return Vec::new();
        }
        let map = self.map.borrow();
        let observations = self.observations.borrow();

        let mapped = map
            .floating
            .all
            .iter()
            .filter(|it| it.floating == participant.floating);
        mapped
            .flat_map(|it| it.electable(|node| !observations.unresponsive.contains(&node)))
            .filter_map(|node| Some(map.peers.get(&node)?.number))
            .collect()
    }
}

/// Returns the index of a participant, and what it has heard about its address.
async fn next_heard(participants: &[Participant]) -> (usize, Heard) {
    if participants.is_empty() {
        return std::future::pending().await;
    }

    let (heard, index, _) = select_all(participants.iter().map(|it| Box::pin(it.listen()))).await;
    (index, heard)
}

impl Participant {
    async fn new(floating: FloatingAddress, number: u16, kernel: &Addresses) -> Participant {
        let is_held = kernel.is_held(floating.address);
        if !is_held {
            // The device of an expired address may be on another uplink. A claim reports errors.
            drop(kernel.remove(floating.address).await);
        }
        drop(kernel.stop_hand_over(floating.address).await);

        let election = Election::new(number, is_held, host::boot_time());
        Participant {
            floating,
            number,
            election,
            conflict_check: ConflictCheck::default(),
            link: None,
            hand_over: None,
        }
    }

    fn wake_at(&self, latest: Instant) -> Instant {
        let poll_at = self.election.next_poll_at();
        poll_at.map_or(latest, |it| {
            latest.min(Instant::now() + host::boot_time().until(it))
        })
    }

    async fn check_uplink(&mut self, kernel: &Addresses) {
        let uplink = Uplink::find(self.floating.address);
        if uplink.as_ref() == self.link.as_ref().map(|(it, _)| it) {
            return;
        }

        // The address cannot stay on the previous device.
        if self.link.take().is_some() {
            self.election.set_candidates(Vec::new(), host::boot_time());
            let action = self.election.poll(host::boot_time());
            self.act(action, kernel).await;
        }

        if let Some(uplink) = uplink {
            match ArpSocket::open(&uplink) {
                Ok(socket) => self.link = Some((uplink, socket)),
                Err(error) => tracing::warn!(%error, "cannot open a socket for a floating address"),
            }
        }
    }

    async fn listen(&self) -> Heard {
        let Some((uplink, socket)) = &self.link else {
            return std::future::pending().await;
        };

        loop {
            // The socket reports once that its device has gone down, which `check_uplink` handles.
            if let Ok(frame) = socket.receive().await
                && !arp::is_from(&frame, uplink.mac)
                && let Some(heard) = arp::read(&frame, self.floating.address)
            {
                return heard;
            }
        }
    }

    async fn act(&mut self, action: Option<Action>, kernel: &Addresses) {
        let Some(action) = action else {
            return;
        };
        let address = self.floating.address;

        // Without it, the older connections only break.
        if let Err(error) = self.update_hand_over(action, kernel).await {
            tracing::warn!(%address, %error, "cannot keep the connections of the previous holder");
        }

        if let Err(error) = self.try_to_act(action, kernel).await {
            tracing::warn!(%address, %error, ?action, "a step for a floating address has failed");
            self.election.give_up(host::boot_time());
            drop(kernel.remove(address).await);
        }
    }

    fn check_conflict(&mut self, now: BootTime) {
        if self.conflict_check.poll(self.election.is_holding(), now)
            && let Some((uplink, socket)) = &self.link
        {
            // A probe that is lost only delays the result.
            drop(socket.send(&arp::probe(self.floating.address, uplink.mac)));
        }
    }

    fn expect_hand_over(&mut self, from: Option<IpAddr>) {
        if let Some(from) = from.and_then(ipv4)
            && !self.election.is_holding()
        {
            self.hand_over = Some(HandOver {
                from,
                ends_at: Instant::now() + HAND_OVER_TIME,
                is_started: false,
            });
        }
    }

    /// The hand-over starts before the first claim, and ends with a later one.
    async fn update_hand_over(
        &mut self,
        action: Action,
        kernel: &Addresses,
    ) -> Result<(), KernelError> {
        let address = self.floating.address;
        let Some(hand_over) = &mut self.hand_over else {
            return Ok(());
        };

        match action {
            Action::Probe => Ok(()),
            Action::Claim if hand_over.ends_at > Instant::now() => {
                if std::mem::replace(&mut hand_over.is_started, true) {
                    return Ok(());
                }
                kernel.start_hand_over(address, hand_over.from).await
            }
            Action::Claim => {
                self.hand_over = None;
                kernel.stop_hand_over(address).await
            }
            // The rule is removed together with the address.
            Action::Release | Action::Yield => {
                self.hand_over = None;
                Ok(())
            }
        }
    }

    async fn try_to_act(&self, action: Action, kernel: &Addresses) -> Result<(), ActionError> {
        let address = self.floating.address;

        match (action, &self.link) {
            (Action::Probe, Some((uplink, socket))) => {
                socket.send(&arp::probe(address, uplink.mac))?
            }
            (Action::Claim, Some((uplink, socket))) => {
                let mac = kernel.hold(self.floating, uplink).await?;
                // The full queue of a busy device is no reason to give the address up.
                drop(socket.send(&arp::claim(address, mac, self.number)));
            }
            (Action::Release, Some((uplink, socket))) => {
                socket.send(&arp::release(address, uplink.mac, self.number))?;

                let is_taken = async { while !matches!(self.listen().await, Heard::Claim(_)) {} };
                drop(tokio::time::timeout(NEXT_HOLDER_LIMIT, is_taken).await);
                kernel.release(address).await?;
            }
            (Action::Yield, _) | (_, None) => kernel.remove(address).await?,
        }
        Ok(())
    }
}
