//! Simulated hosts: Linux namespaces on this machine, each with its own disk, IP address and Docker
//! Engine.
//!
//! A [`Lab`] is a set of hosts on one Ethernet switch. A test runs commands on a [`Host`], turns
//! its power off, or unplugs its network cable. All functions panic with the output of the failed
//! command. Labs need root. Dropping a `Lab` removes everything, also after a panic. If the test
//! process is killed, its hosts stop, and the next lab with the same name removes the rest.

mod card;
mod clock;
mod command;
mod host;
mod image_cache;
mod names;
mod power;
mod report;
mod slow_engine;
mod sweep;
mod switch;

pub use card::CARD_FILE;
pub use clock::Clock;
pub use command::{Output, allocator_settings, binary, run};
pub use host::{Daemon, Engine, Host};
pub use nix::sys::signal::Signal;
pub use slow_engine::{EngineCall, SlowEngine};
pub use sweep::sweep_orphans;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use image_cache::ImageCache;
use names::LabNames;
use switch::Switch;

/// Most conditions start processes, so long waits check them less often.
const POLL_PERIOD_MIN: Duration = Duration::from_millis(50);
const POLL_PERIOD_MAX: Duration = Duration::from_millis(300);

/// A set of hosts on one switch, numbered from 1. Their names are `rasp1`, `rasp2`, …
#[derive(Debug)]
pub struct Lab {
    names: LabNames,
    switch: Switch,
    hosts: Vec<Host>,
}

impl Lab {
    /// Creates the switch and boots all hosts with their engines.
    pub fn new(name: &str, hosts: usize) -> Lab {
        Lab::with_engines(name, &vec![Engine::default(); hosts])
    }

    /// One host for each engine.
    pub fn with_engines(name: &str, engines: &[Engine]) -> Lab {
        let lab = Lab::turned_off(name, engines);
        lab.power_on_all();
        lab
    }

    /// Every host has an image, given in the format of `docker save`.
    pub fn with_image(name: &str, hosts: usize, archive: &[u8]) -> Lab {
        let lab = Lab::turned_off(name, &vec![Engine::default(); hosts]);
        let cache = ImageCache::of(archive, Engine::default());
        if cache.is_filled() {
            lab.hosts().for_each(|it| cache.copy_to(&it.names));
            lab.power_on_all();
        } else {
            lab.power_on_all();
            lab.load_image(archive);
            cache.fill(&lab.host(1).names);
        }
        lab
    }

    /// Each host has a file system of this size, on which a power cut loses what is not synced.
    pub fn with_cards(name: &str, hosts: usize, mebibytes: u32) -> Lab {
        let lab = Lab::turned_off(name, &vec![Engine::default(); hosts]);
        for host in lab.hosts() {
            card::create(&host.names, mebibytes);
        }

        lab.power_on_all();
        lab
    }

    /// Creates the switch, but boots no host.
    pub fn turned_off(name: &str, engines: &[Engine]) -> Lab {
        let names = LabNames::new(name);
        sweep::claim(&names, engines.len());
        let switch = Switch::build(&names);
        let hosts = (1..)
            .zip(engines)
            .map(|(index, it)| Host::new(names.host(index), *it))
            .collect();
        // From here on, a panic drops the lab and removes everything.
        Lab {
            names,
            switch,
            hosts,
        }
    }

    pub fn host(&self, index: usize) -> &Host {
        let position = index.checked_sub(1).expect("hosts are numbered from 1");
        self.hosts
            .get(position)
            .unwrap_or_else(|| panic!("this lab has no host {index}"))
    }

    pub fn hosts(&self) -> impl Iterator<Item = &Host> {
        self.hosts.iter()
    }

    /// Turns the power off: kills all processes of the host, and its network link goes down.
    pub fn power_off(&self, index: usize) {
        self.switch.lower(&self.host(index).names);
        card::drop_unsynced_data(self.host(index));
        self.host(index).power_off();
    }

    /// Like `poweroff`: stops skep, then Docker Engine with its containers, and then the power.
    pub fn shut_down(&self, index: usize) {
        self.host(index).stop_services();
        self.power_off(index);
    }

    /// Boots a host from its disk. Starts the skep daemon if it ran when the power was turned off.
    pub fn power_on(&self, index: usize) {
        let host = self.host(index);
        card::wait_until_released(&host.names);
        self.switch.plug_in(&host.names);
        host.power_on();
    }

    pub fn power_on_all(&self) {
        self.in_parallel(self.hosts.iter(), |lab, host| lab.power_on(host.index()));
    }

    /// Unplugs the network cable: the host's link goes down.
    pub fn cut(&self, index: usize) {
        self.switch.lower(&self.host(index).names);
    }

