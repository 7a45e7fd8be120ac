//! Runs one Compose file with Postgres under Docker alone, and under skep on one to three boards,
//! through the accidents of a home. For each, it prints the longest time without a confirmed row,
//! and how many confirmed rows are lost. A power cut drops all that is not synced.
//!
//! `deploy/dev/bench accidents` runs it. It needs Postgres, busybox and `docker-compose`.
//! `SKEP_BENCH_SETUP` selects the setups whose name contains it.

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::{Duration, Instant};
use tests::bench::shop::{Journal, SELECT_ROWS};
use tests::cluster::{form, rows, skep, text};
use tests::database::Database;
use tests::hosts::{Host, Lab};

const AUTOMATIC: &str = "{every: 2s, failover: auto, failover_after: 45s}";
const CARD_MEBIBYTES: u32 = 4_000;
const SWITCH_REBOOT: Duration = Duration::from_secs(20);
/// After this time, the application counts as down. It is enough for an automatic failover.
const ANSWER_LIMIT: Duration = Duration::from_secs(75);
const RECOVERY_LIMIT: Duration = Duration::from_secs(400);

struct Setup {
    name: &'static str,
    boards: usize,
    /// Without managers, Docker runs the file alone.
    managers: usize,
    standby: &'static str,
}

const SETUPS: [Setup; 5] = [
    Setup {
        name: "Docker",
        boards: 1,
        managers: 0,
        standby: "false",
    },
    Setup {
        name: "1 board",
        boards: 1,
        managers: 1,
        standby: "false",
    },
    Setup {
        name: "2 boards",
        boards: 2,
        managers: 2,
        standby: "true",
    },
    Setup {
        name: "3 boards, 1 manager",
        boards: 3,
        managers: 1,
        standby: "true",
    },
    Setup {
        name: "3 managers, auto",
        boards: 3,
        managers: 3,
        standby: AUTOMATIC,
    },
];

/// The boards have letters. `D` has the data, `A` is a manager, and `B` is the third one.
#[derive(Debug, Clone, Copy)]
enum Accident {
    Crash,
    Reboot,
    SwitchReboot,
    DeadManager,
    CrashWithDeadManager,
    Blackout { returning: &'static str },
}

struct Bench<'a> {
    lab: Lab,
    setup: &'a Setup,
    journal: Journal,
    lost: BTreeSet<String>,
}

fn main() {
    let filter = std::env::var("SKEP_BENCH_SETUP").unwrap_or_default();
    let image = Database::Postgres.image().archive();

    eprintln!("| Setup | Accident | Longest gap | Rows lost |\n|---|---|---|--:|");
    for setup in SETUPS.iter().filter(|it| it.name.contains(&filter)) {
        let mut bench = Bench::start(setup, &image);

        for accident in accidents(setup.boards) {
            let gap = bench.play(accident);
            let lost = bench.count_newly_lost();
            eprintln!(
                "| {} | {} | {gap} | {lost} |",
                setup.name,
                accident.describe()
            );
        }
    }
}

fn accidents(boards: usize) -> Vec<Accident> {
    let mut all = vec![Accident::Crash, Accident::Reboot, Accident::SwitchReboot];
    if boards > 1 {
        all.extend([Accident::DeadManager, Accident::CrashWithDeadManager]);
    }

    let subsets = ["D", "D A", "A", "D A B", "D B", "A B", "B"]
        .into_iter()
        .take((1 << boards) - 1);
    all.extend(subsets.map(|returning| Accident::Blackout { returning }));
    all
}

impl Accident {
    fn describe(self) -> String {
        match self {
            Accident::Crash => "Postgres crashes".to_owned(),
            Accident::Reboot => "D reboots".to_owned(),
            Accident::SwitchReboot => "the switch reboots".to_owned(),
            Accident::DeadManager => "A dies".to_owned(),
            Accident::CrashWithDeadManager => "A is dead, and Postgres crashes".to_owned(),
            Accident::Blackout { returning } => format!("blackout; back: {returning}"),
        }
    }
}

