//! Measures the whole path of many tasks: three real managers with their logs on disk, and
//! simulated agents.

mod agent;
mod real_worker;
mod throttle;

use super::{Results, Unit};
use agent::{Agent, Observed, lock};
use anyhow::{Context as _, ensure};
use common::Name;
use common::command::{Command, Risks, StackRequest};
use common::container::ContainerSpec;
use common::image::ResolveImage;
use common::network::watch::watch_each_other;
use common::network::{Attachment, NetworkSpec, Port, PortMode, Protocol};
use common::service::{Mode, ServiceSpec, TaskSpec};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use proto::v1::{self, control_client::ControlClient};
use real_worker::RealWorker;
use runtime::supervisor::{OnFailure, Scope};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tests::torture::LoopbackCluster;
use throttle::Throttle;
use tonic::transport::Channel;

/// Failures that are closer together look like one network outage, whose tasks wait for a minute.
const BETWEEN_FAILURES: Duration = Duration::from_secs(15);
const SAMPLED_SERVICES: u32 = 10;
const JOINS_AT_ONCE: usize = 16;
const DEPLOYMENTS_AT_ONCE: usize = 16;
/// After this time, real agents report a silent peer even without their probes.
const PEER_TIMEOUT: Duration = Duration::from_millis(1_100);
const POLL_PERIOD: Duration = Duration::from_millis(10);
const PROGRESS_PERIOD: Duration = Duration::from_secs(10);
/// After this time without a new task, the benchmark prints what the cluster is waiting for.
const STALLED_AFTER: Duration = Duration::from_secs(60);
const PHASE_LIMIT: Duration = Duration::from_secs(900);
/// After a phase, the last changes of the network map arrive within this time.
const QUIET_FOR: Duration = Duration::from_millis(500);
const STACKS_PER_PUBLISHED_PORT: u32 = 10;
/// The agents count their tasks by version. The stacks have the first two.
const VERSION_OF_GLOBAL: u64 = 3;
const VERSION_OF_LARGE: u64 = 4;

/// How the tasks are divided into services and stacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Workload {
    /// One stack, whose services have 1,000 replicas and no network.
    LargeServices,
    /// Stacks as real ones are: four services with ten replicas each, on a network of their own.
    /// Each tenth stack publishes a port.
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
    /// By the position of the manager. They are dropped before the cluster.
    throttles: BTreeMap<usize, Throttle>,
    /// It takes part if the stacks have networks.
    real_worker: Option<RealWorker>,
    workload: Workload,
    cluster: LoopbackCluster,
    agents: Vec<(Scope, Arc<Mutex<Observed>>)>,
    tasks: u32,
    results: &'a mut Results,
    column: String,
}

/// The time, and for each manager its CPU time and written bytes.
type Start = (Instant, Vec<(Duration, u64)>);

/// What one column measures.
#[derive(Debug, Clone, Copy)]
pub struct Setup {
    pub workload: Workload,
    pub nodes: u32,
    pub tasks: u32,
    /// Each manager runs for only a tenth of the time, from the first deployment on.
    pub are_managers_slow: bool,
    /// A global service and one with 1,000 replicas come first. Each node gets all their tasks.
    pub has_wide_services: bool,
}

impl Setup {
    pub fn new(workload: Workload, nodes: u32, tasks: u32) -> Setup {
        Setup {
            workload,
            nodes,
            tasks,
            are_managers_slow: false,
            has_wide_services: false,
        }
    }

    pub fn column(&self) -> String {
        let mut column = format!("{} nodes, {} tasks", self.nodes, self.tasks);
        if self.are_managers_slow {
            column += ", slow managers";
        }
        column
    }
}

/// Adds one column. Fails if a phase does not reach its result.
pub fn run(setup: Setup, results: &mut Results) -> anyhow::Result<()> {
    let mut cluster = LoopbackCluster::new(3);
    let has_networks = setup.workload == Workload::StacksWithNetworks;
    if has_networks {
        // Only the real worker programs the kernel. Several agents would undo each other's work.
        for position in 0..cluster.daemons().len() {
            cluster.daemon(position).forbid_network_changes();
        }
    }

    cluster.form();
    let real_worker = has_networks.then(|| RealWorker::join(&mut cluster));

    let bench = &mut Bench {
        throttles: BTreeMap::new(),
        real_worker: real_worker.transpose()?,
        workload: setup.workload,
        cluster,
        agents: Vec::new(),
        tasks: setup.tasks,
        results,
        column: setup.column(),
    };
    runtime::threads::runtime()?.block_on(Box::pin(bench.run(setup)))
}

