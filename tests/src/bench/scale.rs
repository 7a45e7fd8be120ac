//! Measures the whole path of many tasks: three real managers with their logs on disk, and
//! simulated agents. The tasks have no networks.

mod agent;

use crate::torture::LoopbackCluster;
use agent::{Agent, Observed};
use anyhow::{Context as _, ensure};
use common::container::ContainerSpec;
use common::service::{Mode, ServiceSpec, TaskSpec};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use proto::v1::{self, control_client::ControlClient};
use runtime::supervisor::{OnFailure, Scope};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tonic::transport::Channel;

const REPLICAS_MAX: u32 = 1_000;
const JOINS_AT_ONCE: usize = 16;
const POLL_PERIOD: Duration = Duration::from_millis(50);
const PHASE_LIMIT: Duration = Duration::from_secs(240);

struct Bench {
    cluster: LoopbackCluster,
    agents: Vec<(Scope, Arc<Mutex<Observed>>)>,
    tasks: u32,
}

/// Calls `report` with the figures of each phase. Fails if a phase does not reach its result.
pub fn run(nodes: u32, tasks: u32, report: impl FnMut(Value)) -> anyhow::Result<()> {
    let mut cluster = LoopbackCluster::new(3);
    cluster.form();
    let bench = &mut Bench { cluster, agents: Vec::new(), tasks };
    runtime::threads::runtime()?.block_on(Box::pin(bench.run(nodes, report)))
}

impl Bench {
    async fn run(&mut self, nodes: u32, mut report: impl FnMut(Value)) -> anyhow::Result<()> {
        let start = self.begin();
        self.join(nodes).await?;
        report(self.end("join", start, 0, 0).await?);

        let start = self.begin();
        self.deploy(1).await?;
        let mut figures = self.end("deploy", start, self.tasks, 1).await?;
        figures["delay_ms_p50_p99"] = self.delays().await?;
        report(figures);

        let start = self.begin();
        let lost = self.agents.split_off(self.agents.len() * 9 / 10);
        lost.iter().for_each(|(scope, _)| scope.token().cancel());
        report(self.end("node loss", start, self.tasks, 1).await?);

        let (start, leader) = (self.begin(), self.leader().context("there is no leader")?);
        self.cluster.daemon(leader).kill();
        self.agents.iter().for_each(|(_, it)| it.lock().expect("no panic").leader = None);
        let mut figures = self.end("leader change", start, self.tasks, 1).await?;
        figures["nodes_wrongly_down"] =
            self.nodes_ever_down().await?.saturating_sub(lost.len()).into();
        report(figures);

        let start = self.begin();
        self.deploy(2).await?;
        report(self.end("update", start, self.tasks, 2).await?);
        Ok(())
    }

    fn leader(&self) -> Option<usize> {
        let address = self.agents.first()?.1.lock().expect("no panic").leader.clone()?;
        self.cluster.daemons().iter().position(|it| it.address() == address)
    }

    async fn control(&self) -> anyhow::Result<ControlClient<Channel>> {
        let socket = self.cluster.daemons()[self.leader().unwrap_or(0)].socket();
        let channel = runtime::net::connect_local(&socket).await?;
        Ok(ControlClient::new(channel).max_decoding_message_size(usize::MAX))
    }

    async fn join(&mut self, nodes: u32) -> anyhow::Result<()> {
        let request = v1::GetJoinTokenRequest { role: v1::Role::Worker.into(), rotate: false };
        let answer = self.control().await?.get_join_token(request).await?.into_inner();
        let token = answer.token.parse()?;
        let joins =
            stream::iter(0..nodes).map(|it| Box::pin(Agent::join(it, &answer.address, &token)));
        for agent in joins.buffered(JOINS_AT_ONCE).try_collect::<Vec<Agent>>().await? {
            let (scope, observed) = (Scope::root("agent"), Arc::clone(&agent.observed));
            scope.spawn_until_cancelled("session", OnFailure::Log, agent.run());
            self.agents.push((scope, observed));
        }
        Ok(())
    }

