//! A running host: its first process, and the programs that tests start on it.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::command::run;
use super::names::HostNames;
use super::poll;

const BOOT_LIMIT: Duration = Duration::from_secs(20);
const PROGRAM_START_LIMIT: Duration = Duration::from_secs(10);
/// A process on a slow disk may take long to end, even after SIGKILL. systemd gives skep as long.
const PROGRAM_END_LIMIT: Duration = Duration::from_secs(150);
const FREEZER: &str = "/sys/fs/cgroup/freezer";

#[derive(Debug)]
pub(super) struct Machine {
    names: HostNames,
    /// The parent of the host's first process. Holds a pipe to the first process, which ends when
    /// the pipe is closed. So the host stops with the test process.
    parent: Child,
    first_process: Pid,
    programs: BTreeMap<&'static str, Program>,
}

#[derive(Debug)]
struct Program {
    /// `nsenter`, which runs outside the host and waits for the program.
    nsenter: Child,
    process: Pid,
}

impl Machine {
    pub(super) fn boot(names: &HostNames) -> Machine {
        std::fs::create_dir_all(&names.folder).expect("the test can write to the lab's folder");
        remove_if_there(&names.ready_file());
        remove_if_there(&names.engine_socket());
        let words = names.boot_command();
        let mut parent = spawn(&words, Stdio::piped(), &names.log("boot"));
        let ready = poll(BOOT_LIMIT, || {
            let ended = parent
                .try_wait()
                .expect("the status of a child can be read");
            assert!(
                ended.is_none(),
                "{} does not boot:\n{}",
                names.hostname,
                tail(names, "boot", 20)
            );
            names.ready_file().exists()
        });
        assert!(
            ready,
            "{} does not boot:\n{}",
            names.hostname,
            tail(names, "boot", 20)
        );
        let text = std::fs::read_to_string(names.ready_file()).expect("the file exists");
        let first_process = text
            .trim()
            .parse()
            .expect("the first process writes its process ID");
        Machine {
            names: names.clone(),
            parent,
            first_process: Pid::from_raw(first_process),
            programs: BTreeMap::new(),
        }
    }

    pub(super) fn first_process(&self) -> Pid {
        self.first_process
    }

    /// Starts a long-running program on the host. Its output goes to the log with the same name.
    pub(super) fn start(&mut self, name: &'static str, command: &[String]) {
        assert!(
            !self.runs(name),
            "{name} is already running on {}",
            self.names.hostname
        );
        let words = [&nsenter(self.first_process)[..], command].concat();
        let mut nsenter = spawn(&words, Stdio::null(), &self.names.log(name));
        let mut process = None;
        poll(PROGRAM_START_LIMIT, || {
            process = only_child(&nsenter);
            process.is_some()
                || nsenter
                    .try_wait()
                    .expect("the status of a child can be read")
                    .is_some()
        });
        let process = process.unwrap_or_else(|| {
            panic!(
                "{name} did not start on {}:\n{}",
                self.names.hostname,
                self.tail(name, 20)
            )
        });
        self.programs.insert(name, Program { nsenter, process });
    }

    /// The program's process ID outside the host.
    pub(super) fn process(&self, name: &str) -> Option<Pid> {
        self.programs.get(name).map(|program| program.process)
    }

    pub(super) fn runs(&mut self, name: &str) -> bool {
        self.programs.get_mut(name).is_some_and(|program| {
            program
                .nsenter
                .try_wait()
                .expect("the status of a child can be read")
                .is_none()
        })
    }

    pub(super) fn signal(&mut self, name: &str, signal: Signal) {
        assert!(
            self.runs(name),
            "{name} is not running on {}",
            self.names.hostname
        );
        let program = self.programs.get(name).expect("the program runs");
        kill(program.process, signal).expect("the process exists: nothing has waited for it");
        if signal == Signal::SIGCONT {
            // `nsenter` has stopped itself together with the program.
            kill(nsenter_process(&program.nsenter), signal)
                .expect("`nsenter` is a child of this process");
        }
    }

    /// Waits for the end of a program after a signal.
    pub(super) fn wait_end(&mut self, name: &str) -> ExitStatus {
        let program = self
            .programs
            .get_mut(name)
            .expect("the program was started");
        let mut status = None;
        poll(PROGRAM_END_LIMIT, || {
            status = program
                .nsenter
                .try_wait()
                .expect("the status of a child can be read");
            status.is_some()
        });
        let status = status.unwrap_or_else(|| {
            panic!(
                "{name} on {} does not exit:\n{}",
                self.names.hostname,
                self.tail(name, 40)
            )
        });
        self.programs.remove(name);
        status
    }

