//! What `skep add` sets up besides the new nodes: managers, standbys and a floating address.
//!
//! All machines join as workers first. So an installation that fails leaves no cluster with two
//! managers, which would need both.

use super::add::Step;
use super::health::{fault, wait_until_healthy};
use super::layout::{Attendance, Candidate, Layout, Member, Newcomer, Proposal, propose};
use super::package::Program;
use crate::commands::address;
use crate::error::CliError;
use crate::terminal::out;
use client::views::NodeView;
use client::{Client, Risks};
use common::command::Command;
use common::command::NodeUpdate;
use common::network::Subnet;
use common::network::floating::FloatingAddress;
use common::node::{NodeKind, Role};
use common::volume::standby::StandbyPolicyUpdate;
use console::Term;
use std::net::{Ipv4Addr, SocketAddr};

/// The machines to which a [`Candidate`] refers.
#[derive(Clone, Copy)]
pub(super) struct Boards<'a> {
    pub(super) nodes: &'a [NodeView],
    pub(super) steps: &'a [Step],
}

/// What the user has chosen.
pub(super) struct SetUp {
    pub(super) proposal: Option<Proposal>,
    pub(super) address: Option<Ipv4Addr>,
}

impl SetUp {
    /// Offers the best layout for the boards, and with it a floating address.
    pub(super) async fn offer(
        &mut self,
        client: &Client,
        boards: Boards<'_>,
        attendance: Attendance,
    ) -> Result<(), CliError> {
        let members = Vec::from_iter(boards.nodes.iter().map(member));
        let newcomers = Vec::from_iter(boards.steps.iter().map(newcomer));
        let Some(proposal) = propose(&members, &newcomers, attendance) else {
            return Ok(());
        };
        if attendance == Attendance::Unattended {
            self.proposal = Some(proposal);
            return Ok(());
        }

        let lan = proposal.lan;
        if is_accepted(&proposal, boards)? {
            self.proposal = Some(proposal);
        }
        if self.address.is_none() && client.addresses().await?.is_empty() {
            self.address = ask_for_address(lan)?;
        }
        Ok(())
    }

    /// Returns its lines of the plan.
    pub(super) fn describe(&self, boards: Boards<'_>) -> Vec<String> {
        let mut lines = Vec::new();
        if let Some(proposal) = &self.proposal {
            lines.push(format!(
                "then promote {} to manager",
                boards.names(proposal)
            ));
            if proposal.layout == Layout::TwoBoards {
                lines.push("then give all data a standby by default".to_owned());
            }
        }

        if let Some(address) = self.address {
            lines.push(format!("then add the floating address {address}"));
        }
        lines
    }

    /// Carries it out, after all machines have joined.
    pub(super) async fn apply(&self, client: &Client, boards: Boards<'_>) -> Result<(), CliError> {
        if let Some(proposal) = &self.proposal {
            let promoted = promote(client, proposal, boards).await;
            promoted.map_err(|it| {
                unfinished(&it, &format!("node promote {}", boards.names(proposal)))
            })?;

            if proposal.layout == Layout::TwoBoards {
                let turn_on = StandbyPolicyUpdate::default();
                let command = Command::SetStandbyPolicy {
                    volume: None,
                    update: Some(turn_on),
                };
                let set = client.execute(&command, Risks::Refuse).await.map(drop);
                set.map_err(|it| unfinished(&it.into(), "volume update --default --standby 1"))?;
            }
        }

        if let Some(address) = self.address {
            let floating = FloatingAddress {
                address,
                uses_node_mac: false,
            };
            let added = address::add(client, floating).await;
            added.map_err(|it| unfinished(&it, "address add ADDRESS"))?;
        }
        Ok(())
    }
}

