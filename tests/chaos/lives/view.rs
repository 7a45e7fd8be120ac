//! What skep lists: the nodes, the copies of the database's volumes, and the problems.

use super::Life;
use super::file::SOURCES;
use super::steps::Which;
use anyhow::Context as _;
use common::WallTime;
use serde_json::Value;
use tests::cluster::{rows, text};
use tests::hosts::Host;

/// While no manager answers, it keeps the last lists.
#[derive(Default)]
pub(super) struct View {
    /// The board on which the owner types.
    pub(super) manager: Option<usize>,
    /// The lists are no older than this.
    pub(super) time: WallTime,
    pub(super) nodes: Vec<Value>,
    pub(super) volumes: Vec<Value>,
    pub(super) problems: Vec<Value>,
}

impl View {
    pub(super) fn volume(&self, name: &str) -> &Value {
        let found = self.volumes.iter().find(|it| it["Name"] == name);
        found.unwrap_or(&Value::Null)
    }

    pub(super) fn primary(&self, volume: &str) -> Option<usize> {
        let holder = list(self.volume(volume), "Holders").find(|it| it["Primary"] == true)?;
        board_named(text(holder, "Node"))
    }

    pub(super) fn is_ready(&self, board: usize) -> bool {
        let mut ready = self.nodes.iter().filter(|it| it["Status"] == "Ready");
        ready.any(|it| board_named(text(it, "Hostname")) == Some(board))
    }

    pub(super) fn managers(&self) -> Vec<usize> {
        let managers = self.nodes.iter().filter(|it| it["ManagerStatus"] != "");
        Vec::from_iter(managers.filter_map(|it| board_named(text(it, "Hostname"))))
    }
}

impl<'a> Life<'a> {
    /// Also checks what the databases have reported since the last view.
    pub(super) fn refresh_view(&mut self) {
        let mut hosts = self.running_hosts();
        hosts.sort_by_key(|it| self.pulled_cables.contains(&it.index()));

        let Some(view) = hosts.into_iter().find_map(view_of_leader) else {
            self.view.manager = None;
            return;
        };
        self.view = view;

        self.ledger.read_journal();
        self.ledger.history.check(&self.view);
    }

    pub(super) fn running_hosts(&self) -> Vec<&'a Host> {
        let hosts = self.boards.iter().map(|it| self.lab.host(*it));
        hosts.filter(|it| it.is_on()).collect()
    }

    pub(super) fn manager(&self) -> anyhow::Result<&'a Host> {
        let board = self.view.manager.context("there is no leader")?;
        Ok(self.lab.host(board))
    }

    /// Returns no rows while there is no leader.
    pub(super) fn query(&self, command: &[&str]) -> Vec<Value> {
        self.manager()
            .map(|it| rows(it, command))
            .unwrap_or_default()
    }

    pub(super) fn database_services(&self) -> Vec<String> {
        let services = self.query(&["service", "ls"]);
        let names = services.iter().map(|it| text(it, "Name").to_owned());
        names.filter(|it| !it.contains("_web")).collect()
    }

    /// Returns the newest board if none has this part.
    pub(super) fn board(&self, which: Which) -> usize {
        let boards = Vec::from_iter(self.boards.iter().copied());
        let listed = |key| list(self.view.volume(self.file.rows), key);

        let copy = match which {
            Which::Primary => listed("Holders").find(|it| it["Primary"] == true),
            Which::Standby => listed("Copies").find(|it| it["State"] == "standby"),
            Which::Snapshot => listed("Snapshots").rfind(|it| it["Kind"] != "standby"),
            Which::Number(number) => return boards[number as usize % boards.len()],
        };
        copy.and_then(|it| board_named(text(it, "Node")))
            .filter(|it| boards.contains(it))
            .unwrap_or(boards[boards.len() - 1])
    }
}

/// skep leaves empty lists out of its JSON.
pub(super) fn list<'a>(object: &'a Value, key: &str) -> std::slice::Iter<'a, Value> {
    object[key]
        .as_array()
        .map(|it| it.iter())
        .unwrap_or_default()
}

pub(super) fn board_named(name: &str) -> Option<usize> {
    name.strip_prefix("rasp")?.parse().ok()
}

/// Returns `None` unless the host is a leader with a quorum, because others may have older lists.
fn view_of_leader(host: &Host) -> Option<View> {
    let ask = |command: &str| {
        let output = host.shell(&format!("timeout 5 skep {command}"));
        let is_current = output.is_ok() && !output.stderr.contains("no quorum");
        is_current.then_some(output.stdout)
    };
    let parse = |json: &str| serde_json::from_str::<Value>(json).expect("skep prints JSON");

    let time = runtime::clock::wall();
    let nodes: Vec<Value> = ask("node ls --format json")?.lines().map(parse).collect();
    let leader = nodes.iter().find(|it| it["ManagerStatus"] == "Leader")?;
    if leader["Hostname"] != host.name() {
        return None;
    }

    let mut volumes = Vec::new();
    for name in ask("volume ls -q")?
        .lines()
        .filter(|it| SOURCES.contains(it))
    {
        let inspected = ask(&format!("volume inspect {name}"))?;
        volumes.push(parse(&inspected)[0].take());
    }

    // Its exit code also tells whether there are problems.
    let status = host.shell("timeout 5 skep status --format json").stdout;
    let status: Value = serde_json::from_str(&status).ok()?;
    Some(View {
        manager: Some(host.index()),
        time,
        nodes,
        volumes,
        problems: list(&status, "Problems").cloned().collect(),
    })
}
