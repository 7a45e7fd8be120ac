//! One host of a lab: runs commands on it, and controls its Docker Engine and skep daemon.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use nix::sys::signal::Signal;

use super::command::{Output, binary, run_with_input};
use super::names::HostNames;
use super::poll;
use super::power::{self, Machine};

/// For the first start on a busy machine. Normally, the engine answers after one second.
const ENGINE_LIMIT: Duration = Duration::from_secs(60);
const DAEMON_LIMIT: Duration = Duration::from_secs(30);
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
pub(super) const ENGINE: &str = "dockerd";
pub(super) const DAEMON: &str = "skep";
const DOCKER_PLUGINS: &str = "/usr/local/lib/docker/cli-plugins";
/// The default socket of skep's command line.
const DAEMON_SOCKET: &str = "run/skep/skep.sock";

/// The program that runs on a host: `skep`, or `skep-agent` for workers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Daemon {
    Full,
    Worker,
}

impl Daemon {
    fn command(self) -> Vec<String> {
        let (program, verb) = match self {
            Daemon::Full => ("skep", "daemon"),
            Daemon::Worker => ("skep-agent", "run"),
        };
        vec![binary(program).display().to_string(), verb.to_owned()]
    }
}

/// The Docker Engine of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Engine {
    /// What a new installation gets: the newest engine, with the containerd image store and buildx.
    /// `deploy/dev/test-tools` downloads it.
    Newest,
    /// The newest engine with the classic image store, which upgraded installations keep.
    ClassicStore,
    /// The engine that is installed on this machine, without plugins. Debian 12 has Docker 20.10,
    /// the oldest version that skep supports.
    Installed,
    /// The installed engine, on a kernel that reports the 32-bit variant of its architecture.
    Linux32,
}

impl Default for Engine {
    /// `SKEP_LAB_ENGINE=installed` runs a test on the installed engine instead of the newest one.
    fn default() -> Engine {
        match std::env::var("SKEP_LAB_ENGINE").as_deref() {
            Ok("installed") => Engine::Installed,
            Ok(other) => panic!("SKEP_LAB_ENGINE is {other:?}, but can only be `installed`"),
            Err(_) => Engine::Newest,
        }
    }
}

#[derive(Debug)]
pub struct Host {
    engine: Engine,
    pub(super) names: HostNames,
    /// A mutex, because a lab boots its hosts in parallel. Only held for single steps.
    machine: Mutex<Option<Machine>>,
    daemon: Mutex<Option<Daemon>>,
    new_address: Mutex<Option<String>>,
}

impl Host {
    pub(super) fn new(names: HostNames, engine: Engine) -> Host {
        Host {
            engine,
            names,
            machine: Mutex::new(None),
            daemon: Mutex::new(None),
            new_address: Mutex::new(None),
        }
    }

    pub fn index(&self) -> usize {
        self.names.index
    }

    pub fn name(&self) -> &str {
        &self.names.hostname
    }

    /// Like a new DHCP lease, which also applies after the next boot. Empty: no address.
    pub fn change_address(&self, address: &str) {
        *lock(&self.new_address) = Some(address.to_owned());
        if self.is_on() {
            self.apply_address();
        }
    }

    fn apply_address(&self) {
        let Some(address) = lock(&self.new_address).clone() else {
            return;
        };
        self.run(&["ip", "-4", "addr", "flush", "dev", "eth0"]).ok();
        if !address.is_empty() {
            self.run(&["ip", "addr", "add", &format!("{address}/24"), "dev", "eth0"])
                .ok();
        }
    }

    pub fn current_address(&self) -> String {
        lock(&self.new_address)
            .clone()
            .unwrap_or_else(|| self.address().to_owned())
    }

    /// At the first boot.
    pub fn address(&self) -> &str {
        &self.names.address
    }

    /// Returns the address in the same network that ends with this number.
    pub fn address_beside(&self, last: u8) -> String {
        let (network, _) = self
            .address()
            .rsplit_once('.')
            .expect("it is an IPv4 address");
        format!("{network}.{last}")
    }

    /// Whether it answers for this floating address. A previous holder keeps it on loopback.
    pub fn holds_address(&self, address: &str) -> bool {
        let devices = || self.run(&["ip", "-br", "addr", "show", "to", address]);
        self.is_on() && devices().lines().iter().any(|it| !it.starts_with("lo "))
    }

