//! `skep doctor` names the cause of each broken set-up, and the commands that it prints mend it.
//!
//! The firewalls, routes, disks and lost packets are real. The hosts have no systemd and share this
//! machine's kernel, so the other faults are files mounted over `/sys` and `/proc`, and scripts
//! stand in for `systemctl`, `timedatectl`, `iw` and the installation of modules.

use serde_json::Value;
use tests::cluster::{
    WAIT_LIMIT, boot, doctor_reports, form_started, links_work, running, skep, text, wait_running,
};
use tests::hosts::{Clock, Daemon, Host, Lab, Signal};
use tests::terminal::Terminal;

const UFW_PROFILE: &[u8] = include_bytes!("../../../deploy/ufw/skep");
const UFW_IS_CLOSED: &str = "ufw has no rule for skep's ports";
/// sudo may not be installed, and the tests run as root.
const SUDO: &str = r#"sudo() { "$@"; }"#;

/// A fault of `host`, as the program on `observer` reports it.
#[derive(Clone, Copy)]
struct Fault<'a> {
    lab: &'a Lab,
    observer: &'a Host,
    program: &'a str,
    host: &'a Host,
    /// A part of the message.
    cause: &'a str,
}

impl<'a> Fault<'a> {
    /// `skep doctor` runs on the first host.
    fn of(lab: &'a Lab, host: usize, cause: &'a str) -> Fault<'a> {
        Fault {
            lab,
            observer: lab.host(1),
            program: "skep",
            host: lab.host(host),
            cause,
        }
    }

    /// Returns the faults that have the cause, or `None` if the host has not reported.
    fn checks(self) -> Option<Vec<Value>> {
        let reports = doctor_reports(self.observer, self.program);
        let report = reports.iter().find(|it| it["Node"] == self.host.name())?;

        let mut checks = report["Checks"].as_array()?.clone();
        if text(&checks[0], "Text").starts_with("no report") {
            return None;
        }
        checks.retain(|it| matches!(text(it, "Outcome"), "problem" | "warning"));
        checks.retain(|it| text(it, "Text").contains(self.cause));
        Some(checks)
    }

    /// Waits until the fault is reported. Returns the commands, which the table must show too.
    fn commands(self) -> Vec<String> {
        let mut checks = Vec::new();
        self.lab.wait_for(self.cause, WAIT_LIMIT, || {
            checks = self.checks().unwrap_or_default();
            !checks.is_empty()
        });
        let commands: Vec<String> = checks
            .iter()
            .flat_map(|it| it["Commands"].as_array().into_iter().flatten())
            .map(|it| it.as_str().expect("a command is a string").to_owned())
            .collect();

        let table = self.observer.shell(&format!("{} doctor", self.program));
        eprintln!("{}{}", table.stdout, table.stderr);
        for expected in commands.iter().map(String::as_str).chain([self.cause]) {
            assert!(table.stdout.contains(expected), "{expected}");
        }
        if checks.iter().any(|it| it["Outcome"] == "problem") {
            assert_eq!(table.code, 1);
        }
        commands
    }

    fn run_commands(self) {
        run(self.host, &self.commands());
    }

    fn wait_until_gone(self) {
        let what = format!("the end of `{}`", self.cause);
        self.lab
            .wait_for(&what, WAIT_LIMIT, || self.checks() == Some(Vec::new()));
    }

    fn mend(self) {
        self.run_commands();
        self.wait_until_gone();
    }
}

fn run(host: &Host, commands: &[String]) {
    for command in commands {
        host.shell(&format!("{SUDO}; {command}")).ok();
    }
}

