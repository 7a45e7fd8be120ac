//! Keeps a proxy running while the cluster has a domain, sends it each new table, and takes its
//! reports. A proxy that hangs soon counts as down, and is later replaced like one that has
//! crashed. It may only be slow, and its connections would break.

use super::Networks;
use crate::usage::Usage;
use crate::waiting::send_if_new;
use agent_core::floating::ProxyHealth;
use agent_core::network::LocalView;
use agent_core::proxy::ProxyTable;
use common::network::Protocol;
use proxy::control::{self, Identity, Instruction, Link, Report, Started};
use runtime::supervisor::{OnFailure, Scope};
use runtime::threads::nearest_timer_tick;
use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

const RETRY_AFTER: Duration = Duration::from_secs(2);
/// A proxy that crashes at once must not keep a core busy.
const RESTART_AFTER: Duration = Duration::from_millis(100);
const ANSWER_LIMIT: Duration = Duration::from_secs(20);
/// This is a part of [`ANSWER_LIMIT`].
const IDENTIFY_LIMIT: Duration = Duration::from_secs(18);
const PING_EVERY: Duration = Duration::from_secs(10);
/// This applies after a ping without an answer, and while the node holds a floating address.
const URGENT_PING_EVERY: Duration = Duration::from_secs(2);
/// Pings are counted instead of the time, because the whole machine may have been frozen.
const UNANSWERED_PINGS_MAX: u32 = 15;
const UNANSWERED_PINGS_UNTIL_DOWN: u32 = 2;

#[derive(Debug, Clone, PartialEq, Eq)]
enum Wanted {
    /// The node has no map yet, as after an upgrade. A proxy that runs goes on with its table.
    Unknown,
    NoProxy,
    Proxy(Arc<ProxyTable>),
}

impl Wanted {
    fn of(view: &LocalView) -> Wanted {
        match ProxyTable::new(view) {
            Some(table) => Wanted::Proxy(Arc::new(table)),
            None if view.map.peers.is_empty() => Wanted::Unknown,
            None => Wanted::NoProxy,
        }
    }
}

/// The handle with which the network controller runs the proxy's process.
pub(super) struct ProxyProcess {
    wanted: watch::Sender<Wanted>,
    /// The proxy's ports that other programs use.
    pub(super) foreign_ports: watch::Receiver<BTreeSet<(Protocol, u16)>>,
    health: watch::Receiver<ProxyHealth>,
}

struct Supervisor {
    scope: Scope,
    run_dir: PathBuf,
    wanted: watch::Receiver<Wanted>,
    foreign_ports: watch::Sender<BTreeSet<(Protocol, u16)>>,
    floating_addresses: watch::Receiver<BTreeSet<Ipv4Addr>>,
    previously_held: BTreeSet<Ipv4Addr>,
    networks: Networks,
    usage: Usage,
    /// An error is logged only if it differs from this one.
    last_error: String,
}

/// The pings to one proxy. Any report counts as an answer.
struct Pings {
    next_at: Instant,
    unanswered: u32,
}

impl Pings {
    fn new(held_addresses: &BTreeSet<Ipv4Addr>) -> Pings {
        let pause = if held_addresses.is_empty() {
            PING_EVERY
        } else {
            URGENT_PING_EVERY
        };

        Pings {
            next_at: Instant::now() + pause,
            unanswered: 0,
        }
    }

    async fn send(&mut self, link: &mut Link) -> io::Result<()> {
        if self.unanswered == UNANSWERED_PINGS_MAX {
            return Err(io::ErrorKind::TimedOut.into());
        }

        self.unanswered += 1;
        self.next_at = Instant::now() + URGENT_PING_EVERY;
        instruct(link, &Instruction::Ping).await
    }
}

