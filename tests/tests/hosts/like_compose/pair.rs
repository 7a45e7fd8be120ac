//! Two hosts with the same project, one under Docker Compose and one under skep.

use super::differences::{Difference, Table};
use super::facts::{Facts, Probes, Side, Tool};
use std::time::{Duration, Instant};
use tests::cluster::WAIT_LIMIT;
use tests::hosts::{Daemon, Host, Lab, Signal};
use tests::images::{self, Image};
use tests::registry::Registry;

const PROJECTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/projects");
const BUSYBOX: &str = "/bin/busybox";

/// The image of all services. It answers with its first argument, and has a shell.
pub(super) fn application(reference: &str, version: &str) -> Image {
    let commands = "cat find id rm stat timeout touch wget".split(' ');
    let base = images::testbox(reference).installed(BUSYBOX);

    commands
        .fold(base, |it, name| it.link(&format!("/bin/{name}"), BUSYBOX))
        .link("/bin/sh", BUSYBOX)
        .layer("/version", version)
        .entrypoint(&["/testbox", "answer"])
        .command(&["anonymous", "80"])
}

/// Boots the hosts. A [`Pair`] takes the last two, so the first of three can be a registry.
pub(super) fn boot(project: &str, hosts: usize) -> Lab {
    let image = application("app:1", "1").archive();
    Lab::with_image(&format!("like-compose-{project}"), hosts, &image)
}

pub(super) struct Pair<'a> {
    lab: &'a Lab,
    compose: Side<'a>,
    skep: Side<'a>,
    table: Table,
    /// The differences that aren't in the table.
    unexpected: Vec<Difference>,
}

/// Something that has happened on both hosts, and must be compared.
#[must_use]
pub(super) struct Event<'p, 'a> {
    pair: &'p mut Pair<'a>,
    name: &'static str,
}

impl<'a> Pair<'a> {
    pub(super) fn new(lab: &'a Lab, project: &'static str, probes: Probes) -> Pair<'a> {
        let count = lab.hosts().count();
        let compose = lab.host(count - 1);
        let skep = lab.host(count);

        let add_address = ["ip", "addr", "add", "fd00::fe/64", "dev", "br0", "nodad"];
        lab.run_outside(&add_address).ok();
        for host in [compose, skep] {
            add_ipv6_addresses(host);
            host.shell(&format!("cp -r {PROJECTS}/{project} .")).ok();
        }

        compose.install_docker_plugin("docker-compose");
        skep.start_daemon(Daemon::Full);
        skep.skep(&["init", "--no-doctor", "--advertise-addr", skep.address()])
            .ok();

