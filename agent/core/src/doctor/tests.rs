//! A healthy Raspberry Pi, and the verdict after each change of one fact.

use super::facts::{Clock, Cluster, Disk, File, Network, Uplink};
use super::firewall::Firewall;
use super::*;
use common::doctor::Link;
use common::node::NodeKind;
use expect_test::expect;

type Change = fn(&mut Facts);

fn uplink() -> Uplink {
    Uplink {
        device: "eth0".to_owned(),
        address: [10, 0, 0, 1].into(),
        subnet: "10.0.0.0/24".parse().unwrap(),
        mtu: 1_500,
    }
}

/// Commands that `--fix` runs have the prefix `$`, and the others `#`.
fn describe(check: &Check) -> String {
    let prompt = if check.fix.is_automatic { '$' } else { '#' };

    let mut text = format!("{} {}: {}\n", check.outcome, check.topic, check.text);
    for command in &check.fix.commands {
        text += &format!("  {prompt} {command}\n");
    }
    if !check.fix.advice.is_empty() {
        text += &format!("  - {}\n", check.fix.advice);
    }
    text
}

fn healthy() -> Facts {
    Facts {
        kind: NodeKind::Full,
        daemon: Daemon::Running,
        engine: engine("20.10.24+dfsg1"),
        kernel: Kernel {
            release: "6.6.31+rpt-rpi-v8".to_owned(),
            modules: installed_without(&[]),
            has_memory_cgroup: true,
            cmdline: cmdline("console=tty1 rootwait\n"),
        },
        clock: Clock {
            time_service: Some(TimeService::Synchronized),
            offset_millis: Some(-60_000),
        },
        uplink: Some(uplink()),
        cluster: Cluster {
            is_member: true,
            networks: vec![Network {
                name: "back".parse().unwrap(),
                subnet: "10.192.0.0/20".parse().unwrap(),
            }],
            ..Cluster::default()
        },
        firewall: Some(Firewall::default()),
        links: vec![link(2, Some(1_500)), link(3, None)],
        routes: vec![
            route("eth0", "10.0.0.0/24"),
            route("docker0", "172.17.0.0/16"),
            route("tun0", "10.0.0.0/8"),
        ],
        wifi: wifi(Some(false), true),
        voltage: Some(Voltage::Normal),
        disks: vec![Disk {
            folder: "/var/lib/docker".to_owned(),
            free_bytes: 4 << 30,
            total_bytes: 32 << 30,
        }],
    }
}

fn engine(version: &str) -> Option<Engine> {
    let version = version.to_owned();
    Some(Engine::Running { version })
}

