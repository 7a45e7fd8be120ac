//! The commands of a life. The owner says yes to every question, as people do.

use super::steps::Which;
use super::view::{board_named, list};
use super::{Life, Played};
use crate::below;
use anyhow::{Context as _, ensure};
use common::node::Role;
use tests::cluster::text;
use tests::hosts::{Daemon, Host, Output};

const BOARDS_MAX: usize = 5;
/// The owner has only the words of a question. These name a loss.
const LOSSES: [&str; 4] = [
    "lacks the last changes",
    "this deletes",
    "nowhere else",
    "gives up the data",
];
/// These words name a second writer.
const SHARING: &str = "would both write to";

#[derive(Clone, Copy)]
pub(super) enum Admission {
    Join(Role),
    Rejoin,
}

impl<'a> Life<'a> {
    pub(super) fn init(&mut self) {
        let host = self.boot_next_board();
        let command = format!("init --no-doctor --advertise-addr {}", host.address());
        assert!(type_on(host, &command).is_ok(), "there is no cluster");
    }

    pub(super) fn join(&mut self, role: Role) -> Played {
        ensure!(self.boards.len() < BOARDS_MAX, "there are enough boards");
        self.manager()?;

        let host = self.boot_next_board();
        self.outsiders.insert(host.index(), Admission::Join(role));
        self.admit_outsiders();
        Ok(())
    }

    /// The token is in a file, so that no printed command has it.
    pub(super) fn admit_outsiders(&mut self) {
        let Ok(manager) = self.manager() else {
            return;
        };

        for host in self.running_hosts() {
            let (command, role) = match self.outsiders.get(&host.index()) {
                Some(Admission::Join(role)) => ("join --no-doctor --token", *role),
                Some(Admission::Rejoin) => ("rejoin --manager-token", Role::Manager),
                None => continue,
            };
            let token = manager.skep(&["join-token", "-q", &role.to_string()]);
            host.write_file(&format!("/root/{role}-token"), token.stdout.as_bytes());

            let line = format!("{command} \"$(cat {role}-token)\" {}", manager.address());
            if type_on(host, &line).is_ok() {
                self.outsiders.remove(&host.index());
            }
        }
    }

    pub(super) fn deploy(&mut self, stack: &str) -> Played {
        let compose = self.file.text(stack, &self.ledger.journal);
        self.manager()?
            .write_file("/root/compose.yml", compose.as_bytes());
        eprintln!("# {:?}", self.file);

        let prune = if self.file.version.is_multiple_of(3) {
            " --prune"
        } else {
            ""
        };
        self.type_command(&format!("stack deploy {stack}{prune}"))
    }

    pub(super) fn back_up(&mut self) -> Played {
        let manager = self.manager()?;
        let repository = self.lab.folder().join("backups");

        if repository.exists() {
            type_on(manager, "backup run");
        } else {
            manager.write_file("/root/passphrase", b"the passphrase of a test");
            let setup = "backup setup --schedule off --passphrase-file passphrase";
            type_on(manager, &format!("{setup} {}", repository.display()));
        }
        Ok(())
    }

    /// Types one of the commands that `skep why` prints.
    pub(super) fn follow_remedy(&mut self) -> Played {
        let services = self.database_services();
        let diagnoses = Vec::from_iter(services.iter().flat_map(|it| self.query(&["why", it])));
        let commands: Vec<&str> = diagnoses
            .iter()
            .flat_map(|it| list(it, "Findings"))
            .flat_map(|it| list(it, "Remedies"))
            .filter_map(|it| text(it, "Command").strip_prefix("skep "))
            .collect();
        ensure!(!commands.is_empty(), "skep prints no remedy");

        let position = below(&mut self.random, commands.len());
        self.type_remedy(commands[position])
    }

    pub(super) fn fill_in(&self, command: &str, which: Which) -> String {
        command
            .replace("NODE", self.lab.host(self.board(which)).name())
            .replace("VOLUME", self.file.rows)
            .replace("SERVICE", &format!("shop_{}", self.file.database))
    }