impl Bench<'_> {
    async fn run(&mut self, setup: Setup) -> anyhow::Result<()> {
        let start = Instant::now();
        self.join(setup.nodes).await?;
        self.wait_until_running(0, 0).await?;
        self.add(
            "Join: until all have a session",
            Unit::Seconds,
            start.elapsed().as_secs_f64(),
        );

        let nodes = self.nodes_by_name().await?;
        if setup.are_managers_slow {
            let processes = self.cluster.daemons().iter().map(|it| it.process_id());
            self.throttles = processes.map(Throttle::start).enumerate().collect();
        }

        if setup.has_wide_services {
            self.deploy_global_service(setup.nodes).await?;
            self.add_replica_to_large_service().await?;
        }
        self.roll_out("Deploy", 1).await?;
        self.roll_out("Update of 10 %", 2).await?;

        let leader = self.leader().context("there is no leader")?;
        let bytes = self.received_bytes().await;
        self.read_maps().await?;
        let start = self.begin();
        self.throttles.remove(&leader);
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

        let per_node = (self.received_bytes().await - bytes) / self.agents.len();
        let row = "Leader's process killed: sent to each node";
        self.add(row, Unit::Bytes, per_node as f64);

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
            .chain(
                self.real_worker
                    .is_some()
                    .then(|| real_worker::NAME.to_owned()),
            )
            .filter(|it| after[it].status != nodes[it].status)
            .count();
        self.add("Nodes that were wrongly down", Unit::Count, down as f64);

        if let Some(worker) = &self.real_worker {
            let (cpu, _) = worker.daemon.cpu_and_written();
            let memory = worker.daemon.peak_memory_bytes() >> 20;

            self.add(
                "The real worker: CPU time in all",
                Unit::Seconds,
                cpu.as_secs_f64(),
            );
            self.add(
                "The real worker: peak memory",
                Unit::Mebibytes,
                memory as f64,
            );
        }
        Ok(())
    }

    async fn deploy_global_service(&mut self, nodes: u32) -> anyhow::Result<()> {
        let start = Instant::now();
        self.deploy_alone("global", Mode::Global, VERSION_OF_GLOBAL)
            .await?;
        self.wait_until(|it| it.running(VERSION_OF_GLOBAL) == nodes)
            .await?;

        let row = "A global service: until all tasks run";
        self.add(row, Unit::Seconds, start.elapsed().as_secs_f64());
        Ok(())
    }

    async fn add_replica_to_large_service(&mut self) -> anyhow::Result<()> {
        let replicas = Workload::LargeServices.replicas();
        let mut received = Vec::new();

        for replicas in [replicas, replicas + 1] {
            self.deploy_alone("large", Mode::Replicated { replicas }, VERSION_OF_LARGE)
                .await?;
            self.wait_until(|it| it.running(VERSION_OF_LARGE) == replicas)
                .await?;
            received.push(self.received_bytes().await);
        }

        let row = "One more replica beside 1,000: sent to all nodes";
        self.add(row, Unit::Bytes, (received[1] - received[0]) as f64);
        Ok(())
    }

    /// Returns what all agents have received, once the managers have nothing more to send.
    async fn received_bytes(&self) -> usize {
        let sum = || {
            self.agents
                .iter()
                .map(|(_, it)| lock(it).received_bytes)
                .sum()
        };

        let mut bytes: usize = sum();
        loop {
            tokio::time::sleep(QUIET_FOR).await;

            let before = std::mem::replace(&mut bytes, sum());
            if bytes == before && self.all_agents(|it| it.uncommitted.is_none()) {
                return bytes;
            }
        }
    }

    /// Afterwards, the agents can say in a hello what they have.
    async fn read_maps(&self) -> anyhow::Result<()> {
        for (_, agent) in &self.agents {
            lock(agent).read_maps()?;
            tokio::task::yield_now().await;
        }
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

        let control = self.control().await?;
        let deploy_one = async |first_tasks: &[u32]| {
            let request = self.request(self.services(first_tasks, version)?)?;
            Box::pin(control.clone().execute(request)).await?;
            Ok(())
        };

        let changed = stacks.filter(|it| it[0] < self.tasks_of(version));
        stream::iter(changed.map(Ok))
            .try_for_each_concurrent(DEPLOYMENTS_AT_ONCE, deploy_one)
            .await
    }

    /// Deploys a stack with one service.
    async fn deploy_alone(&self, name: &str, mode: Mode, version: u64) -> anyhow::Result<()> {
        // The engines of the managers cannot run tasks.
        let mut service = service(name, mode, version)?;
        let on_workers = "node.role==worker".parse()?;
        Arc::make_mut(&mut service.task).constraints = vec![on_workers];

        let request = self.request(vec![service])?;
        Box::pin(self.control().await?.execute(request)).await?;
        Ok(())
    }

    /// Returns the services of a stack. Each is named after the number of its first task.
    fn services(&self, first_tasks: &[u32], version: u64) -> anyhow::Result<Vec<ServiceSpec>> {
        let replicas = self.workload.replicas();

        let mut services = Vec::new();
        for &first in first_tasks {
            let is_updated = first < self.tasks_of(version);
            let mode = Mode::Replicated {
                replicas: replicas.min(self.tasks - first),
            };

            let mut spec = service(
                &format!("s{first}"),
                mode,
                if is_updated { version } else { 1 },
            )?;
            spec.update.parallelism = replicas / 10;
            services.push(spec);
        }

        let number = first_tasks[0] / replicas / u32::try_from(first_tasks.len())?;
        if self.workload == Workload::StacksWithNetworks
            && number.is_multiple_of(STACKS_PER_PUBLISHED_PORT)
        {
            services[0].ports.push(Port {
                target: 80,
                published: Some(10_000 + u16::try_from(number)?),
                protocol: Protocol::Tcp,
                mode: PortMode::Ingress,
                host_ip: None,
                ipv6: false,
                allowed_sources: Vec::new(),
            });
        }
        Ok(services)
    }

    /// Makes a stack of the services, with a network if the workload has some.
    fn request(&self, mut services: Vec<ServiceSpec>) -> anyhow::Result<v1::ExecuteRequest> {
        let name: Name = format!("bench-{}", services[0].name).parse()?;

        let mut network = NetworkSpec::new(format!("{name}_default").parse()?);
        network.stack = Some(name.clone());
        let network = (self.workload == Workload::StacksWithNetworks).then_some(network);

        for service in &mut services {
            let attached = network
                .iter()
                .map(|it| (it.name.to_string(), Attachment::default()));
            Arc::make_mut(&mut service.task).networks = attached.collect();
            service.stack = Some(name.clone());
        }

        let spec = v1::StackSpec {
            name: name.to_string(),
            services: services.iter().map(Into::into).collect(),
            networks: network.iter().map(Into::into).collect(),
            ..Default::default()
        };
        let stack = Box::new(StackRequest {
            spec: spec.try_into()?,
            resolve_image: ResolveImage::Never,
            built_images: Vec::new(),
            git: None,
        });
        Ok(v1::ExecuteRequest::new(
            &Command::DeployStack { stack },
            Risks::Refuse,
        ))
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
        let answers = self.real_worker.as_ref().is_none_or(RealWorker::answers);
        ensure!(answers, "{phase}: the real worker's server does not answer");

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
        let mut last_count = running();
        let mut changed_at = Instant::now();

        while !condition(self) {
            ensure!(start.elapsed() < PHASE_LIMIT, running());
            if progress.elapsed() > PROGRESS_PERIOD {
                progress = Instant::now();
                eprintln!("{:30} {}", self.column, running());

                if std::mem::replace(&mut last_count, running()) != last_count {
                    changed_at = Instant::now();
                }
            }
            if changed_at.elapsed() > STALLED_AFTER {
                changed_at = Instant::now();
                self.explain_stall().await?;
            }
            tokio::time::sleep(POLL_PERIOD.max(start.elapsed() / 200)).await;
        }
        Ok(())
    }

    /// Prints the status, and the tasks of the first services whose update has not completed.
    async fn explain_stall(&self) -> anyhow::Result<()> {
        let script = r#"
            "$0" status
            "$0" service ls -q |
                xargs "$0" service inspect -f '{{.Spec.Name}} {{json .UpdateStatus}}' |
                grep -E 'updating|paused' | head -n 3 |
                while read -r name update; do
                    echo "$name $update"
                    "$0" service ps --no-trunc "$name"
                done"#;

        let leader = &self.cluster.daemons()[self.leader().unwrap_or(0)];
        let mut shell = tokio::process::Command::new("sh");
        shell.args(["-c", script]).arg(tests::hosts::binary("skep"));
        shell.env("SKEP_HOST", leader.socket()).status().await?;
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

fn service(name: &str, mode: Mode, version: u64) -> anyhow::Result<ServiceSpec> {
    let mut task = TaskSpec::of_container(ContainerSpec::of_image("box:1".parse()?));
    task.container.env = vec![format!("VERSION={version}")];

    Ok(ServiceSpec::new(name.parse()?, mode, task))
}