    /// The engine's socket outside the host, for tests that use the Engine API.
    pub fn engine_socket(&self) -> PathBuf {
        self.names.engine_socket()
    }

    pub fn is_on(&self) -> bool {
        lock(&self.machine).is_some()
    }

    /// Runs a command as root on the host.
    pub fn run(&self, command: &[&str]) -> Output {
        self.run_with_input(command, &[])
    }

    pub fn run_with_input(&self, command: &[&str], input: &[u8]) -> Output {
        let first_process = self.with_machine(|machine| machine.first_process());
        let mut words = power::nsenter(first_process);
        words.extend(command.iter().map(|&word| word.to_owned()));
        run_with_input(&words, input)
    }

    /// Returns the words that run a command with this host's files, but not in its network.
    pub(super) fn enter_without_network(&self) -> Vec<String> {
        let first_process = self.with_machine(|machine| machine.first_process());
        let mut words = power::nsenter(first_process);
        words.retain(|it| it != "--net");
        words
    }

    /// Whether the host at an address responds.
    pub fn reaches(&self, address: &str) -> bool {
        self.run(&reach_command(address).each_ref().map(String::as_str))
            .is_ok()
    }

    /// Runs `skep` on the host.
    pub fn skep(&self, arguments: &[&str]) -> Output {
        let program = binary("skep").display().to_string();
        self.run(&[&[program.as_str()][..], arguments].concat())
    }

    /// Runs a script in `/root`, with `skep` in its PATH. It stops at the first error.
    pub fn shell(&self, script: &str) -> Output {
        let skep = binary("skep");
        let folder = skep
            .parent()
            .expect("a program has a parent folder")
            .display();
        self.run(&[
            "sh",
            "-ec",
            &format!("export HOME=/root PATH=$PATH:{folder}; cd; {script}"),
        ])
    }

    /// Runs `docker` with this host's engine.
    pub fn docker(&self, arguments: &[&str]) -> Output {
        self.docker_with_input(arguments, &[])
    }

    /// Loads an image in the format of `docker save`.
    pub fn load_image(&self, archive: &[u8]) {
        self.docker_with_input(&["load", "--quiet"], archive).ok();
    }

    pub fn write_file(&self, path: &str, contents: &[u8]) {
        let script = r#"mkdir -p "$(dirname "$1")" && cat >"$1""#;
        self.run_with_input(&["sh", "-c", script, "sh", path], contents)
            .ok();
    }

    pub fn read_file(&self, path: &str) -> String {
        self.run(&["cat", path]).ok()
    }

    /// Limits what the host sends, to a rate such as `100mbit`.
    pub fn limit_speed(&self, rate: &str) {
        let command =
            format!("tc qdisc replace dev eth0 root tbf rate {rate} burst 256kb latency 50ms");
        self.run(&["sh", "-c", &command]).ok();
    }

    /// Since the host was turned on.
    pub fn sent_bytes(&self) -> u64 {
        let count = self.read_file("/sys/class/net/eth0/statistics/tx_bytes");
        count.parse().expect("the kernel prints a number")
    }

    pub fn received_bytes(&self) -> u64 {
        let count = self.read_file("/sys/class/net/eth0/statistics/rx_bytes");
        count.parse().expect("the kernel prints a number")
    }

    /// Starts a program in the background. Its output goes to the log with this name.
    pub fn start_program(&self, name: &'static str, command: &[String]) {
        self.with_machine(|machine| machine.start(name, command));
    }

    /// Starts one command in `/root`, which a shell splits into words.
    pub fn start_script(&self, name: &'static str, command: &str) {
        let words = ["sh", "-c", &format!("cd /root; exec {command}")];
        self.start_program(name, &words.map(str::to_owned));
    }

    pub fn kill_program(&self, name: &str) {
        self.signal(name, Signal::SIGKILL);
    }

    pub fn program_log(&self, name: &str) -> String {
        power::tail(&self.names, name, usize::MAX)
    }

    /// Starts the skep daemon and waits until it listens on its socket.
    pub fn start_daemon(&self, kind: Daemon) {
        self.start_daemon_with(kind, &[]);
    }

    /// Adds arguments to the daemon's command line. `power_on` does not reuse them.
    pub fn start_daemon_with(&self, kind: Daemon, arguments: &[&str]) {
        self.start_daemon_through(&[], kind, arguments);
    }