fn stand_in(host: &Host, program: &str, script: &str) {
    let path = format!("/usr/local/bin/{program}");
    host.write_file(&path, format!("#!/bin/sh\n{script}\n").as_bytes());
    host.run(&["chmod", "+x", &path]).ok();
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn faults_of_a_machine_outside_a_cluster_are_mended() {
    let lab = Lab::new("doctor-alone", 1);
    let host = lab.host(1);
    stand_in(host, "systemctl", r#"echo "$*" >/run/systemctl"#);

    full_disk(&lab);
    stopped_engine(&lab);
    bridge_in_the_subnet_of_a_vpn(&lab);
    stopped_daemon(&lab);
    no_memory_cgroup(&lab);
    wifi_and_voltage(&lab);
    missing_module(&lab);
    ufw_before_init(&lab);
}

fn full_disk(lab: &Lab) {
    let host = lab.host(1);
    host.shell(
        "mkdir -p /var/lib/skep; mount -t tmpfs -o size=10m disk /var/lib/skep
         mkdir -p /var/lib/skep/apt/archives; mount --bind /var/lib/skep/apt /var/cache/apt
         fallocate -l 9500K /var/cache/apt/archives/old_1_all.deb",
    )
    .ok();

    Fault::of(lab, 1, "the disk of /var/lib/skep is almost full").mend();
    host.shell("umount /var/lib/skep").ok();
}

fn stopped_engine(lab: &Lab) {
    let host = lab.host(1);
    host.kill_engine(Signal::SIGTERM);

    let fault = Fault::of(lab, 1, "Docker Engine is not running");
    fault.run_commands();
    assert_eq!(host.read_file("/run/systemctl"), "start docker");
    host.start_engine();
    fault.wait_until_gone();
}

fn bridge_in_the_subnet_of_a_vpn(lab: &Lab) {
    let script = "docker network create --subnet 172.30.0.0/16 old
                  ip route add 172.30.5.0/24 dev eth0";
    lab.host(1).shell(script).ok();

    Fault::of(
        lab,
        1,
        "(172.30.0.0/16) overlaps with 172.30.5.0/24 on eth0",
    )
    .mend();
}

fn stopped_daemon(lab: &Lab) {
    let host = lab.host(1);
    for (program, daemon) in [("skep-agent", Daemon::Worker), ("skep", Daemon::Full)] {
        let cause = format!("{program} is not running");
        let fault = Fault {
            program,
            ..Fault::of(lab, 1, &cause)
        };

        fault.run_commands();
        assert_eq!(host.read_file("/run/systemctl"), format!("start {program}"));
        host.start_daemon(daemon);
        fault.wait_until_gone();

        if daemon == Daemon::Worker {
            host.kill_daemon(Signal::SIGTERM);
        }
    }
}

fn no_memory_cgroup(lab: &Lab) {
    let host = lab.host(1);
    // The file was edited on Windows.
    host.shell(
        r"mount -t tmpfs cgroups /sys/fs/cgroup; echo cpu io pids >/sys/fs/cgroup/cgroup.controllers
          mount -t tmpfs boot /boot; mkdir /boot/firmware
          printf 'console=tty1 rootwait\r\n' >/boot/firmware/cmdline.txt",
    )
    .ok();

    let fault = Fault::of(lab, 1, "the memory control group is off");
    fault.run_commands();
    assert_eq!(
        host.read_file("/boot/firmware/cmdline.txt"),
        "console=tty1 rootwait cgroup_enable=memory cgroup_memory=1"
    );

    assert_eq!(fault.commands(), ["sudo reboot"]);
    host.shell("umount /sys/fs/cgroup").ok();
    fault.wait_until_gone();
}

fn wifi_and_voltage(lab: &Lab) {
    let host = lab.host(1);
    host.shell(
        "mount -t tmpfs devices /sys/class; cd /sys/class
         mkdir -p net/eth0/phy80211 hwmon/hwmon0 /etc/NetworkManager/conf.d
         echo 1500 >net/eth0/mtu; echo on >/run/power_save
         echo rpi_volt >hwmon/hwmon0/name; echo 1 >hwmon/hwmon0/in0_lcrit_alarm",
    )
    .ok();
    let iw = r#"case "$*" in
        "dev eth0 get power_save") echo "Power save: $(cat /run/power_save)" ;;
        "dev eth0 set power_save off") echo off >/run/power_save ;;
        *) exit 1 ;;
        esac"#;
    stand_in(host, "iw", iw);

    Fault::of(lab, 1, "eth0 saves power").mend();
    assert_eq!(
        host.read_file("/etc/NetworkManager/conf.d/wifi-powersave-off.conf"),
        "[connection]\nwifi.powersave = 2"
    );

    // No command replaces a power supply.
    let fault = Fault::of(lab, 1, "the voltage is too low");
    assert!(fault.commands().is_empty());
    host.write_file("/sys/class/hwmon/hwmon0/in0_lcrit_alarm", b"0\n");
    fault.wait_until_gone();

    host.shell("umount /sys/class").ok();
}