        Pair {
            lab,
            compose: Side::new(lab, compose, Tool::Compose, project, probes),
            skep: Side::new(lab, skep, Tool::Skep, project, probes),
            table: Table::read(project),
            unexpected: Vec::new(),
        }
    }

    pub(super) fn use_registry(&mut self, registry: &'a Registry<'a>) {
        for side in [&mut self.compose, &mut self.skep] {
            registry.docker_login(side.host).ok();
            side.registry = Some(registry);
        }
        registry.skep_login(self.skep.host).ok();
    }

    /// Runs a script in the project's directory on both hosts, to prepare the next event.
    pub(super) fn run(&self, script: &str) {
        self.prepare(script, script);
    }

    /// Like [`Pair::run`], with a script for each host.
    pub(super) fn prepare(&self, for_compose: &str, for_skep: &str) {
        self.compose.shell(for_compose).ok();
        self.skep.shell(for_skep).ok();
    }

    pub(super) fn deploy(&mut self, name: &'static str) -> Event<'_, 'a> {
        self.command(name, "up -d", "stack deploy --yes")
    }

    pub(super) fn down(&mut self) {
        let remove = format!("stack rm {}", self.skep.project);
        self.command("down", "down", &remove)
            .expect(&[("containers left", "0")]);
    }

    /// Runs `docker compose` and `skep` with these arguments.
    pub(super) fn command(
        &mut self,
        name: &'static str,
        of_compose: &str,
        of_skep: &str,
    ) -> Event<'_, 'a> {
        self.cause(name, |side| {
            let command = match side.tool {
                Tool::Compose => format!("docker compose {of_compose}"),
                Tool::Skep => format!("skep {of_skep}"),
            };
            side.shell(&command).ok();
        })
    }

    /// Runs a script in which `container SERVICE` prints the ID of the service's container.
    pub(super) fn event(&mut self, name: &'static str, script: &str) -> Event<'_, 'a> {
        // If it fails on one host only, the comparison shows that.
        self.cause(name, |side| drop(side.shell(script)))
    }

    pub(super) fn restart_engines(&mut self) -> Event<'_, 'a> {
        self.cause("engine-restart", |side| {
            side.host.kill_engine(Signal::SIGTERM);
            side.host.start_engine();
        })
    }

    pub(super) fn reboot(&mut self) -> Event<'_, 'a> {
        let lab = self.lab;
        self.cause("reboot", |side| {
            lab.shut_down(side.host.index());
            lab.power_on(side.host.index());
            add_ipv6_addresses(side.host);
        })
    }

    /// Fails if a difference isn't in the table, or if the table has one that doesn't exist.
    pub(super) fn finish(self) {
        let unexpected = Vec::from_iter(self.unexpected.iter().map(ToString::to_string)).join("\n");
        assert!(
            unexpected.is_empty(),
            "skep differs from Compose. Fix it, or add it to the table:\n{unexpected}"
        );
        self.table.assert_all_were_found();
    }

    /// Whether it is no use waiting for a difference to end.
    fn knows(&self, difference: &Difference) -> bool {
        self.table.has(difference) || self.unexpected.iter().any(|it| it.fact == difference.fact)
    }

    fn cause(&mut self, name: &'static str, act: impl Fn(&Side<'a>) + Sync) -> Event<'_, 'a> {
        self.on_both(|side| {
            side.before_event(name);
            act(side);
        });
        Event { pair: self, name }
    }

    fn on_both<T: Send>(&mut self, work: impl Fn(&mut Side<'a>) -> T + Sync) -> [T; 2] {
        std::thread::scope(|scope| {
            let of_compose = scope.spawn(|| work(&mut self.compose));
            let of_skep = work(&mut self.skep);
            [of_compose.join().expect("it works under Compose"), of_skep]
        })
    }
}

impl Event<'_, '_> {
    /// Waits until Compose has these facts, and skep has the same facts as Compose.
    pub(super) fn expect(self, expected: &[(&str, &str)]) {
        let Event { pair, name } = self;
        let is_expected = |facts: &Facts| {
            let mut expected = expected.iter();
            expected.all(|(fact, value)| facts.get(*fact).is_some_and(|it| it == value))
        };

        let deadline = Instant::now() + WAIT_LIMIT;
        loop {
            // An observation takes time, and one that began early may have met a restart.
            let is_last = Instant::now() >= deadline;
            let [of_compose, of_skep] = pair.on_both(|side| side.observe());
            let differences = Difference::all(name, &of_compose, &of_skep);

            let are_all_known = differences.iter().all(|it| pair.knows(it));
            let has_settled = is_expected(&of_compose) && are_all_known;
            if !has_settled && !is_last {
                std::thread::sleep(Duration::from_secs(1));
                continue;
            }

            assert!(
                is_expected(&of_compose),
                "after {name}, Compose should have {expected:?}, but has {of_compose:#?}"
            );
            for difference in differences {
                if !pair.table.mark_found(&difference) {
                    pair.unexpected.push(difference);
                }
            }
            return;
        }
    }
}

/// Like most hosts with IPv6, it gets several addresses. Clients use the one that the kernel would
/// not choose for a reply.
fn add_ipv6_addresses(host: &Host) {
    let number = host.index();
    let script = format!(
        "ip addr add fd00::{number}/64 dev eth0 nodad preferred_lft 0
         ip addr add fd00::1:{number}/64 dev eth0 nodad"
    );
    host.shell(&script).ok();
}
