//! A virtual machine, and commands on it. Each command and its output go to the lab's log.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::command::{self, Output};
use crate::lab::{LIMIT, wait_for};
use crate::qemu::{self, Qemu};

/// A program may discard the input that arrives between its prompt and turning off the echo.
const TYPING_DELAY: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct Machine {
    pub(crate) qemu: Qemu,
    /// The lab's folder.
    pub(crate) lab: PathBuf,
    /// The password of pi, for sudo.
    pub(crate) password: String,
}

impl Machine {
    pub(crate) fn name(&self) -> &str {
        &self.qemu.host_name
    }

    pub(crate) fn address(&self) -> String {
        format!("192.168.1.1{}", self.qemu.number)
    }

    /// Runs a script as root. It ends at the first command that fails.
    pub(crate) fn shell(&self, script: &str) -> Output {
        self.shell_with_input(script, &[])
    }

    pub(crate) fn write_file(&self, path: &str, text: &str) {
        let script = format!("mkdir -p $(dirname {path}); cat >{path}");
        self.shell_with_input(&script, text.as_bytes()).ok();
    }

    fn shell_with_input(&self, script: &str, input: &[u8]) -> Output {
        let started = Instant::now();
        let mut ssh = self.ssh_as_root();
        ssh.arg(format!("set -e -o pipefail; {script}"));

        let mut output = command::run_with_input(&mut ssh, input);
        output.command = format!("{}# {script}", self.name());
        self.log(&output, started);
        output
    }

    /// Logs in as pi, and runs a command in a terminal. Like a user, it types the password and
    /// agrees whenever a program asks. Both outputs are in `stdout`.
    pub(crate) fn type_command(&self, command: &str) -> Output {
        let started = Instant::now();
        let mut child = self
            .ssh()
            .args(["-tt", "-l", "pi", self.name(), command])
            .env("TERM", "dumb")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("timeout from coreutils starts");
        let mut keyboard = child.stdin.take().expect("it is a pipe");
        let mut terminal = child.stdout.take().expect("it is a pipe");

        let mut screen = Vec::new();
        let mut answered_bytes = 0;
        let mut buffer = [0; 4096];
        while let Ok(length @ 1..) = terminal.read(&mut buffer) {
            screen.extend(buffer[..length].iter().filter(|it| **it != b'\r'));
            let news = String::from_utf8_lossy(&screen[answered_bytes..]);
            if let Some(answer) = self.answer(&news) {
                answered_bytes = screen.len();
                std::thread::sleep(TYPING_DELAY);
                writeln!(keyboard, "{answer}").expect("ssh reads its input");
            }
        }

        let mut ended = child.wait_with_output().expect("the child exists");
        let text = String::from_utf8_lossy(&screen).replace(&self.password, "PASSWORD");
        ended.stdout = text.into_bytes();
        let output = Output::new(format!("{}$ {command}", self.name()), &ended);
        self.log(&output, started);
        output
    }

    fn answer(&self, screen: &str) -> Option<&str> {
        let last_line = screen.rsplit('\n').next()?.to_lowercase();
        if last_line.contains("password") && last_line.ends_with(": ") {
            Some(&self.password)
        } else if last_line.ends_with("[y/n] ") {
            Some("y")
        } else if last_line.ends_with("(yes/no/[fingerprint])? ") {
            Some("yes")
        } else {
            None
        }
    }

    fn ssh(&self) -> Command {
        let mut ssh = Command::new("timeout");
        ssh.args(["--foreground", &LIMIT.as_secs().to_string()]);
        ssh.args(["ssh", "-F", "ssh_config"]).current_dir(&self.lab);
        ssh
    }

    /// A login takes seconds under emulation, so all commands of root share one. The path of its
    /// socket is relative, because it must be short.
    fn ssh_as_root(&self) -> Command {
        let mut ssh = self.ssh();
        ssh.args(["-o", "ControlMaster=auto", "-o", "ControlPersist=yes"]);
        ssh.args(["-o", "ControlPath=%n/ssh", self.name()]);
        ssh
    }

    fn log(&self, output: &Output, started: Instant) {
        let seconds = started.elapsed().as_secs_f32();
        let entry = format!("[{seconds:.1} s] {}\n", output.describe());
        let path = self.lab.join("commands.log");
        let log = File::options().create(true).append(true).open(path);
        let written = log.and_then(|mut it| it.write_all(entry.as_bytes()));
        written.expect("the folder is writable");
    }

    pub(crate) fn set_password(&self) {
        let line = format!("pi:{}\n", self.password);
        self.shell_with_input("chpasswd --crypt-method SHA256", line.as_bytes())
            .ok();
    }

    pub(crate) fn boot_id(&self) -> Output {
        self.shell("cat /proc/sys/kernel/random/boot_id")
    }

    /// Waits until systemd has started all units.
    pub(crate) fn wait_booted(&self) {
        wait_for(&format!("{} has booted", self.name()), || {
            let folder = &self.qemu.folder;
            let complaint = fs::read_to_string(folder.join("qemu.log")).unwrap_or_default();
            assert!(qemu::is_running(folder), "QEMU has ended: {complaint}");

            let state = self.shell("systemctl is-system-running --wait").stdout;
            matches!(state.trim(), "running" | "degraded")
        });
    }

    /// Waits for the end of a reboot that began during the given boot.
    pub(crate) fn wait_rebooted(&self, boot_id: &str) {
        wait_for(&format!("{} has rebooted", self.name()), || {
            let current = self.boot_id();
            current.is_ok() && current.ok() != boot_id
        });
        self.wait_booted();
    }

    pub(crate) fn cut_power(&self) {
        qemu::kill(&self.qemu.folder);
    }

    /// Copies what explains a failure.
    pub(crate) fn save_logs(&self, destination: &Path) {
        let folder = &self.qemu.folder;
        let mut text = String::new();
        for log in ["qemu.log", "console.log"] {
            let content = fs::read(folder.join(log)).unwrap_or_default();
            text += &String::from_utf8_lossy(&content);
        }

        let report = "journalctl --no-pager -o short-precise; docker ps --all; ip address; \
            nft list ruleset; skep status; skep stack ps --no-trunc shop";
        text += &command::run(self.ssh_as_root().arg(report)).describe();

        let path = destination.join(format!("{}.log", self.name()));
        fs::write(path, text).expect("the folder is writable");
    }
}