    /// Starts the daemon with another command, such as `env` or `setpriv`.
    pub fn start_daemon_through(&self, wrapper: &[&str], kind: Daemon, arguments: &[&str]) {
        let owned = |words: &[&str]| words.iter().map(|&it| it.to_owned()).collect::<Vec<_>>();
        let like_systemd = owned(&["env", super::allocator_settings()]);
        let command = [
            like_systemd,
            owned(wrapper),
            kind.command(),
            owned(arguments),
        ]
        .concat();
        let first_process = self.with_machine(|machine| {
            machine.start(DAEMON, &command);
            machine.first_process()
        });
        *lock(&self.daemon) = Some(kind);
        let socket = format!("/proc/{first_process}/root/{DAEMON_SOCKET}");
        let listens = poll(DAEMON_LIMIT, || {
            assert!(
                self.daemon_runs(),
                "skep exited on {}:\n{}",
                self.name(),
                self.daemon_log(40)
            );
            UnixStream::connect(&socket).is_ok()
        });
        assert!(
            listens,
            "skep does not listen on {}:\n{}",
            self.name(),
            self.daemon_log(40)
        );
    }

    pub fn daemon_runs(&self) -> bool {
        self.with_machine(|machine| machine.runs(DAEMON))
    }

    /// The daemon's process ID outside the host.
    pub fn daemon_process(&self) -> i32 {
        let process = self.with_machine(|machine| machine.process(DAEMON));
        process.expect("the daemon was started").as_raw()
    }

    /// The folders in the host's `/proc` of all processes that run the program `skep`.
    pub fn skep_processes(&self) -> Vec<String> {
        let program = binary("skep").display().to_string();
        let is_skep = format!("[ $it/exe -ef {program} ]");

        let script = format!("for it in /proc/[0-9]*; do if {is_skep}; then echo $it; fi; done");
        self.shell(&script).lines()
    }

    pub fn engine_process(&self) -> i32 {
        let process = self.with_machine(|machine| machine.process(ENGINE));
        process.expect("the engine was started").as_raw()
    }

    /// Sends a signal to the daemon. Waits for its end if the signal ends it.
    pub fn kill_daemon(&self, signal: Signal) {
        let ends = self.signal(DAEMON, signal);
        if ends {
            // The next boot does not start it again.
            *lock(&self.daemon) = None;
        }
    }

    /// The last lines of the daemon's log.
    pub fn daemon_log(&self, lines: usize) -> String {
        power::tail(&self.names, DAEMON, lines)
    }

    /// Makes the engine hang: it accepts connections, but never answers.
    pub fn freeze_engine(&self) {
        self.signal(ENGINE, Signal::SIGSTOP);
    }

    pub fn thaw_engine(&self) {
        self.signal(ENGINE, Signal::SIGCONT);
    }

    /// SIGTERM also stops the containers. SIGKILL leaves them running.
    pub fn kill_engine(&self, signal: Signal) {
        self.signal(ENGINE, signal);
    }

    pub fn start_engine(&self) {
        let command = engine_command(&self.names, self.engine);
        self.with_machine(|machine| machine.start(ENGINE, &command));
        let ready = poll(ENGINE_LIMIT, || {
            let runs = self.with_machine(|machine| machine.runs(ENGINE));
            assert!(
                runs,
                "dockerd exited on {}:\n{}",
                self.name(),
                self.engine_log(20)
            );
            self.engine_answers()
        });
        assert!(
            ready,
            "dockerd does not answer on {}:\n{}",
            self.name(),
            self.engine_log(20)
        );
    }

    /// Makes a program of the tests a subcommand of `docker` on this host.
    pub fn install_docker_plugin(&self, program: &str) {
        let script = r#"mkdir -p "$1" && ln -sf "$2" "$1""#;
        let program = binary(program).display().to_string();

        // This fails on a card that is full, but the link is still there from the first boot.
        self.run(&["sh", "-c", script, "sh", DOCKER_PLUGINS, &program]);
    }

    pub fn engine_answers(&self) -> bool {
        self.engine_returns_ok("/_ping")
    }

    pub fn has_image(&self, reference: &str) -> bool {
        self.engine_returns_ok(&format!("/images/{reference}/json"))
    }

