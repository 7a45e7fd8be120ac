//! The commands of a life. The owner says yes to every question, as people do.

use super::accidents::CARD_MEBIBYTES;
use super::file::SOURCES;
use super::history::{Statement, time_after};
use super::ledger::Copies;
use super::steps::Which;
use super::view::{board_named, list};
use super::{Life, Played};
use crate::below;
use anyhow::{Context as _, ensure};
use common::node::Role;
use std::thread::sleep;
use std::time::Duration;
use tests::cluster::text;
use tests::hosts::{Host, Output};

const BOARDS_MAX: usize = 5;
/// The owner has only the words of a question. These name a loss.
const LOSSES: [&str; 4] = [
    "lacks the latest changes",
    "this deletes",
    "nowhere else",
    "gives up the data",
];
/// These words name a second writer.
const SHARING: &str = "would both write to";
/// These words say that a part of the group stays as it is.
const SPLITS: [&str; 2] = ["the standby lacks", "the snapshot lacks"];
/// `skep recover` refuses if the other managers have failed only seconds ago.
const BEFORE_RECOVERY: Duration = Duration::from_secs(15);
const RETURN_ROUNDS: usize = 10;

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

    /// The token is in a file, so that no printed command has it. The owner's files are in `/run`,
    /// because the disk may be bad.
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
            host.write_file(&format!("/run/{role}-token"), token.stdout.as_bytes());

            let line = format!(
                "{command} \"$(cat /run/{role}-token)\" {}",
                manager.address()
            );
            if type_on(host, &line).is_ok() {
                self.outsiders.remove(&host.index());
            }
        }
    }

    pub(super) fn deploy(&mut self, stack: &str) -> Played {
        let compose = self.file.text(stack, &self.ledger.journal);
        self.manager()?
            .write_file("/run/compose.yml", compose.as_bytes());
        eprintln!("# {:?}", self.file);

        let prune = if self.file.version.is_multiple_of(3) {
            " --prune"
        } else {
            ""
        };
        self.type_command(&format!("stack deploy -c /run/compose.yml {stack}{prune}"))
    }

    pub(super) fn back_up(&mut self) -> Played {
        let manager = self.manager()?;
        let repository = self.lab.folder().join("backups");

        if repository.exists() {
            type_on(manager, "backup run");
        } else {
            manager.write_file("/run/passphrase", b"the passphrase of a test");
            let setup = "backup setup --schedule off --passphrase-file /run/passphrase";
            type_on(manager, &format!("{setup} {}", repository.display()));
        }
        Ok(())
    }

    /// The primary and all managers but one die. That one continues the cluster and the data.
    pub(super) fn recover_cluster(&mut self) -> Played {
        self.calm_down();

        let primary = self
            .view
            .primary(self.file.rows)
            .context("there is no primary")?;
        let managers = self.view.managers();
        let standby = self.board(Which::Standby);
        let others = managers
            .iter()
            .filter(|it| **it != primary && self.view.is_ready(**it));
        let survivor = others.max_by_key(|it| **it == standby);
        let survivor = *survivor.context("no other board is a manager")?;
        ensure!(managers.len() > 1, "the quorum would survive");

        let mut lost = managers;
        lost.retain(|it| ![survivor, primary].contains(it));
        lost.push(primary);
        lost.iter().for_each(|it| self.unplug(*it));
        sleep(BEFORE_RECOVERY);

        let output = type_on(self.lab.host(survivor), "recover --yes --quiet");
        self.note_statements("recover", &output);
        self.ledger.history.expect_old_data();

        // Together, the former managers could form a second cluster.
        for board in lost {
            self.power_on(board);
            for _ in 0..RETURN_ROUNDS {
                self.wait(3);
                self.refresh_view();
                if self.view.is_ready(board) {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Types one of the commands that `skep why` prints.
    pub(super) fn follow_remedy(&mut self) -> Played {
        let services = self.database_services();
        let diagnoses = if services.is_empty() {
            // The first deployment may be waiting for its migration.
            self.query(&["why"])
        } else {
            Vec::from_iter(services.iter().flat_map(|it| self.query(&["why", it])))
        };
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
        self.note_statements(command, &output);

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
        let replaces_data = is_given_up || output.is_ok() && command.contains(" --primary ");
        if replaces_data && let Some(volume) = source_in(command) {
            self.note_replacement(volume, Statement::Unknown);
            self.ledger.history.split_group();
        }
        if is_given_up && command.contains("--forget") {
            self.ledger.give_up_writers();
        }
        if is_given_up || is_removal && LOSSES.iter().any(|it| output.stderr.contains(it)) {
            self.wait_for_view();
            self.excuse_what_is_gone(Copies::Lasting);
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

    /// Takes note of what skep has said about a failover or a restore.
    fn note_statements(&mut self, command: &str, output: &Output) {
        let lines = || output.stderr.lines();
        if SPLITS.iter().any(|it| output.stderr.contains(it)) {
            self.ledger.history.split_group();
        }

        // A failover lists its volumes in one line, and states its loss in a later one.
        let failovers = lines().filter(|it| it.contains(" as the primary of "));
        let losses = lines().filter_map(|it| time_after(it, " loses the changes after "));
        for (line, time) in failovers.zip(losses) {
            self.note_for_group(line, Statement::Since(time));
        }

        for line in lines().filter(|it| it.contains(" goes back to ")) {
            if let Some(statement) = self.restored(command, line) {
                self.note_for_group(line, statement);
            }
        }
    }

    /// A backup can't be read here, and a standby can change before it's restored. For these two,
    /// the stated time counts.
    fn restored(&self, command: &str, line: &str) -> Option<Statement> {
        let volume = source_in(line)?;
        let snapshots = list(self.view.volume(volume), "Snapshots");
        let mut immutable = snapshots.filter(|it| it["Kind"] != "standby");

        match immutable.find(|it| command.ends_with(text(it, "ID"))) {
            Some(chosen) => self
                .rows_in_snapshot(chosen, volume)
                .map(Statement::Exactly),
            None => time_after(line, " goes back to ").map(Statement::Since),
        }
    }

    /// `line` lists the volumes that the statement is about.
    fn note_for_group(&mut self, line: &str, statement: Statement) {
        let volume = source_in(line);
        if volume.is_none() || !line.contains("uploads") {
            self.ledger.history.split_group();
        }
        if let Some(volume) = volume {
            self.note_replacement(volume, statement);
        }
    }

    fn note_replacement(&mut self, volume: &str, statement: Statement) {
        self.ledger.history.note(volume, statement);

        if let Some(primary) = self.view.primary(volume)
            && self.is_unreachable(primary)
        {
            self.ledger.history.abandon(volume, primary);
        }
    }

    /// A board without an engine is down too, but its agent can still stop the writers.
    fn is_unreachable(&self, board: usize) -> bool {
        let host = self.lab.host(board);
        let is_silent = || !self.view.is_ready(board) && host.engine_answers();
        !host.is_on() || self.pulled_cables.contains(&board) || is_silent()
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

        let host = self.lab.host(self.last_board);
        host.insert_new_card(CARD_MEBIBYTES);
        self.set_up_card(self.last_board);
        host
    }
}

/// Returns the database's volume that a command or a message names.
fn source_in(text: &str) -> Option<&'static str> {
    let is_named = |source: &&str| text.split([' ', ',']).any(|it| it == *source);
    SOURCES.into_iter().find(is_named)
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
