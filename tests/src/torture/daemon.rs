//! One daemon of a loopback cluster, with its process, folder and log.

use std::fs::{File, OpenOptions};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use super::client::Client;
use super::engine::FakeDocker;
use crate::hosts::{allocator_settings, binary};

const PORT: u16 = 7373;

#[derive(Debug)]
pub struct Daemon {
    name: String,
    address: String,
    folder: PathBuf,
    engine: FakeDocker,
    /// The address of an engine that the daemon uses instead.
    real_engine: Option<String>,
    /// Environment variables of the process, such as those of the disk shim.
    environment: Vec<(String, String)>,
    /// Further options for `setpriv`.
    privileges: &'static [&'static str],
    process: Option<Child>,
}

impl Daemon {
    pub fn new(name: &str, ip: &str, folder: &Path) -> Daemon {
        let folder = folder.join(name);
        std::fs::create_dir_all(&folder).expect("the test can write to the cluster's folder");
        let engine = FakeDocker::start(&folder.join("docker.sock"));
        Daemon {
            name: name.to_owned(),
            address: format!("{ip}:{PORT}"),
            folder,
            engine,
            real_engine: None,
            environment: Vec::new(),
            privileges: &[],
            process: None,
        }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn address(&self) -> &str {
        &self.address
    }

    pub fn folder(&self) -> &Path {
        &self.folder
    }

    pub fn data_folder(&self) -> PathBuf {
        self.folder.join("data")
    }

    /// The size of its database.
    pub fn stored_bytes(&self) -> u64 {
        let database = self.data_folder().join("store/db");
        std::fs::metadata(database).map_or(0, |it| it.len())
    }

    pub fn process_id(&self) -> u32 {
        self.process.as_ref().expect("the daemon runs").id()
    }

    /// The most memory that the process has used.
    pub fn peak_memory_bytes(&self) -> u64 {
        let process = self.process_id();
        let status = std::fs::read_to_string(format!("/proc/{process}/status")).expect("it runs");
        let number = status
            .split_whitespace()
            .skip_while(|it| *it != "VmHWM:")
            .nth(1);
        number
            .and_then(|it| it.parse::<u64>().ok())
            .expect("the kernel prints KiB")
            << 10
    }

    /// The CPU time of the process, and the bytes that it has written to disks. 0 after its end.
    pub fn cpu_and_written(&self) -> (Duration, u64) {
        let id = self.process.as_ref().map_or(0, Child::id);
        let read = |file| std::fs::read_to_string(format!("/proc/{id}/{file}")).unwrap_or_default();
        let ticks: u64 = read("stat")
            .split(' ')
            .skip(13)
            .take(2)
            .flat_map(str::parse::<u64>)
            .sum();
        let written = read("io")
            .lines()
            .find_map(|it| it.strip_prefix("write_bytes: ")?.parse().ok());
        (Duration::from_millis(10 * ticks), written.unwrap_or(0))
    }

    pub fn socket(&self) -> PathBuf {
        self.folder.join("run/skep.sock")
    }

    pub fn client(&self) -> Client {
        Client::of(&self.socket())
    }

    pub fn set_environment(&mut self, name: &str, value: &str) {
        self.environment.push((name.to_owned(), value.to_owned()));
    }

    pub fn use_engine(&mut self, address: &str) {
        self.real_engine = Some(address.to_owned());
    }

    /// Its agent can then change neither routes nor the firewall. This needs root.
    pub fn forbid_network_changes(&mut self) {
        self.privileges = &["--bounding-set=-net_admin", "--inh-caps=-net_admin"];
    }

    /// Does not wait until the daemon answers.
    pub fn start(&mut self) {
        assert!(!self.runs(), "{} is already running", self.name);
        let stdout = open_log(&self.log_file());
        let stderr = stdout
            .try_clone()
            .expect("a file descriptor can be duplicated");
        let engine = self.real_engine.clone();
        let engine = engine.unwrap_or_else(|| self.engine.address());

        // The kernel kills the daemon if the test process is killed.
        let process = Command::new("setpriv")
            .args(self.privileges)
            .args(["--pdeathsig", "KILL", "--"])
            .args(["env", allocator_settings()])
            .arg(binary("skep"))
            .arg("daemon")
            .arg("--data-dir")
            .arg(self.data_folder())
            .arg("--run-dir")
            .arg(self.folder.join("run"))
            .args(["--docker", &engine])
            .envs(self.environment.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::null())
            .stdout(stdout)
            .stderr(stderr)
            .spawn()
            .unwrap_or_else(|error| panic!("cannot run `setpriv` of util-linux: {error}"));
        self.process = Some(process);
    }

    /// Like `kill -9`. The daemon may have exited already.
    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            // Fails if the process has exited already.
            drop(process.kill());
            process.wait().expect("a child can be waited for");
        }
    }

    pub fn runs(&mut self) -> bool {
        self.process.is_some() && self.exit_status().is_none()
    }

    /// The exit status, if the daemon has exited by itself.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        let process = self.process.as_mut()?;
        process
            .try_wait()
            .expect("the status of a child can be read")
    }

    pub fn listens(&self) -> bool {
        UnixStream::connect(self.socket()).is_ok()
    }

    /// The whole log since the cluster was created.
    pub fn log(&self) -> String {
        let bytes = std::fs::read(self.log_file()).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    fn log_file(&self) -> PathBuf {
        self.folder.join("log")
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        self.kill();
    }
}

fn open_log(path: &Path) -> File {
    OpenOptions::new()
        .create(true)
        .append(true)
        .open(path)
        .unwrap_or_else(|error| panic!("cannot write {}: {error}", path.display()))
}