    async fn deploy(&self, version: u64) -> anyhow::Result<()> {
        let mut task = TaskSpec::of_container(ContainerSpec::of_image("box:1".parse()?));
        // Any difference in the spec makes an update. The agents read this one.
        task.pids_max = Some(version);
        let mut services = Vec::new();
        for first in (0..self.tasks).step_by(REPLICAS_MAX as usize) {
            let mode = Mode::Replicated { replicas: REPLICAS_MAX.min(self.tasks - first) };
            let mut spec = ServiceSpec::new(format!("s{first}").parse()?, mode, task.clone());
            (spec.stack, spec.update.parallelism) = (Some("bench".parse()?), REPLICAS_MAX / 10);
            services.push((&spec).into());
        }
        let spec = Some(v1::StackSpec { name: "bench".to_owned(), services, ..Default::default() });
        let resolve_image = v1::ResolveImage::Never.into();
        let request = v1::DeployStackRequest { spec, resolve_image, plan_only: false };
        Ok(self.control().await?.deploy_stack(request).await.map(drop)?)
    }

    fn begin(&self) -> (Instant, Vec<(Duration, u64)>) {
        (Instant::now(), self.cluster.daemons().iter().map(|it| it.cpu_and_written()).collect())
    }

    /// Waits until all agents have a session, and the managers have committed that the tasks run.
    async fn end(
        &self,
        phase: &str,
        (start, before): (Instant, Vec<(Duration, u64)>),
        tasks: u32,
        version: u64,
    ) -> anyhow::Result<Value> {
        let running = |(_, agent): &(_, Arc<Mutex<Observed>>)| {
            let agent = agent.lock().expect("no panic");
            let count = || agent.running.values().filter(|(it, _)| *it == version).count();
            (agent.leader.is_some() && agent.uncommitted.is_none()).then(count)
        };
        while self.agents.iter().map(running).sum::<Option<usize>>() != Some(tasks as usize) {
            let reached: usize = self.agents.iter().filter_map(running).sum();
            ensure!(start.elapsed() < PHASE_LIMIT, "{phase}: {reached} of {tasks} tasks run");
            tokio::time::sleep(POLL_PERIOD.max(start.elapsed() / 50)).await;
        }
        let position = self.leader().context("there is no leader")?;
        let leader = &self.cluster.daemons()[position];
        let ((cpu, written), before) = (leader.cpu_and_written(), before[position]);
        Ok(json!({
            "phase": phase, "nodes": self.agents.len(), "tasks": tasks,
            "ms": start.elapsed().as_millis(),
            "leader_cpu_ms": cpu.saturating_sub(before.0).as_millis(),
            "leader_peak_mib": leader.peak_memory_bytes() >> 20,
            "leader_written_kib": written.saturating_sub(before.1) >> 10,
        }))
    }

    /// From the creation of a task to its agent, for the tasks of the first service.
    async fn delays(&self) -> anyhow::Result<Value> {
        let request =
            v1::ListTasksRequest { services: vec!["s0".to_owned()], ..Default::default() };
        let tasks = self.control().await?.list_tasks(request).await?.into_inner().tasks;
        let created = |it: &v1::TaskView| Some((it.id, common::Stamp::from(it.created?).wall.0));
        let created: BTreeMap<u64, u64> = tasks.iter().filter_map(created).collect();
        let mut delays = Vec::new();
        for (_, agent) in &self.agents {
            let agent = agent.lock().expect("no panic");
            let delay = |(id, (_, at)): (&u64, &(u64, common::WallTime))| {
                at.0.checked_sub(*created.get(id)?)
            };
            delays.extend(agent.running.iter().filter_map(delay));
        }
        delays.sort_unstable();
        Ok(json!([50, 99].map(|it| delays.get(delays.len() * it / 100))))
    }

    /// According to the event log, which keeps 500 events.
    async fn nodes_ever_down(&self) -> anyhow::Result<usize> {
        let mut control = self.control().await?;
        let events =
            control.list_events(v1::ListEventsRequest::default()).await?.into_inner().events;
        Ok(events.iter().filter(|it| it.action == "down" && it.name.starts_with('w')).count())
    }
}
