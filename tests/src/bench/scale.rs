//! Measures the whole path of many tasks: three real managers with their logs on disk, and
//! simulated agents.

mod agent;

use super::{Results, Unit};
use crate::torture::LoopbackCluster;
use agent::{Agent, Observed, lock};
use anyhow::{Context as _, ensure};
use common::Name;
use common::container::ContainerSpec;
use common::network::watch::watch_each_other;
use common::network::{Attachment, NetworkSpec};
use common::service::{Mode, ServiceSpec, TaskSpec};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use proto::v1::{self, control_client::ControlClient};
use runtime::supervisor::{OnFailure, Scope};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tonic::transport::Channel;

/// Failures that are closer together look like one network outage, whose tasks wait for a minute.
const BETWEEN_FAILURES: Duration = Duration::from_secs(15);
const SAMPLED_SERVICES: u32 = 10;
const JOINS_AT_ONCE: usize = 16;
/// After this time, real agents report a silent peer even without their probes.
const PEER_TIMEOUT: Duration = Duration::from_millis(1_100);
const POLL_PERIOD: Duration = Duration::from_millis(10);
const PROGRESS_PERIOD: Duration = Duration::from_secs(10);
const PHASE_LIMIT: Duration = Duration::from_secs(900);

/// How the tasks are divided into services and stacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Workload {
    /// One stack, whose services have 1,000 replicas and no network.
    LargeServices,
    /// Stacks as real ones are: four services with ten replicas each, on a network of their own.
    StacksWithNetworks,
}

impl Workload {
    fn replicas(self) -> u32 {
        match self {
            Workload::LargeServices => 1_000,
            Workload::StacksWithNetworks => 10,
        }
    }

    fn services_per_stack(self) -> usize {
        match self {
            Workload::LargeServices => usize::MAX,
            Workload::StacksWithNetworks => 4,
        }
    }
}

struct Bench<'a> {
    workload: Workload,
    cluster: LoopbackCluster,
    agents: Vec<(Scope, Arc<Mutex<Observed>>)>,
    tasks: u32,
    results: &'a mut Results,
    column: String,
}

/// The time, and for each manager its CPU time and written bytes.
type Start = (Instant, Vec<(Duration, u64)>);

/// Adds one column. Fails if a phase does not reach its result.
pub fn run(
    workload: Workload,
    nodes: u32,
    tasks: u32,
    results: &mut Results,
) -> anyhow::Result<()> {
    let mut cluster = LoopbackCluster::new(3);
    cluster.form();
    let column = format!("{nodes} nodes, {tasks} tasks");
    let bench = &mut Bench {
        workload,
        cluster,
        agents: Vec::new(),
        tasks,
        results,
        column,
    };
    runtime::threads::runtime()?.block_on(Box::pin(bench.run(nodes)))
}