impl Boards<'_> {
    /// Returns the names of the proposed managers. Before a machine joins, that is its host name.
    fn names(self, proposal: &Proposal) -> String {
        let name = |candidate: &Candidate| match *candidate {
            Candidate::Member(position) => self.nodes[position].name.as_str(),
            Candidate::Newcomer(position) => {
                let step = &self.steps[position];
                step.node_name.as_deref().unwrap_or(&step.name)
            }
        };
        Vec::from_iter(proposal.promoted.iter().map(name)).join(" ")
    }

    /// Returns `None` if it is not certain which node a new machine has become.
    fn node_name(self, candidate: Candidate) -> Option<String> {
        match candidate {
            Candidate::Member(position) => Some(self.nodes[position].name.clone()),
            Candidate::Newcomer(position) => self.steps[position].node_name.clone(),
        }
    }
}

fn member(node: &NodeView) -> Member {
    Member {
        role: node.spec.role,
        address: node.address.parse().ok().map(|it: SocketAddr| it.ip()),
        memory_bytes: node.description.resources.memory_bytes,
        can_manage: node.kind == NodeKind::Full && fault(node).is_none(),
    }
}

fn newcomer(step: &Step) -> Newcomer {
    Newcomer {
        lans: step.machine.lans(),
        memory_bytes: step.machine.memory_bytes(),
        can_manage: step.source.program == Program::Skep,
    }
}

fn is_accepted(proposal: &Proposal, boards: Boards<'_>) -> Result<bool, CliError> {
    out::note(match proposal.layout {
        Layout::ThreeManagers => {
            "\nWith three managers, the cluster goes on if any one board fails."
        }
        Layout::TwoBoards => {
            "\nWith two managers and a standby for all data, `skep recover` replaces a dead board.\n\
             But while one is off, you cannot deploy, and at-most-one services stop."
        }
    });

    let names = boards.names(proposal);
    let question = format!("A manager has all keys of the cluster. Promote {names}? [Y/n] ");
    let answer = out::ask(&question, Term::read_line, "add --role")?;
    Ok(matches!(
        answer.trim().to_lowercase().as_str(),
        "" | "y" | "yes"
    ))
}

/// Asks for a floating address. Only the user can tell which ones the DHCP server leaves alone.
fn ask_for_address(lan: Subnet) -> Result<Option<Ipv4Addr>, CliError> {
    out::note("\nA floating address always leads to a board that works.");
    let question = format!("A free address in {lan}, outside your DHCP range (Enter for none): ");

    loop {
        let line = out::ask(&question, Term::read_line, "add --address")?;
        let answer = line.trim();
        if answer.is_empty() {
            return Ok(None);
        }

        match answer.parse::<Ipv4Addr>() {
            Ok(address) if lan.contains(address.into()) => return Ok(Some(address)),
            Ok(_) | Err(_) => out::note(&format!("{answer} is no address in {lan}")),
        }
    }
}

async fn promote(client: &Client, proposal: &Proposal, boards: Boards<'_>) -> Result<(), CliError> {
    let names: Option<Vec<String>> = proposal
        .promoted
        .iter()
        .map(|it| boards.node_name(*it))
        .collect();
    let Some(names) = names else {
        return Err(CliError::failed(
            "another machine has joined at the same time, so check the names in `skep node ls`",
        ));
    };

    // The first of two promotions would warn of an even number of managers.
    let client = &client.silent();
    let change = NodeUpdate {
        role: Some(Role::Manager),
        ..NodeUpdate::default()
    };
    let nodes = client.nodes(&names).await?.value;
    for name in &names {
        client.update_node(name, &change, Risks::Refuse).await?;
    }

    for node in &nodes {
        wait_until_healthy(client, node, None).await?;
        out::line(&format!("{}: is a manager", node.name))?;
    }
    Ok(())
}

/// Adds to an error how to go on, because `skep add` refuses machines that have joined.
fn unfinished(error: &CliError, arguments: &str) -> CliError {
    CliError::Failed(format!(
        "{error}; the machines have joined, so go on with `skep {arguments}`"
    ))
}