    /// Kills all processes of the host. Never panics, because it also runs during a panic.
    pub(super) fn kill(mut self) {
        if let Err(error) = kill(self.first_process, Signal::SIGKILL) {
            eprintln!(
                "{}: cannot kill the first process: {error}",
                self.names.hostname
            );
        }
        for program in self.programs.values_mut() {
            // A stopped `nsenter` would never wait for its program, and the kernel keeps the host's
            // first process until then.
            if kill(nsenter_process(&program.nsenter), Signal::SIGCONT).is_ok() {
                wait(&mut program.nsenter);
            }
        }

        // The first process ends after all others.
        poll(PROGRAM_END_LIMIT, || {
            thaw_containers(&self.names.namespace);
            !matches!(self.parent.try_wait(), Ok(None))
        });
        wait(&mut self.parent);
        remove_if_there(&self.names.ready_file());
    }

    pub(super) fn tail(&self, program: &str, lines: usize) -> String {
        tail(&self.names, program, lines)
    }
}

/// The command that enters the namespaces of a host.
pub(super) fn nsenter(first_process: Pid) -> Vec<String> {
    let target = format!("--target={first_process}");
    [
        "nsenter", &target, "--mount", "--uts", "--ipc", "--net", "--pid", "--",
    ]
    .map(str::to_owned)
    .to_vec()
}

/// The last lines of a program's log.
pub(super) fn tail(names: &HostNames, program: &str, lines: usize) -> String {
    let log = names.log(program);
    let Ok(bytes) = std::fs::read(&log) else {
        return String::new();
    };
    let text = String::from_utf8_lossy(&bytes);
    let all: Vec<&str> = text.lines().collect();
    all[all.len().saturating_sub(lines)..].join("\n")
}

fn spawn(words: &[String], stdin: Stdio, log: &Path) -> Child {
    let (program, arguments) = words.split_first().expect("a command has a first word");
    let stdout = open_log(log);
    let stderr = stdout
        .try_clone()
        .expect("a file descriptor can be duplicated");
    Command::new(program)
        .args(arguments)
        .env_remove("DOCKER_HOST")
        .env_remove("SKEP_HOST")
        .stdin(stdin)
        .stdout(stdout)
        .stderr(stderr)
        .spawn()
        .unwrap_or_else(|error| panic!("cannot run {program}: {error}"))
}

fn open_log(path: &Path) -> File {
    OpenOptions::new()
        .create(true)
        .append(true)
        .open(path)
        .unwrap_or_else(|error| panic!("cannot write {}: {error}", path.display()))
}

/// The program that `nsenter` has started. `None` if it has not started yet.
fn only_child(nsenter: &Child) -> Option<Pid> {
    let id = nsenter.id();
    let children = std::fs::read_to_string(format!("/proc/{id}/task/{id}/children")).ok()?;
    children
        .split_whitespace()
        .next()?
        .parse()
        .ok()
        .map(Pid::from_raw)
}

fn nsenter_process(nsenter: &Child) -> Pid {
    Pid::from_raw(
        nsenter
            .id()
            .try_into()
            .expect("process IDs fit into an i32"),
    )
}

fn wait(child: &mut Child) {
    if let Err(error) = child.wait() {
        eprintln!("cannot wait for process {}: {error}", child.id());
    }
}

fn remove_if_there(path: &Path) {
    if path.exists() && std::fs::remove_file(path).is_err() {
        eprintln!("cannot remove {}", path.display());
    }
}

/// With cgroup v1, a frozen process outlives even SIGKILL until it is thawed.
pub(super) fn thaw_containers(namespace: &str) {
    let groups = std::fs::read_dir(Path::new(FREEZER).join(namespace));

    for group in groups.into_iter().flatten().flatten() {
        // This fails for the files beside the groups.
        drop(std::fs::write(group.path().join("freezer.state"), "THAWED"));
    }
}

/// Whether no process runs in the namespace.
pub(super) fn is_empty(namespace: &str) -> bool {
    run(&["ip", "netns", "pids", namespace])
        .stdout
        .trim()
        .is_empty()
}
