//! One real worker among the simulated ones. It has a Docker Engine, programs the kernel for all
//! nodes and published ports, and runs a web server that must answer after each phase.

use anyhow::ensure;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tests::hosts::binary;
use tests::images::testbox;
use tests::torture::{Daemon, LoopbackCluster};

pub(super) const NAME: &str = "real";
/// The simulated nodes do not have this image, and this node does not have theirs.
const IMAGE: &str = "real:1";
const ADDRESS: &str = "127.254.0.1";
const PORT: u16 = 8080;
const ANSWER_LIMIT: Duration = Duration::from_secs(2);

pub(super) struct RealWorker {
    pub(super) daemon: Daemon,
    engine: Child,
}

impl RealWorker {
    /// Returns once the web server answers.
    pub(super) fn join(cluster: &mut LoopbackCluster) -> anyhow::Result<RealWorker> {
        let mut daemon = Daemon::new(NAME, ADDRESS, cluster.folder());
        let folder = daemon.folder().display().to_string();
        let socket = format!("unix://{folder}/engine.sock");

        let engine = start_engine(&folder, &socket)?;
        daemon.use_engine(&socket);
        let mut worker = RealWorker { daemon, engine };

        let docker = |arguments: &str| run(Command::new("docker").args(["-H", &socket]), arguments);
        cluster.wait("Docker Engine answers", |_| docker("version").is_ok());
        std::fs::write(format!("{folder}/image"), testbox(IMAGE).archive())?;
        docker(&format!("load -i {folder}/image"))?;

        worker.daemon.start();
        cluster.wait("the worker listens", |_| worker.daemon.listens());

        let manager = &cluster.daemons()[0];
        let token = skep(manager, "join-token -q worker")?;
        let options = format!("--no-doctor --name {NAME} --advertise-addr {ADDRESS}");
        let join = format!("join {options} --token {token} {}", manager.address());
        skep(&worker.daemon, &join)?;

        let create = format!("service create -d --name web -p {PORT}:80 {IMAGE} http 80");
        skep(manager, &create)?;
        cluster.wait("the web server answers", |_| worker.answers());
        Ok(worker)
    }

    pub(super) fn answers(&self) -> bool {
        let call = || -> std::io::Result<bool> {
            let address = std::net::SocketAddr::from(([127, 0, 0, 1], PORT));
            let mut stream = TcpStream::connect_timeout(&address, ANSWER_LIMIT)?;
            stream.set_read_timeout(Some(ANSWER_LIMIT))?;
            stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;

            let mut begin = [0; 4];
            stream.read_exact(&mut begin)?;
            Ok(&begin == b"HTTP")
        };
        call().unwrap_or(false)
    }
}

impl Drop for RealWorker {
    /// The engine stops its containers, and unmounts their folders.
    fn drop(&mut self) {
        self.daemon.kill();

        let engine = nix::unistd::Pid::from_raw(self.engine.id().cast_signed());
        if nix::sys::signal::kill(engine, nix::sys::signal::Signal::SIGTERM).is_ok() {
            drop(self.engine.wait());
        }
    }
}

/// It shares nothing with the machine's own engine, and ends if the benchmark is killed.
fn start_engine(folder: &str, socket: &str) -> std::io::Result<Child> {
    let folders = format!("--data-root {folder}/engine --exec-root {folder}/exec");
    let namespaces =
        "--containerd-namespace skep-scale --containerd-plugins-namespace skep-scale-p";
    let engine = format!("dockerd --host {socket} --pidfile {folder}/pid {folders} {namespaces}");

    Command::new("setpriv")
        .args(["--pdeathsig", "TERM", "--"])
        .args(engine.split(' '))
        .stderr(Stdio::null())
        .spawn()
}

fn skep(daemon: &Daemon, arguments: &str) -> anyhow::Result<String> {
    let mut client = Command::new(binary("skep"));
    run(client.env("SKEP_HOST", daemon.socket()), arguments)
}

/// Returns what the program has printed. An error leaves out the arguments, which may be a token.
fn run(program: &mut Command, arguments: &str) -> anyhow::Result<String> {
    let output = program.args(arguments.split(' ')).output()?;

    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{errors}");
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}