/// Ubuntu for Raspberry Pi has VXLAN in a package that is not installed at first.
fn missing_module(lab: &Lab) {
    const RELEASE: &str = "5.15.0-1049-raspi";
    let host = lab.host(1);
    let list = format!("/lib/modules/{RELEASE}/modules.dep");

    host.shell(&format!(
        "echo {RELEASE} >/run/release; mount --bind /run/release /proc/sys/kernel/osrelease
         mount -t tmpfs modules /sys/module; mkdir /run/upper /run/work
         mount -t overlay -o lowerdir=/lib,upperdir=/run/upper,workdir=/run/work lib /lib"
    ))
    .ok();
    let others = "bridge veth nf_tables nft_ct nft_fib_ipv4 nft_hash nft_masq nft_nat nft_numgen \
        nft_redir nft_reject_ipv4 wireguard"
        .split(' ');
    let lines: String = others.map(|it| format!("kernel/{it}.ko.zst:\n")).collect();
    host.write_file(&list, lines.as_bytes());
    let package = format!("linux-modules-extra-{RELEASE}");
    let install =
        format!(r#"[ "$*" != "install -y --no-remove {package}" ] || echo net/vxlan.ko: >>{list}"#);
    stand_in(host, "apt-get", &install);

    Fault::of(lab, 1, "lacks modules that networks need: vxlan").mend();
}

/// `init` shows only the fault, and on a terminal both `doctor` and `init` offer to mend it.
fn ufw_before_init(lab: &Lab) {
    let host = lab.host(1);
    host.shell("ufw --force enable").ok();
    let fault = Fault::of(lab, 1, UFW_IS_CLOSED);
    let commands = fault.commands();

    let init = host.skep(&["init", "--advertise-addr", host.address()]);
    assert!(init.is_ok(), "{init:?}");
    assert!(init.stderr.contains(&commands[0]), "{init:?}");
    assert!(!init.stderr.contains("Docker Engine"), "{init:?}");

    let terminal = Terminal::open(lab, host, (200, 60));
    for answer in ["", "y"] {
        assert_ne!(fault.checks(), Some(Vec::new()));
        terminal.enter("clear; skep doctor");
        terminal.expect("Run them? [y/N]");
        terminal.enter(answer);
        terminal.expect("client>");
    }
    fault.wait_until_gone();

    host.skep(&["leave", "--force"]).ok();
    host.shell("ufw --force reset; ufw --force enable").ok();
    terminal.enter(&format!(
        "clear; skep init --advertise-addr {}",
        host.address()
    ));
    terminal.expect("Run them? [y/N]");
    terminal.enter("y");
    fault.wait_until_gone();
}

#[test]
#[ignore = "needs root and simulated hosts: run deploy/test"]
fn faults_of_a_running_cluster_are_mended() {
    let lab = boot("doctor", 2);
    let clock = Clock::build(&lab.folder());
    let preload = format!("LD_PRELOAD={}", clock.library.display());
    lab.host(1).start_daemon(Daemon::Full);
    lab.host(2)
        .start_daemon_through(&["env", &preload], Daemon::Worker, &[]);
    form_started(&lab, 1, Daemon::Worker);

    skep(&lab, "network create back").ok();
    let create = "service create --name web --mode global --network back box:1 http 80";
    skep(&lab, create).ok();
    wait_running(&lab, lab.host(1), "web", 2);
    lab.wait_for("all links", WAIT_LIMIT, || links_work(lab.host(1)));

    ufw_on_the_manager(&lab);
    iptables_on_the_worker(&lab);
    firewall_between_the_nodes(&lab);
    lost_large_packets(&lab);
    bridge_in_the_subnet_of_a_network(&lab);
    wrong_clock(&lab, &clock);
    stopped_engine_of_a_worker(&lab);
}

/// The worker keeps its session, but cannot open the stream for `exec`.
fn ufw_on_the_manager(lab: &Lab) {
    let manager = lab.host(1);
    let tasks = running(manager, "web");
    let on_worker = tasks.iter().find(|it| it["Node"] == "rasp2");
    let task = text(on_worker.expect("a global service runs there"), "ID");
    let exec = || manager.skep(&["exec", task, "/testbox", "find", "web"]);
    exec().ok();

    manager.write_file("/etc/ufw/applications.d/skep", UFW_PROFILE);
    manager.shell("ufw allow 22/tcp; ufw --force enable").ok();
    assert!(exec().refused().contains("`skep doctor`"));

    let fault = Fault::of(lab, 1, UFW_IS_CLOSED);
    let commands = fault.commands();
    assert!(commands[0].ends_with("app skep"), "{commands:?}");
    // The worker's report needs no new connection.
    let blocked = Fault::of(lab, 2, "cannot reach rasp1 on 7373/tcp");
    assert!(blocked.commands().is_empty());

    fault.mend();
    exec().ok();
    blocked.wait_until_gone();
}

fn iptables_on_the_worker(lab: &Lab) {
    let rule = "INPUT -p tcp --dport 7374 -j REJECT";
    lab.host(2).shell(&format!("iptables -A {rule}")).ok();

    let fault = Fault::of(lab, 1, "cannot reach rasp2 on 7374/tcp (image copies)");
    assert!(fault.commands().is_empty());
    lab.host(2).shell(&format!("iptables -D {rule}")).ok();
    fault.wait_until_gone();
    assert!(links_work(lab.host(1)));
}

/// The switch drops the packets that match, until `restore_switch` is called.
fn drop_in_switch(lab: &Lab, packets: &str) {
    let chain = format!("chain forward {{ type filter hook forward priority 0; {packets} drop; }}");
    lab.run_outside(&["nft", &format!("table bridge doctor {{ {chain}; }}")])
        .ok();
}

fn restore_switch(lab: &Lab) {
    lab.run_outside(&["nft", "delete table bridge doctor"]).ok();
}

fn firewall_between_the_nodes(lab: &Lab) {
    drop_in_switch(lab, "udp dport 7375");

    let fault = Fault::of(lab, 1, "cannot reach rasp2 on 7375/udp");
    assert!(fault.commands().is_empty());
    restore_switch(lab);
    fault.wait_until_gone();
}

/// The path is like a VPN that adjusts the size of TCP segments, and drops other large packets.
fn lost_large_packets(lab: &Lab) {
    drop_in_switch(lab, "ip protocol != tcp ip length > 1400");

    let faults = [1, 2].map(|host| Fault::of(lab, host, "packets of 1400 bytes reach"));
    // While only one host has the smaller MTU, large TCP segments to it are lost too.
    let commands = faults.map(Fault::commands);
    for (fault, commands) in faults.iter().zip(commands) {
        run(fault.host, &commands);
    }
    for fault in faults {
        fault.wait_until_gone();
    }
    assert!(links_work(lab.host(1)));
}

fn bridge_in_the_subnet_of_a_network(lab: &Lab) {
    skep(lab, "network create --subnet 10.77.0.0/20 spare").ok();
    let create = "docker network create --subnet 10.77.1.0/24 old";
    lab.host(2).shell(create).ok();

    Fault::of(lab, 2, "the network spare (10.77.0.0/20) overlaps").mend();
}

fn wrong_clock(lab: &Lab, clock: &Clock) {
    let offset = clock.library.with_extension("offset");
    let timedatectl = format!(
        r#"case "$*" in
        show) printf 'CanNTP=yes\nNTP=no\nNTPSynchronized=no\n' ;;
        "set-ntp true") dd if=/dev/zero of={} bs=8 count=1 conv=notrunc ;;
        esac"#,
        offset.display()
    );
    stand_in(lab.host(2), "timedatectl", &timedatectl);
    clock.set_days_ahead(1);

    Fault::of(lab, 2, "the clock differs from the leader's by 86").mend();
}

/// A node that is down for this reason still answers.
fn stopped_engine_of_a_worker(lab: &Lab) {
    lab.host(2).kill_engine(Signal::SIGKILL);
    lab.wait_for("rasp2 is down", WAIT_LIMIT, || {
        tests::cluster::status(lab.host(1), "rasp2") == "Down"
    });

    let commands = Fault::of(lab, 2, "Docker Engine is not running").commands();
    assert_eq!(commands, ["sudo systemctl start docker"]);
}