fn installed_without(names: &[&'static str]) -> Modules {
    let missing = names.iter().copied().collect();
    Modules::Installed { missing }
}

fn cmdline(content: &str) -> Option<File> {
    Some(File {
        path: "/boot/firmware/cmdline.txt".to_owned(),
        content: content.to_owned(),
    })
}

fn link(host: u8, path_mtu: Option<u32>) -> Link {
    Link {
        address: [10, 0, 0, host].into(),
        blocked: Vec::new(),
        tunnel_micros: None,
        encrypted_micros: None,
        path_mtu,
    }
}

fn route(device: &str, subnet: &str) -> Route {
    Route {
        device: device.to_owned(),
        subnet: subnet.parse().unwrap(),
    }
}

fn ufw(rule: &str) -> Option<Firewall> {
    Some(Firewall {
        iptables: format!("-P INPUT DROP\n-A ufw-before-input -j ufw-user-input\n{rule}"),
        firewalld: None,
        has_ufw_profile: true,
    })
}

fn firewalld(rule: &str) -> Option<Firewall> {
    Some(Firewall {
        firewalld: Some(rule.to_owned()),
        ..Firewall::default()
    })
}

fn wifi(saves_power: Option<bool>, has_network_manager: bool) -> Option<WiFi> {
    Some(WiFi {
        saves_power,
        has_network_manager,
    })
}

/// Returns the check that each change causes. It must cause exactly one.
fn verdicts(changes: &[Change]) -> String {
    let before = judge(&healthy());

    let mut text = String::new();
    for change in changes {
        let mut facts = healthy();
        change(&mut facts);

        let mut checks = judge(&facts);
        checks.retain(|it| !before.contains(it));
        assert_eq!(checks.len(), 1, "after {text}: {checks:#?}");
        text += &describe(&checks[0]);
    }
    text
}

#[test]
fn a_healthy_machine_passes_all_checks() {
    let text: String = judge(&healthy()).iter().map(describe).collect();
    expect![[r#"
        ok daemon: runs, and is a member of a cluster
        ok engine: Docker Engine 20.10.24+dfsg1
        ok kernel: Linux 6.6.31+rpt-rpi-v8 has all modules
        ok cgroups: memory limits work
        ok clock: synchronized with a time server
        ok firewall: neither ufw nor firewalld needs a rule for skep
        ok mtu: packets of 1500 bytes arrive
        ok subnets: none overlap
        ok wi-fi: power saving is off
        ok power: the voltage is normal
        ok disk: 4GiB free in /var/lib/docker
    "#]]
    .assert_eq(&text);
}

#[test]
fn a_fact_that_is_not_available_is_neither_a_fault_nor_a_success() {
    expect![[r#"
        skipped engine: cannot use the socket of Docker Engine: run with sudo
        skipped kernel: Linux 6.6.31+rpt-rpi-v8 has no list of its modules
        skipped clock: `timedatectl` does not answer
        skipped firewall: `iptables -S` fails, or takes too long
        skipped wi-fi: cannot read the power saving mode: install `iw`
    "#]]
    .assert_eq(&verdicts(&[
        |it| it.engine = None,
        |it| it.kernel.modules = Modules::Unknown,
        |it| it.clock = Clock::default(),
        |it| it.firewall = None,
        |it| it.wifi = wifi(None, true),
    ]));
}

#[test]
fn an_active_firewall_gets_the_commands_that_open_it() {
    expect![[r#"
        warning firewall: ufw has no rule for skep's ports, so it may block other nodes
          $ sudo ufw prepend allow from 10.0.0.0/24 to any app skep
          $ sudo ufw prepend allow from 100.64.0.7 to any app skep
        warning firewall: ufw has no rule for skep's ports, so it may block other nodes
          $ sudo ufw prepend allow from 10.0.0.0/24 to any port 4000 proto tcp
          $ sudo ufw prepend allow from 10.0.0.0/24 to any port 7374 proto tcp
          $ sudo ufw prepend allow from 10.0.0.0/24 to any port 4000 proto udp
          $ sudo ufw prepend allow from 10.0.0.0/24 to any port 7374:7376 proto udp
        warning firewall: ufw has no rule for skep's ports, so it may block other nodes
          # sudo ufw prepend allow from ADDRESS to any app skep
          - replace ADDRESS with that of each machine that will join
        warning firewall: firewalld has no rule for skep's ports, so it may block other nodes
          $ sudo firewall-cmd --permanent --add-rich-rule='rule family=ipv4 source address=10.0.0.0/24 port port=7373-7374 protocol=tcp accept'
          $ sudo firewall-cmd --permanent --add-rich-rule='rule family=ipv4 source address=10.0.0.0/24 port port=7373-7376 protocol=udp accept'
          $ sudo firewall-cmd --permanent --zone=trusted --add-interface=vxskep --add-interface=vxskep-sealed --add-interface=wgskep
          $ sudo firewall-cmd --reload
    "#]]
    .assert_eq(&verdicts(&[
        |it| {
            it.firewall = ufw("");
            it.cluster.peers = [[10, 0, 0, 2].into(), [100, 64, 0, 7].into()].into();
        },
        |it| {
            it.firewall = ufw("");
            it.cluster.manager_port = Some(4000);
        },
        |it| {
            it.firewall = ufw("");
            it.uplink = Some(Uplink {
                subnet: "203.0.113.0/24".parse().unwrap(),
                ..uplink()
            });
        },
        |it| it.firewall = firewalld("tcp dport 22 accept"),
    ]));
}

#[test]
fn a_firewall_with_a_rule_for_skep_is_no_fault() {
    for firewall in [
        ufw("-A ufw-user-input -s 10.0.0.0/24 -p tcp -m multiport --dports 7373:7374 -j ACCEPT"),
        firewalld("ip saddr 10.0.0.0/24 tcp dport 7373-7374 accept"),
    ] {
        let facts = Facts {
            firewall,
            ..healthy()
        };
        assert_eq!(judge(&facts), judge(&healthy()));
    }
}

#[test]
fn faults_of_the_daemon_and_the_engine() {
    expect![[r#"
        problem daemon: skep-agent is not running
          $ sudo systemctl start skep-agent
          - if it stops again, see `journalctl -u skep-agent`
        problem daemon: this manager waits for its unlock key
          # sudo skep unlock
        problem engine: Docker Engine is not installed
          $ sudo apt-get update && sudo apt-get install -y --no-remove docker.io
        problem engine: Docker Engine is not running
          $ sudo systemctl start docker
        warning engine: Docker Engine is slow, so tasks start late
          - `skep top` shows the load; if that is low, the SD card may be worn out
        problem engine: Docker Engine does not respond
          # sudo systemctl restart docker
          - this restarts all containers; see `journalctl -u docker` first
        problem engine: no permission
        problem engine: Docker Engine 19.03.15 is too old: skep needs 20.10 or later
          # sudo apt-get update && sudo apt-get upgrade
          - this restarts all containers; if there is no newer engine, install docker-ce
        warning engine: with Docker Engine 26.1.2, containers that are only on internal networks cannot resolve names
          # sudo apt-get update && sudo apt-get upgrade
          - this restarts all containers; if there is no newer engine, install docker-ce
    "#]].assert_eq(&verdicts(&[
        |it| {
            it.daemon = Daemon::Stopped;
            it.kind = NodeKind::AgentOnly;
        },
        |it| it.daemon = Daemon::Locked,
        |it| it.engine = Some(Engine::NotInstalled),
        |it| it.engine = Some(Engine::Stopped),
        |it| it.engine = Some(Engine::Busy),
        |it| it.engine = Some(Engine::Hanging),
        |it| {
            let reason = "no permission".to_owned();
            it.engine = Some(Engine::Unusable { reason });
        },
        |it| it.engine = engine("19.03.15"),
        |it| it.engine = engine("26.1.2"),
    ]));
}

#[test]
fn only_some_engines_have_broken_dns() {
    for (version, is_broken) in [
        ("23.0.10", false),
        ("23.0.11", true),
        ("23.0.18", true),
        ("24.0.9", false),
        ("25.0.4", false),
        ("25.0.5", true),
        ("25.0.17", true),
        ("25.0.18", false),
        ("26.0.0-rc1", true),
        ("26.1.2", true),
        ("26.1.3", false),
        ("29.0.1", false),
        ("dev", false),
    ] {
        let finding = of_engine(&engine(version).unwrap());
        let expected = is_broken.then(|| Finding::EngineWithBrokenDns(version.to_owned()));
        assert_eq!(finding, expected);
    }
}

#[test]
fn faults_of_the_kernel() {
    expect![[r#"
        warning kernel: networks may not work with Linux 4.19.66-v7+: skep needs 5.10 or later
          - upgrade the operating system
        warning kernel: the kernel has no WireGuard, so encrypted networks are slow
          - use a kernel with CONFIG_WIREGUARD
        problem kernel: Linux 6.6.31+rpt-rpi-v8 lacks modules that networks need: nft_masq, wireguard
          # sudo apt-get update && sudo apt-get install -y --no-remove --reinstall linux-image-6.6.31+rpt-rpi-v8
          - a kernel that is not from your distribution must be built with these modules
        problem kernel: Linux 5.15.0-1049-raspi lacks modules that networks need: vxlan
          $ sudo apt-get update && sudo apt-get install -y --no-remove linux-modules-extra-5.15.0-1049-raspi
        problem kernel: an upgrade has removed the modules of the running Linux 6.6.31+rpt-rpi-v8, so networks may not start
          # sudo reboot
        problem kernel: the kernel has no VXLAN support
        warning cgroups: the memory control group is off, so memory limits have no effect
          $ sudo sed -i.bak '1 s/\s*$/ cgroup_enable=memory cgroup_memory=1/' /boot/firmware/cmdline.txt
          - then reboot
        warning cgroups: the memory control group is off, so memory limits have no effect
          # sudo reboot
          - /boot/firmware/cmdline.txt already turns it on
        warning cgroups: the memory control group is off, so memory limits have no effect
          $ sudo sed -i.bak '1 s/\s*$/ cgroup_enable=memory cgroup_memory=1/' /boot/firmware/cmdline.txt
          - then reboot
        warning cgroups: the memory control group is off, so memory limits have no effect
          - add `cgroup_enable=memory cgroup_memory=1` to the kernel's command line, then reboot
    "#]].assert_eq(&verdicts(&[
        |it| it.kernel.release = "4.19.66-v7+".to_owned(),
        |it| it.kernel.modules = installed_without(&["wireguard"]),
        |it| it.kernel.modules = installed_without(&["nft_masq", "wireguard"]),
        |it| {
            it.kernel.release = "5.15.0-1049-raspi".to_owned();
            it.kernel.modules = installed_without(&["vxlan"]);
        },
        |it| {
            let missing = ["vxlan"].into();
            it.kernel.modules = Modules::Replaced { missing };
        },
        |it| it.cluster.network_error = Some("the kernel has no VXLAN support".to_owned()),
        |it| it.kernel.has_memory_cgroup = false,
        |it| {
            it.kernel.has_memory_cgroup = false;
            it.kernel.cmdline = cmdline("rootwait cgroup_enable=memory\n");
        },
        |it| {
            it.kernel.has_memory_cgroup = false;
            it.kernel.cmdline = cmdline("rootwait\ncgroup_enable=memory\n");
        },
        |it| {
            it.kernel.has_memory_cgroup = false;
            it.kernel.cmdline = None;
        },
    ]));
}

#[test]
fn faults_of_the_clock() {
    expect![[r#"
        warning clock: the clock is not synchronized: certificates, schedules and the times of logs depend on it
          $ sudo apt-get update && sudo apt-get install -y --no-remove systemd-timesyncd
        warning clock: the clock is not synchronized: certificates, schedules and the times of logs depend on it
          - no time server has answered yet: check the internet connection, and port 123/udp
        problem clock: the clock differs from the leader's by 61 s
          - this clock is synchronized, so correct that of the leader
        problem clock: the clock differs from the leader's by 3600 s
          $ sudo timedatectl set-ntp true
    "#]].assert_eq(&verdicts(&[
        |it| it.clock.time_service = Some(TimeService::NotInstalled),
        |it| it.clock.time_service = Some(TimeService::Waiting),
        |it| it.clock.offset_millis = Some(61_000),
        |it| {
            it.clock.offset_millis = Some(-3_600_000);
            it.clock.time_service = Some(TimeService::Disabled);
        },
    ]));
}

#[test]
fn faults_of_the_network() {
    expect![[r#"
        problem mtu: packets of 1400 bytes reach 10.0.0.3, but those of 1500 are lost, which stalls downloads
          # sudo ip link set dev eth0 mtu 1400
          - this lasts until the next boot: set the MTU in the network's configuration too, or fix the switch or VPN that drops large packets
        problem subnets: the network back (10.192.0.0/20) overlaps with 10.192.0.0/16 on wg0
          - create the network back again, with another `--subnet`
        problem subnets: the network back (10.192.0.0/20) overlaps with 10.192.8.0/24 on br-5f0e3c1a9b7d
          # sudo docker network rm 5f0e3c1a9b7d
          - if you need that network, create it again with another `--subnet`
        problem subnets: Docker's bridge br-5f0e3c1a9b7d (10.0.0.0/16) overlaps with 10.0.0.0/24 on eth0, so some packets go the wrong way
          # sudo docker network rm 5f0e3c1a9b7d
          - if you need that network, create it again with another `--subnet`
        problem subnets: Docker's bridge docker0 (172.17.0.0/16) overlaps with 172.17.5.0/24 on br-lan, so some packets go the wrong way
          - set `bip` in /etc/docker/daemon.json to an address such as 192.168.200.1/24 in a free subnet, and run `sudo systemctl restart docker`
        warning wi-fi: eth0 saves power, which delays heartbeats, so the node may be marked as down
          $ sudo iw dev eth0 set power_save off
          $ printf '[connection]\nwifi.powersave = 2\n' | sudo tee /etc/NetworkManager/conf.d/wifi-powersave-off.conf
        warning wi-fi: eth0 saves power, which delays heartbeats, so the node may be marked as down
          $ sudo iw dev eth0 set power_save off
          $ echo 'ACTION=="add", SUBSYSTEM=="net", ENV{DEVTYPE}=="wlan", RUN+="/usr/sbin/iw dev $name set power_save off"' | sudo tee /etc/udev/rules.d/81-wifi-powersave-off.rules
    "#]].assert_eq(&verdicts(&[
        |it| it.links = vec![link(2, Some(1_492)), link(3, Some(1_400))],
        |it| it.routes.push(route("wg0", "10.192.0.0/16")),
        |it| it.routes.push(route("br-5f0e3c1a9b7d", "10.192.8.0/24")),
        |it| it.routes.push(route("br-5f0e3c1a9b7d", "10.0.0.0/16")),
        |it| it.routes.push(route("br-lan", "172.17.5.0/24")),
        |it| it.wifi = wifi(Some(true), true),
        |it| it.wifi = wifi(Some(true), false),
    ]));
}

#[test]
fn faults_of_the_hardware() {
    expect![[r#"
        problem power: the voltage is too low, which slows the node down and can damage its SD card
          - use the official power supply and a short cable, and give USB disks their own supply
        warning power: the voltage has been too low since the last boot
          - use the official power supply and a short cable, and give USB disks their own supply
        problem disk: the disk of /var/lib/docker is almost full: 1GiB of 32GiB are free
          # sudo apt-get clean
          # sudo docker builder prune --force
          - these only delete caches; `skep image prune --all` on a manager removes unused images, and `sudo du -xhd2 /var` shows what else takes the space
    "#]].assert_eq(&verdicts(&[
        |it| it.voltage = Some(Voltage::Low),
        |it| it.voltage = Some(Voltage::WasLow),
        |it| it.disks[0].free_bytes = 1 << 30,
    ]));
}

#[test]
fn link_local_routes_are_no_overlap() {
    let mut facts = healthy();
    for device in ["docker0", "br-5f0e3c1a9b7d", "veth1a2b3c4"] {
        facts.routes.push(route(device, "169.254.0.0/16"));
    }
    assert_eq!(judge(&facts), judge(&healthy()));
}