impl Bench<'_> {
    async fn run(&mut self, nodes: u32) -> anyhow::Result<()> {
        let start = Instant::now();
        self.join(nodes).await?;
        self.wait_until_running(0, 0).await?;
        self.add(
            "Join: until all have a session",
            Unit::Seconds,
            start.elapsed().as_secs_f64(),
        );

        let nodes = self.nodes_by_name().await?;
        self.roll_out("Deploy", 1).await?;
        self.roll_out("Update of 10 %", 2).await?;

        let start = self.begin();
        let leader = self.leader().context("there is no leader")?;
        self.cluster.daemon(leader).kill();
        self.agents
            .iter()
            .for_each(|(_, it)| lock(it).leader = None);
        self.wait_until(|it| it.all_agents(|agent| agent.leader.is_some()))
            .await?;
        let seconds = start.0.elapsed().as_secs_f64();
        self.add(
            "Leader's process killed: until all have a session",
            Unit::Seconds,
            seconds,
        );
        self.end("Leader's process killed", start, 2).await?;

        tokio::time::sleep(BETWEEN_FAILURES).await;
        let ring: Vec<u64> = nodes.values().map(|it| it.id).collect();
        let start = self.begin();
        let lost = self.agents.split_off(self.agents.len() * 9 / 10);
        let moved = self.tasks - self.running(1) - self.running(2);
        lost.iter()
            .for_each(|(_, it)| lock(it).has_lost_power = true);
        tokio::time::sleep(PEER_TIMEOUT).await;
        self.report_lost_peers(ring, lost.iter().map(|(_, it)| lock(it).node));
        let cost = self.end("10 % of the nodes lost", start, 2).await?;
        self.add_per_task("10 % of the nodes lost", moved, cost);

        let after = self.nodes_by_name().await?;
        let names = (0..self.agents.len()).map(|it| format!("w{it}"));
        // A status has the time of its last change.
        let down = names
            .filter(|it| after[it].status != nodes[it].status)
            .count();
        self.add("Nodes that were wrongly down", Unit::Count, down as f64);
        Ok(())
    }

    fn add(&mut self, row: &str, unit: Unit, value: f64) {
        self.results.add(&self.column, row, unit, value);
    }

    fn add_per_task(&mut self, phase: &str, tasks: u32, (seconds, written): (f64, u64)) {
        let tasks = f64::from(tasks);
        self.add(
            &format!("{phase}: placements"),
            Unit::PerSecond,
            tasks / seconds,
        );
        self.add(
            &format!("{phase}: written per task, most"),
            Unit::Bytes,
            written as f64 / tasks,
        );
    }

    /// The second version is for a tenth of the services.
    fn tasks_of(&self, version: u64) -> u32 {
        let tenth = (self.tasks / 10).next_multiple_of(self.workload.replicas());
        if version == 1 {
            self.tasks
        } else {
            tenth.min(self.tasks)
        }
    }

    async fn roll_out(&mut self, phase: &str, version: u64) -> anyhow::Result<()> {
        let start = self.begin();
        self.deploy(version).await?;
        let cost = self.end(phase, start, version).await?;
        self.add_per_task(phase, self.tasks_of(version), cost);
        let delays = self.delays(version).await?;
        for percent in [50, 99] {
            let delay = *delays
                .get(delays.len() * percent / 100)
                .context("no task has arrived")?;
            let row = format!("{phase}: decision to agent, p{percent}");
            self.add(&row, Unit::Milliseconds, delay as f64);
        }
        Ok(())
    }

    fn leader(&self) -> Option<usize> {
        let address = lock(&self.agents.first()?.1).leader.clone()?;
        self.cluster
            .daemons()
            .iter()
            .position(|it| it.address() == address)
    }

    async fn control(&self) -> anyhow::Result<ControlClient<Channel>> {
        let socket = self.cluster.daemons()[self.leader().unwrap_or(0)].socket();
        let channel = runtime::net::connect_local(&socket).await?;
        Ok(ControlClient::new(channel).max_decoding_message_size(usize::MAX))
    }

    async fn nodes_by_name(&self) -> anyhow::Result<BTreeMap<String, v1::Node>> {
        let views = self
            .control()
            .await?
            .list_nodes(v1::ListNodesRequest::default())
            .await?;
        let nodes = views
            .into_inner()
            .nodes
            .into_iter()
            .filter_map(|it| it.node);
        Ok(nodes.map(|it| (it.name.clone(), it)).collect())
    }

    /// The simulated agents send no heartbeats to each other, so this sets their silent peers.
    /// Their ring is ordered by ID, so that the lost nodes are spread over it at random.
    fn report_lost_peers(&self, mut ring: Vec<u64>, lost: impl Iterator<Item = u64>) {
        ring.sort_unstable();
        let position = |node: u64| ring.partition_point(|it| *it < node);
        let lost: Vec<usize> = lost.map(position).collect();
        for mut agent in self.agents.iter().map(|(_, it)| lock(it)) {
            let own = position(agent.node);
            let watched = lost
                .iter()
                .filter(|it| watch_each_other(own, **it, ring.len()));
            agent.silent_peers = watched.map(|it| ring[*it]).collect();
        }
    }

    async fn join(&mut self, nodes: u32) -> anyhow::Result<()> {
        let request = v1::GetJoinTokenRequest {
            role: v1::Role::Worker.into(),
            rotate: false,
        };
        let answer = self
            .control()
            .await?
            .get_join_token(request)
            .await?
            .into_inner();
        let token = answer.token.parse()?;
        let joins =
            stream::iter(0..nodes).map(|it| Box::pin(Agent::join(it, &answer.address, &token)));
        let mut joins = joins.buffered(JOINS_AT_ONCE);
        while let Some(agent) = joins.try_next().await? {
            let scope = Scope::root("agent");
            let observed = Arc::clone(&agent.observed);
            scope.spawn_until_cancelled("session", OnFailure::Log, agent.run());
            self.agents.push((scope, observed));
        }
        Ok(())
    }

    async fn deploy(&self, version: u64) -> anyhow::Result<()> {
        let step = self.workload.replicas() as usize;
        let first_tasks: Vec<u32> = (0..self.tasks).step_by(step).collect();
        let stacks = first_tasks.chunks(self.workload.services_per_stack());

        let mut control = self.control().await?;
        for first_tasks in stacks.filter(|it| it[0] < self.tasks_of(version)) {
            let request = v1::DeployStackRequest {
                spec: Some(self.stack(first_tasks, version)?),
                resolve_image: v1::ResolveImage::Never.into(),
                ..Default::default()
            };
            control.deploy_stack(request).await?;
        }
        Ok(())
    }

    /// Each service is named after the number of its first task.
    fn stack(&self, first_tasks: &[u32], version: u64) -> anyhow::Result<v1::StackSpec> {
        let name: Name = format!("bench{}", first_tasks[0]).parse()?;
        let replicas = self.workload.replicas();

        let mut network = NetworkSpec::new(format!("{name}_default").parse()?);
        network.stack = Some(name.clone());
        let network = (self.workload == Workload::StacksWithNetworks).then_some(network);

        let mut services = Vec::new();
        for &first in first_tasks {
            let version = if first < self.tasks_of(version) {
                version
            } else {
                1
            };
            let mut task = TaskSpec::of_container(ContainerSpec::of_image("box:1".parse()?));
            task.container.env = vec![format!("VERSION={version}")];
            let attached = network
                .iter()
                .map(|it| (it.name.to_string(), Attachment::default()));
            task.networks = attached.collect();

            let mode = Mode::Replicated {
                replicas: replicas.min(self.tasks - first),
            };
            let mut spec = ServiceSpec::new(format!("s{first}").parse()?, mode, task);
            spec.stack = Some(name.clone());
            spec.update.parallelism = replicas / 10;
            services.push((&spec).into());
        }

        Ok(v1::StackSpec {
            name: name.to_string(),
            services,
            networks: network.iter().map(Into::into).collect(),
            ..Default::default()
        })
    }

    fn begin(&self) -> Start {
        (
            Instant::now(),
            self.cluster
                .daemons()
                .iter()
                .map(|it| it.cpu_and_written())
                .collect(),
        )
    }

    /// Returns the seconds of the phase, and the most bytes that one manager has written.
    async fn end(&mut self, phase: &str, start: Start, version: u64) -> anyhow::Result<(f64, u64)> {
        self.wait_until_running(self.tasks, version)
            .await
            .context(phase.to_owned())?;
        let (start, before) = start;
        let (end, after) = self.begin();
        let written = after
            .iter()
            .zip(&before)
            .map(|(after, it)| after.1.saturating_sub(it.1));
        let seconds = (end - start).as_secs_f64();
        let written = written.max().unwrap_or(0);
        let leader = self.leader().context("there is no leader")?;
        let cpu = after[leader]
            .0
            .saturating_sub(before[leader].0)
            .as_secs_f64();
        let memory = self.cluster.daemons()[leader].peak_memory_bytes() >> 20;
        self.add(
            &format!("{phase}: until all tasks run"),
            Unit::Seconds,
            seconds,
        );
        self.add(
            &format!("{phase}: CPU time of the leader"),
            Unit::Seconds,
            cpu,
        );
        self.add(
            &format!("{phase}: peak memory of the leader"),
            Unit::Mebibytes,
            memory as f64,
        );
        Ok((seconds, written))
    }

    fn runs(&self, tasks: u32, version: u64) -> bool {
        self.running(version) == self.tasks_of(version).min(tasks)
            && self.running(1) + self.running(2) == tasks
    }

    fn running(&self, version: u64) -> u32 {
        let agents = self.agents.iter().map(|(_, it)| lock(it));
        agents
            .filter_map(|it| it.running_of_version.get(&version).copied())
            .sum()
    }

    fn all_agents(&self, condition: impl Fn(&Observed) -> bool) -> bool {
        self.agents.iter().all(|(_, it)| condition(&lock(it)))
    }

    /// Also until all agents have a session, and the managers have committed their reports.
    async fn wait_until_running(&self, tasks: u32, version: u64) -> anyhow::Result<()> {
        let is_settled = |it: &Observed| it.leader.is_some() && it.uncommitted.is_none();
        self.wait_until(|it| it.all_agents(is_settled) && it.runs(tasks, version))
            .await
    }

    async fn wait_until(&self, condition: impl Fn(&Self) -> bool) -> anyhow::Result<()> {
        let start = Instant::now();
        let mut progress = Instant::now();
        let running = || format!("{} + {} tasks run", self.running(1), self.running(2));
        while !condition(self) {
            ensure!(start.elapsed() < PHASE_LIMIT, running());
            if progress.elapsed() > PROGRESS_PERIOD {
                progress = Instant::now();
                eprintln!("{:30} {}", self.column, running());
            }
            tokio::time::sleep(POLL_PERIOD.max(start.elapsed() / 200)).await;
        }
        Ok(())
    }

    /// From the creation of a task to its arrival at its agent, in ascending order. A sample.
    async fn delays(&self, version: u64) -> anyhow::Result<Vec<u64>> {
        let replicas = self.workload.replicas();
        let count = self.tasks_of(version).div_ceil(replicas);
        let sample = (0..count).step_by(count.div_ceil(SAMPLED_SERVICES) as usize);
        let services = sample.map(|it| format!("s{}", it * replicas)).collect();
        let request = v1::ListTasksRequest {
            services,
            ..Default::default()
        };
        let tasks = self
            .control()
            .await?
            .list_tasks(request)
            .await?
            .into_inner()
            .tasks;
        let created = |it: &v1::TaskView| Some((it.id, common::Stamp::from(it.created?).wall.0));
        let created: BTreeMap<u64, u64> = tasks.iter().filter_map(created).collect();
        let mut delays = Vec::new();
        for (_, agent) in &self.agents {
            let agent = lock(agent);
            let tasks = agent.tasks.iter().filter(|(_, it)| it.version == version);
            delays.extend(tasks.filter_map(|(id, it)| it.arrived.0.checked_sub(*created.get(id)?)));
        }
        delays.sort_unstable();
        Ok(delays)
    }
}