impl ProxyProcess {
    pub(super) fn start(
        scope: &Scope,
        run_dir: &Path,
        view: &LocalView,
        networks: &Networks,
        usage: &Usage,
    ) -> ProxyProcess {
        let wanted = watch::Sender::new(Wanted::of(view));
        let (foreign_sender, foreign_ports) = watch::channel(BTreeSet::new());

        let supervisor = Supervisor {
            scope: scope.clone(),
            run_dir: run_dir.to_owned(),
            wanted: wanted.subscribe(),
            foreign_ports: foreign_sender,
            floating_addresses: networks.floating_addresses.subscribe(),
            previously_held: BTreeSet::new(),
            networks: networks.clone(),
            usage: usage.clone(),
            last_error: String::new(),
        };
        scope.spawn_until_cancelled("proxy", OnFailure::StopScope, supervisor.run());
        ProxyProcess {
            wanted,
            foreign_ports,
            health: networks.proxy_health.subscribe(),
        }
    }

    pub(super) fn is_working(&self) -> bool {
        *self.health.borrow() == ProxyHealth::Fine && self.foreign_ports.borrow().is_empty()
    }

    /// Waits until anything changes that [`ProxyProcess::is_working`] depends on.
    pub(super) async fn changed(&mut self) {
        tokio::select! {
            Ok(()) = self.foreign_ports.changed() => {}
            Ok(()) = self.health.changed() => {}
            else => std::future::pending().await,
        }
    }

    pub(super) fn publish(&self, view: &LocalView) {
        send_if_new(&self.wanted, Wanted::of(view));
    }
}

/// Stops the proxy, if there is one.
pub(crate) async fn stop(run_dir: &Path) -> io::Result<()> {
    if let Ok(mut link) = Link::connect(run_dir).await {
        link.send(&Instruction::Stop).await?;
    }

    runtime::files::if_exists(std::fs::remove_file(control::socket_path(run_dir)))?;
    Ok(())
}

/// The socket of a proxy that hangs fills up, so there is a time limit.
async fn instruct(link: &mut Link, instruction: &Instruction) -> io::Result<()> {
    timeout(ANSWER_LIMIT, link.send(instruction)).await?
}

impl Supervisor {
    async fn run(mut self) {
        loop {
            let wanted = self.wanted.borrow_and_update().clone();
            let Wanted::Proxy(table) = wanted else {
                send_if_new(&self.foreign_ports, BTreeSet::new());
                self.usage.forget_traffic();
                self.set_health(ProxyHealth::Fine);
                if wanted == Wanted::NoProxy
                    && let Err(error) = stop(&self.run_dir).await
                {
                    tracing::warn!(%error, "cannot stop the proxy");
                }
                if self.wanted.changed().await.is_err() {
                    return;
                }
                continue;
            };

            let ports = table.config.settings.ports();
            match timeout(ANSWER_LIMIT, self.connect(ports))
                .await
                .map_err(io::Error::from)
                .flatten()
            {
                Ok(mut link) => {
                    self.last_error.clear();
                    self.set_health(ProxyHealth::Fine);
                    send_if_new(&self.foreign_ports, BTreeSet::new());

                    if let Err(error) = self.send_tables(&mut link, ports).await {
                        if error.kind() == io::ErrorKind::TimedOut
                            && let Err(error) = link.kill_peer()
                        {
                            tracing::warn!(%error, "cannot kill the proxy, which hangs");
                        }

                        tracing::warn!(%error, "the proxy has ended; starting it again");
                        self.usage.add_proxy_failure();
                        tokio::time::sleep(RESTART_AFTER).await;
                    }
                }
                Err(error) => {
                    if self.last_error != error.to_string() {
                        tracing::warn!(%error, "cannot start the proxy, so this node serves no domain");
                        self.last_error = error.to_string();
                    }

                    // A port that another program uses is a problem of its own.
                    if self.foreign_ports.borrow().is_empty() {
                        self.usage.add_proxy_failure();
                        self.set_health(ProxyHealth::Down);
                    }
                    tokio::time::sleep(RETRY_AFTER).await;
                }
            }
        }
    }

    fn set_health(&self, health: ProxyHealth) {
        send_if_new(&self.networks.proxy_health, health);
    }