    pub(super) fn restore_snapshot(&mut self, volume: &str, position: usize) -> Played {
        let id = self.snapshot_at(volume, position)?;
        self.type_command(&format!("snapshot restore {volume} {id}"))
    }

    pub(super) fn remove_snapshot(&mut self, position: usize) -> Played {
        let id = self.snapshot_at(self.file.rows, position)?;
        self.type_command(&format!("snapshot rm {id}"))
    }

    fn snapshot_at(&self, volume: &str, position: usize) -> anyhow::Result<String> {
        let snapshots = self.query(&["snapshot", "ls", volume]);
        let found = snapshots.iter().cycle().nth(position);
        Ok(text(found.context("skep lists no snapshot")?, "ID").to_owned())
    }

    /// Types a command, without the word `skep`. As in the simulation, the owner does not wait for
    /// its effect.
    pub(super) fn type_command(&mut self, command: &str) -> Played {
        self.manager()?;

        // An agreement must not excuse an earlier loss.
        let removals = ["volume rm", "snapshot rm", "node rm"];
        let is_removal = removals.iter().any(|it| command.starts_with(it));
        if is_removal {
            self.check_rows();
        }

        let removes_copy = command.contains("--node")
            && command != self.fill_in("volume rm --node NODE VOLUME", Which::Primary);

        let manager = self.manager()?;
        let output = type_on(manager, &with_flags(manager, command));
        self.ledger.may_share |= output.stderr.contains(SHARING);

        if output.is_ok()
            && let Some(board) = command
                .strip_prefix("node rm --force ")
                .and_then(board_named)
        {
            self.unplug(board);
            self.boards.remove(&board);
        }

        // This command asks nothing, because it names the loss itself.
        let is_given_up = output.is_ok() && command.starts_with("volume rm") && !removes_copy;
        if is_given_up && command.contains("--forget") {
            self.ledger.give_up_writers();
        }
        if is_given_up || is_removal && LOSSES.iter().any(|it| output.stderr.contains(it)) {
            self.wait_for_view();
            self.excuse_what_is_gone();
        }

        // The last command in a refusal is its remedy.
        if !output.is_ok()
            && let Some(remedy) = output
                .stderr
                .rsplit('`')
                .find_map(|it| it.strip_prefix("skep "))
            && (remedy.starts_with("volume ") || remedy.starts_with("snapshot "))
            && self.random.below(2) == 0
        {
            return self.type_remedy(remedy);
        }
        Ok(())
    }

    fn type_remedy(&mut self, command: &str) -> Played {
        eprintln!("# skep suggests `skep {command}`");
        let number = self.random.below(30);

        if command == "stack deploy" {
            self.deploy("shop")
        } else if let Some(volume) = command.strip_prefix("snapshot ls ") {
            self.restore_snapshot(volume, number as usize)
        } else {
            self.type_command(&self.fill_in(command, Which::Number(number)))
        }
    }

    fn boot_next_board(&mut self) -> &'a Host {
        self.last_board += 1;
        self.boards.insert(self.last_board);
        self.lab.power_on(self.last_board);

        let host = self.lab.host(self.last_board);
        host.load_image(&self.image);
        host.start_daemon(Daemon::Full);
        host
    }
}

/// Adds `--yes` and `--detach` if the command has them.
fn with_flags(host: &Host, command: &str) -> String {
    let help = host.shell(&format!("skep {command} --help")).stdout;
    let flags = [" --yes", " --detach"]
        .into_iter()
        .filter(|it| help.contains(it));
    format!("{command}{}", String::from_iter(flags))
}

/// Prints the command with its questions and errors, but no line with a token.
fn type_on(host: &Host, command: &str) -> Output {
    eprintln!("skep {command}    # on {}", host.name());
    let output = host.shell(&format!("timeout 60 skep {command}"));

    for line in output.stderr.lines().filter(|it| !it.contains("SKEP-")) {
        eprintln!("#   {line}");
    }
    if !output.is_ok() {
        eprintln!("#   exit code {}", output.code);
    }
    output
}
