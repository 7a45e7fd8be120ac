//! The stack with data: a counter in each kind of mount, a SQLite database, a scheduled job, and an
//! autoscaled service.

use crate::checks::eventually;
use crate::{HOSTS, MANAGERS, below};
use anyhow::ensure;
use common::IdGen;
use tests::cluster::{rows, running, text};
use tests::counters::{self, FILE, SHARED, STACK, WITH_PRIMARY};
use tests::hosts::{Host, Lab};
use tests::images::Image;

const MORE_FILE: &str = "/root/more.yml";
const BANK: &str = "data_bank";
const SCHEDULED: &str = "data_minutely";
const AUTOSCALED: &str = "data_elastic";

const MORE: &str = r#"
services:
  # Longer than a deployment and the start of a container, even on a busy machine.
  named: {stop_grace_period: 8s}
  bank:
    image: box:1
    entrypoint: [/busybox, sh, /bank.sh]
    stop_grace_period: 2s
    labels: {revision: "${REVISION}"}
    volumes:
      - /srv/bank:/data
      - {type: bind, source: REPORT, target: /report, bind: {x-volume-policy: none}}
      - {type: bind, source: REPORT.confirmed, target: /confirmed, bind: {x-volume-policy: none}}
    deploy:
      restart_policy: {delay: 1s}
      update_config: {monitor: 1s, failure_action: continue}
      placement: {constraints: ["${CONSTRAINT}"]}
  minutely:
    image: box:1
    command: [exit, "0", "5000"]
    x-schedule: "* * * * *"
  elastic:
    image: box:1
    command: [spin]
    stop_grace_period: 1s
    x-scale: {min: 1, max: 2, cpu: 10%}
    deploy: {resources: {limits: {cpus: "0.02"}}}
"#;

/// Moves money between accounts. At each start, the balances must add up, and the database must
/// have each transfer that it has confirmed.
const BANK_SCRIPT: &str = r#"
sql() { /usr/bin/sqlite3 /data/bank.db "$1"; }
sql "PRAGMA journal_mode = WAL; BEGIN;
     CREATE TABLE IF NOT EXISTS accounts (id INTEGER PRIMARY KEY, balance, transfers);
     INSERT OR IGNORE INTO accounts VALUES (0, 1000, 0), (1, 0, 0), (2, 0, 0); COMMIT;" || exit 1
transfer() {
  sql "BEGIN; UPDATE accounts SET balance = balance - 7, transfers = transfers + 1 WHERE id = 0;
       UPDATE accounts SET balance = balance + 7 WHERE id = 1 + $RANDOM % 2; COMMIT;
       SELECT sum(transfers) FROM accounts;"
}
sum=$(sql "SELECT sum(balance) FROM accounts") && transfers=$(transfer) || exit 1
confirmed=$(/busybox tail -n 1 /confirmed)
[ "$sum" = 1000 ] || echo "the balances add up to $sum" >>/report
[ "$transfers" -gt "${confirmed:-0}" ] || echo "$transfers transfers, after $confirmed" >>/report
echo "start $transfers" >>/report
while /busybox sleep 1; do transfer >>/confirmed; done
"#;

/// Adds this machine's SQLite and a shell.
pub(crate) fn with_sqlite(image: Image) -> Image {
    image
        .installed("/usr/bin/sqlite3")
        .installed("/bin/busybox")
        .link("/busybox", "/bin/busybox")
        .file("/bank.sh", BANK_SCRIPT)
}

#[derive(Debug, Default)]
pub(crate) struct Data {
    revision: u32,
    /// A command may have left the stack in another state than its files describe.
    needs_deployment: bool,
}

impl Data {
    pub(crate) fn deploy(lab: &Lab) -> Data {
        let managers = || lab.hosts().take(MANAGERS);
        counters::prepare(lab, managers());

        let report = counters::report(lab, BANK, 1).display().to_string();
        for file in [report.clone(), format!("{report}.confirmed")] {
            std::fs::write(file, "").expect("the lab's folder is writable");
        }
        let more = MORE.replace("REPORT", &report);
        managers().for_each(|it| it.write_file(MORE_FILE, more.as_bytes()));

        let mut data = Data {
            revision: 0,
            needs_deployment: true,
        };
        data.wait_converged(lab);
        data
    }

    /// Runs a random command on a random manager. None of them may separate a task from its data.
    pub(crate) fn change(&mut self, lab: &Lab, random: &mut IdGen) {
        let host = lab.host(1 + below(random, MANAGERS));
        let line = match below(random, 6) {
            0 | 1 => {
                self.revision += 1;
                self.deployment()
            }
            2 => "skep service scale -d data_absolute=0 data_slots=1".to_owned(),
            3 => format!("skep stack rm -d {STACK}"),
            4 => {
                // The previous tasks still write, because they ignore SIGTERM.
                run(host, &format!("skep stack rm -d {STACK}"));
                self.deployment()
            }
            _ => return,
        };
        self.needs_deployment = true;
        run(host, &line);
    }

    /// The last host is often drained, which would stop the tasks with a primary there.
    fn deployment(&self) -> String {
        let variables = format!(
            "REVISION={} CONSTRAINT=node.hostname!=rasp{HOSTS}",
            self.revision
        );
        format!("env {variables} skep stack deploy -d -q -c {FILE} -c {MORE_FILE} {STACK}")
    }

    pub(crate) fn wait_converged(&mut self, lab: &Lab) {
        if std::mem::take(&mut self.needs_deployment) {
            let host = lab.host(1 + self.revision as usize % MANAGERS);
            eventually(|| {
                ensure!(
                    run(host, &self.deployment()),
                    "the stack cannot be deployed"
                );
                Ok(())
            });
        }

        eventually(|| {
            check_reports(lab);
            self.all_run(lab.host(1))
        });
        check_reports(lab);
    }

    fn all_run(&self, manager: &Host) -> anyhow::Result<()> {
        let why = || manager.skep(&["why"]).stdout;
        for (service, replicas) in WITH_PRIMARY.into_iter().chain([(SHARED, 1), (BANK, 1)]) {
            ensure!(
                running(manager, service).len() == replicas,
                "{service} is down:\n{}",
                why()
            );
        }

        // Its target is so low that the autoscaler must choose the maximum.
        ensure!(
            running(manager, AUTOSCALED).len() == 2,
            "it is not scaled up:\n{}",
            why()
        );
        Ok(())
    }
}

/// Without faults, the scheduled job must have a successful run.
pub(crate) fn schedule_runs(lab: &Lab) {
    let successes = || {
        let events = rows(
            lab.host(1),
            &["events", "--filter", &format!("service={SCHEDULED}")],
        );
        events
            .iter()
            .rfind(|it| text(it, "Action") == "succeed")
            .cloned()
    };
    let before = successes();
    eventually(|| {
        ensure!(successes() != before, "{SCHEDULED} does not run");
        Ok(())
    });
}

/// Lost data does not come back, so this fails at once.
fn check_reports(lab: &Lab) {
    let checked = counters::starts(lab).and_then(|_| counters::starts_of_slot(lab, BANK, 1));
    checked.unwrap_or_else(|error| panic!("{error}"));
}

/// Whether the command was acknowledged. It may take effect even if not.
pub(crate) fn run(host: &Host, line: &str) -> bool {
    if !host.is_on() {
        return false;
    }

    let output = host.shell(&format!("timeout 8 {line}"));
    match output.is_ok() {
        true => eprintln!("  {}: {line}", host.name()),
        false => eprintln!(
            "  {}: {line} (failed) {}",
            host.name(),
            output.stderr.trim()
        ),
    }
    output.is_ok()
}