    /// Takes over the proxy of the previous agent, unless it is another program or has other ports.
    async fn connect(&mut self, ports: [u16; 2]) -> io::Result<Link> {
        if let Ok(mut link) = Link::connect(&self.run_dir).await {
            link.send(&Instruction::Identify).await?;

            let Ok(identity) = timeout(IDENTIFY_LIMIT, link.receive()).await else {
                link.kill_peer()?;
                return Err(io::Error::other("the previous one hung, and was killed"));
            };
            if identity.ok() == Some(Identity::of_this_program(ports)?) {
                return Ok(link);
            }
        }

        match self.spawn(ports).await? {
            Started::Ready => Link::connect(&self.run_dir).await,
            Started::PortsInUse(ports) => {
                let error = format!(
                    "another program uses port {} (`ss -lnp` shows which)",
                    ports[0]
                );
                let foreign = ports.into_iter().map(|it| (Protocol::Tcp, it));
                send_if_new(&self.foreign_ports, foreign.collect());
                Err(io::Error::other(error))
            }
            Started::Failed(error) => Err(io::Error::other(error)),
        }
    }

    async fn spawn(&self, ports: [u16; 2]) -> io::Result<Started> {
        // In a process group of its own, it outlives Ctrl-C for the agent, as containers do.
        let mut child: Child = Command::from(proxy::process::command(&self.run_dir, ports))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .process_group(0)
            .spawn()?;
        let output = child.stdout.take().expect("the output is a pipe");

        let reap = async move { drop(child.wait().await) };
        self.scope
            .spawn_until_cancelled("proxy's exit", OnFailure::Log, reap);

        let mut line = String::new();
        BufReader::new(output).read_line(&mut line).await?;
        Ok(serde_json::from_str(&line)?)
    }

    /// Returns when this proxy is no longer the right one.
    async fn send_tables(&mut self, link: &mut Link, ports: [u16; 2]) -> io::Result<()> {
        let mut pings = Pings::new(&self.floating_addresses.borrow());

        loop {
            let wanted = self.wanted.borrow_and_update().clone();
            match wanted {
                Wanted::Proxy(table) if table.config.settings.ports() == ports => {
                    instruct(link, &Instruction::Table(table)).await?;
                }
                Wanted::Proxy(_) | Wanted::NoProxy | Wanted::Unknown => return Ok(()),
            }

            self.take_reports(link, &mut pings).await?;
        }
    }

    /// Returns when the table has changed.
    async fn take_reports(&mut self, link: &mut Link, pings: &mut Pings) -> io::Result<()> {
        loop {
            let mut report: Report = tokio::select! {
                Ok(()) = self.wanted.changed() => return Ok(()),
                Ok(()) = self.floating_addresses.changed() => {
                    self.announce_released_addresses(link).await?;
                    pings.next_at = pings.next_at.min(Instant::now() + URGENT_PING_EVERY);
                    continue;
                }
                () = sleep_until(nearest_timer_tick(pings.next_at)) => {
                    if pings.unanswered == UNANSWERED_PINGS_UNTIL_DOWN {
                        self.set_health(ProxyHealth::Down);
                    }
                    pings.send(link).await?;
                    continue;
                }
                report = link.receive() => report?,
            };
            *pings = Pings::new(&self.floating_addresses.borrow());
            self.set_health(ProxyHealth::Fine);

            if report.dropped_connections > 0 {
                self.usage.set_proxy_full();
            }
            self.networks
                .read_map(|map| self.usage.record_traffic(map, &mut report));
            if !report.traffic.services.is_empty() {
                self.networks.traffic.send_replace(report.traffic);
            }
        }
    }

    async fn announce_released_addresses(&mut self, link: &mut Link) -> io::Result<()> {
        let held = self.floating_addresses.borrow_and_update().clone();

        for released in &self.previously_held - &held {
            instruct(link, &Instruction::Release(released.into())).await?;
        }
        self.previously_held = held;
        Ok(())
    }
}