impl Bench<'_> {
    fn start<'a>(setup: &'a Setup, image: &[u8]) -> Bench<'a> {
        let name = format!("accidents-{}-{}", setup.boards, setup.managers);
        let lab = Lab::with_cards(&name, setup.boards, CARD_MEBIBYTES);
        lab.load_image(image);

        let journal = Journal::create(&lab);
        let compose = journal.compose_file(setup.standby);
        lab.host(1).write_file("/root/shop.yml", compose.as_bytes());

        if setup.managers == 0 {
            lab.host(1)
                .shell("docker-compose -p shop -f shop.yml up -d")
                .ok();
        } else {
            form(&lab, setup.managers);

            // The data goes to the last board, so that the only manager is another one.
            skep(
                &lab,
                &format!("volume create --node rasp{} shop_rows", setup.boards),
            )
            .ok();
            skep(&lab, "stack deploy -q -c /root/shop.yml shop").ok();
        }

        let bench = Bench {
            lab,
            setup,
            journal,
            lost: BTreeSet::new(),
        };
        bench.recover();
        bench
    }

    /// Returns the longest gap, or the advice of the status if the application stays down.
    fn play(&self, accident: Accident) -> String {
        let first_row = self.journal.confirmed().len() - 1;
        self.cause(accident);

        let result = if self.answers_within(ANSWER_LIMIT) {
            format!("{:.1} s", self.longest_gap(first_row))
        } else {
            format!("down{}", self.advice())
        };
        self.recover();
        result
    }

    fn cause(&self, accident: Accident) {
        let lab = &self.lab;
        let home = self.home();

        let mut boards = vec![home.index()];
        boards.extend((1..=self.setup.boards).filter(|it| *it != home.index()));

        let crash = || {
            home.shell(
                "kill -KILL $(docker inspect -f '{{.State.Pid}}' $(docker ps -qf name=shop.db))",
            )
            .ok()
        };
        match accident {
            Accident::Crash => drop(crash()),
            Accident::Reboot => {
                lab.shut_down(home.index());
                lab.power_on(home.index());
            }
            Accident::SwitchReboot => {
                lab.cut_all();
                sleep(SWITCH_REBOOT);
                lab.heal_all();
            }
            Accident::DeadManager | Accident::CrashWithDeadManager => {
                lab.power_off(boards[1]);
                sleep(SWITCH_REBOOT);
                if matches!(accident, Accident::CrashWithDeadManager) {
                    crash();
                }
            }
            Accident::Blackout { returning } => {
                lab.cut_all();
                boards.iter().rev().for_each(|it| lab.power_off(*it));

                for (letter, board) in "DAB".chars().zip(boards) {
                    if returning.contains(letter) {
                        lab.power_on(board);
                    }
                }
            }
        }
    }

    /// Turns all boards on, and waits until nothing is left of the accident.
    fn recover(&self) {
        for host in self.lab.hosts().filter(|it| !it.is_on()) {
            self.lab.power_on(host.index());
        }

        if self.setup.managers > 0 {
            self.lab
                .wait_for("the cluster is healthy", RECOVERY_LIMIT, || {
                    skep(&self.lab, "volume update --accept-loss shop_rows");
                    let is_healthy = skep(&self.lab, "status")
                        .stdout
                        .contains("Nothing needs attention");
                    let volumes = skep(&self.lab, "volume ls").stdout;

                    is_healthy && !volumes.contains("incomplete") && !volumes.contains("no report")
                });
        }
        assert!(self.answers_within(RECOVERY_LIMIT), "it stays down");

        let applications = |host: &Host| host.docker(&["ps", "-qf", "name=shop.app"]).lines().len();
        self.lab
            .wait_for("the application is with its data", RECOVERY_LIMIT, || {
                applications(self.home()) == 1
                    && self.lab.hosts().map(applications).sum::<usize>() == 1
            });

        // Accidents are further apart than the half minute in which Linux writes its cache out.
        for host in self.lab.hosts() {
            host.run(&["sync", "--file-system", "/var/lib/docker"]).ok();
        }
    }

    /// Waits for the rows of several seconds, so that a late restart counts too.
    fn answers_within(&self, limit: Duration) -> bool {
        let wanted = self.journal.confirmed().len() + 30;
        let deadline = Instant::now() + limit;

        while self.journal.confirmed().len() < wanted && Instant::now() < deadline {
            sleep(Duration::from_millis(200));
        }
        self.journal.confirmed().len() >= wanted
    }

    fn advice(&self) -> String {
        let statuses = self
            .lab
            .hosts()
            .filter(|it| it.is_on())
            .flat_map(|it| rows(it, &["status"]));
        let mut problems = statuses.filter_map(|it| it["Problems"].get(0).cloned());
        problems
            .next()
            .map_or(String::new(), |it| format!(": `{}`", text(&it, "Command")))
    }

    fn longest_gap(&self, first_row: usize) -> f64 {
        let times: Vec<f64> = self.journal.confirmed()[first_row..]
            .iter()
            .filter_map(|it| it.parse().ok())
            .collect();
        times.windows(2).map(|it| it[1] - it[0]).fold(0.0, f64::max)
    }

    fn count_newly_lost(&mut self) -> usize {
        let lost = self.journal.lost(|| self.select_rows());

        let before = self.lost.len();
        self.lost.extend(lost);
        self.lost.len() - before
    }

    fn select_rows(&self) -> Vec<String> {
        let container = "$(docker ps -qf name=shop.db)";
        let select = format!(r#"docker exec {container} /bin/sh -c "{SELECT_ROWS}""#);

        // Docker refuses `exec` during the pause of a sync.
        let mut attempts = (0..5).map(|_| self.home().shell(&select));
        let output = attempts.find(|it| it.is_ok()).expect("Postgres answers");
        output.lines()
    }

    fn home(&self) -> &Host {
        let runs_database = |it: &&Host| !it.docker(&["ps", "-qf", "name=shop.db"]).ok().is_empty();
        self.lab
            .hosts()
            .find(runs_database)
            .expect("the database runs")
    }
}