    /// All links go down at the same moment, as when the switch reboots.
    pub fn cut_all(&self) {
        self.switch.lower_all();
    }

    /// The address of the switch. It answers probes, but forwards nothing.
    pub fn gateway(&self) -> String {
        self.names
            .switch_address()
            .trim_end_matches("/24")
            .to_owned()
    }

    /// Drops all packets from and to the host, but its link stays up.
    pub fn cut_silently(&self, index: usize) {
        self.switch.isolate(&self.host(index).names);
    }

    /// Drops all packets between two hosts. Both still reach the others.
    pub fn cut_between(&self, one: usize, other: usize) {
        self.switch
            .block(&self.host(one).names, &self.host(other).names);
    }

    pub fn cut_one_way(&self, from: usize, to: usize) {
        self.switch
            .block_one_way(&self.host(from).names, &self.host(to).names);
    }

    /// Drops all packets from and to the host for a time. Returns at once.
    pub fn pause_link(&self, index: usize, length: Duration) {
        self.switch.pause(&self.host(index).names, length);
    }

    /// From now on, the switch drops packets at random.
    pub fn lose_packets(&self, percent: u8) {
        self.switch.lose_packets(percent);
    }

    /// Reverts all network failures of a host.
    pub fn heal(&self, index: usize) {
        let host = self.host(index);
        if host.is_on() {
            self.switch.raise(&host.names);
        }
        for other in self.hosts.iter().filter(|other| other.index() != index) {
            self.switch.unblock(&host.names, &other.names);
        }
    }

    pub fn heal_all(&self) {
        for host in &self.hosts {
            self.heal(host.index());
        }
    }

    /// Runs a command on the lab's network, but outside its hosts, like an external client.
    pub fn run_outside(&self, command: &[&str]) -> Output {
        self.switch.run(command)
    }

    /// Runs a script on the switch, as another machine of the local network. It works in the home
    /// directory of the given host.
    pub fn shell_outside(&self, files_of: &Host, script: &str) -> Output {
        let enter = files_of.enter_without_network();
        let script = format!("cd /root; {script}");

        let mut command = Vec::from_iter(enter.iter().map(String::as_str));
        command.extend(["sh", "-ec", &script]);
        self.run_outside(&command)
    }

    /// Loads an image, in the format of `docker save`, into every engine.
    pub fn load_image(&self, archive: &[u8]) {
        self.in_parallel(self.hosts.iter(), |_, host| host.load_image(archive));
    }

    /// Starts the full daemon on every host.
    pub fn start_daemons(&self) {
        self.in_parallel(self.hosts.iter(), |_, host| host.start_daemon(Daemon::Full));
    }

    /// Waits until `condition` is true. Panics at the limit, and prints the logs of all hosts.
    #[track_caller]
    pub fn wait_for(&self, what: &str, limit: Duration, mut condition: impl FnMut() -> bool) {
        if !poll(limit, &mut condition) {
            report::print(self);
            panic!("timed out after {limit:?}: {what}");
        }
    }

    /// Prints the logs and the state of all hosts.
    pub fn report(&self) {
        report::print(self);
    }

    /// Whether an external client reaches a host.
    pub fn reaches_from_outside(&self, index: usize) -> bool {
        let command = host::reach_command(self.host(index).address());
        self.run_outside(&command.each_ref().map(String::as_str))
            .is_ok()
    }

    /// A folder on this machine's disk, deleted with the lab. The hosts see it at the same path.
    pub fn folder(&self) -> PathBuf {
        self.names.folder()
    }

    /// The prefix of the names of this lab's namespaces and control groups.
    pub fn prefix(&self) -> &str {
        self.names.prefix()
    }

    /// Runs `work` for several hosts in parallel, because it mostly waits for engines.
    fn in_parallel<'a>(
        &'a self,
        hosts: impl Iterator<Item = &'a Host>,
        work: impl Fn(&'a Lab, &'a Host) + Sync,
    ) {
        std::thread::scope(|scope| {
            for host in hosts {
                let work = &work;
                scope.spawn(move || work(self, host));
            }
        });
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        if std::thread::panicking() {
            // A second panic must not prevent the cleanup.
            drop(catch_unwind(AssertUnwindSafe(|| {
                report::print_events(self)
            })));
        }

        for host in &self.hosts {
            host.power_off();
        }
        sweep::remove(&self.names);
    }
}

/// Waits until the condition is true. Returns false at the limit.
fn poll(limit: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let started = Instant::now();
    loop {
        if condition() {
            return true;
        }
        if started.elapsed() >= limit {
            return false;
        }
        std::thread::sleep((started.elapsed() / 4).clamp(POLL_PERIOD_MIN, POLL_PERIOD_MAX));
    }
}