    pub fn engine_log(&self, lines: usize) -> String {
        power::tail(&self.names, ENGINE, lines)
    }

    pub(super) fn power_on(&self) {
        assert!(!self.is_on(), "{} is already on", self.name());
        *lock(&self.machine) = Some(Machine::boot(&self.names));
        self.apply_address();
        if matches!(self.engine, Engine::Newest | Engine::ClassicStore) {
            self.install_docker_plugin("tools/docker-buildx");
        }
        self.start_engine();
        let daemon = *lock(&self.daemon);
        if let Some(kind) = daemon {
            self.start_daemon(kind);
        }
    }

    pub(super) fn stop_services(&self) {
        if self.daemon_runs() {
            self.write_file("/run/skep/machine-stops", b"");
            self.signal(DAEMON, Signal::SIGTERM);
        }
        self.kill_engine(Signal::SIGTERM);

        // This fails on a card that has turned read-only.
        self.run(&["sync", "--file-system", "/var/lib/docker"]);
    }

    pub(super) fn power_off(&self) {
        if let Some(machine) = lock(&self.machine).take() {
            machine.kill();
        }
    }

    fn docker_with_input(&self, arguments: &[&str], input: &[u8]) -> Output {
        let socket = format!("unix://{}", self.engine_socket().display());
        run_with_input(
            &[&["docker", "--host", &socket][..], arguments].concat(),
            input,
        )
    }

    /// Sends a signal. If it ends the program, waits for the end and returns true.
    fn signal(&self, program: &str, signal: Signal) -> bool {
        let ends = !matches!(
            signal,
            Signal::SIGSTOP | Signal::SIGCONT | Signal::SIGHUP | Signal::SIGUSR1 | Signal::SIGUSR2
        );
        self.with_machine(|machine| {
            machine.signal(program, signal);
            if ends {
                machine.wait_end(program);
            }
        });
        ends
    }

    fn engine_returns_ok(&self, path: &str) -> bool {
        self.get_from_engine(path)
            .is_ok_and(|answer| answer.starts_with("HTTP/1.0 200"))
    }

    fn get_from_engine(&self, path: &str) -> std::io::Result<String> {
        let mut stream = UnixStream::connect(self.engine_socket())?;
        stream.set_read_timeout(Some(ANSWER_LIMIT))?;
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        Ok(answer)
    }

    #[track_caller]
    fn with_machine<T>(&self, work: impl FnOnce(&mut Machine) -> T) -> T {
        match lock(&self.machine).as_mut() {
            Some(machine) => work(machine),
            None => panic!("{} is off", self.names.hostname),
        }
    }
}

/// Connects to an unused port. A refused connection also proves that the host is reachable.
pub(super) fn reach_command(address: &str) -> [String; 3] {
    [
        binary("testbox").display().to_string(),
        "reach".to_owned(),
        format!("{address}:9"),
    ]
}

fn engine_command(names: &HostNames, engine: Engine) -> Vec<String> {
    let wrapper = match engine {
        Engine::Installed => Vec::new(),
        Engine::Linux32 => vec!["linux32".to_owned()],
        Engine::Newest | Engine::ClassicStore => {
            let path = std::env::var("PATH").unwrap_or_default();
            vec![
                "env".to_owned(),
                format!("PATH={}:{path}", binary("tools").display()),
            ]
        }
    };
    // The second socket is for the test process, which cannot access the host's /run.
    let outside = format!("unix://{}", names.engine_socket().display());
    let group = format!("/{}", names.namespace);
    let words = [
        "dockerd",
        "--host",
        "unix:///run/docker.sock",
        "--host",
        &outside,
    ];
    // The hosts share this machine's control groups, so each host needs its own subtree.
    let groups = [
        "--cgroup-parent",
        &group,
        "--exec-opt",
        "native.cgroupdriver=cgroupfs",
    ];
    let store: &[&str] = match engine {
        Engine::Newest => &["--feature", "containerd-snapshotter=true"],
        Engine::ClassicStore => &["--feature", "containerd-snapshotter=false"],
        Engine::Installed | Engine::Linux32 => &[],
    };

    let words = words.iter().chain(&groups).chain(store);
    wrapper
        .into_iter()
        .chain(words.map(|&word| word.to_owned()))
        .collect()
}

/// Ignores poisoned locks: the test has already failed, and the lab must be removed.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
