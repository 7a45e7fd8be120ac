//! Sends the commands of users through the real dispatch, and answers its questions from the world.

use crate::world::World;
use common::cluster::alert::Receiver;
use common::command::{Command, Risks};
use common::secret::Secret;
use common::time::cron::TimeZone;
use common::volume::writers::RunningWriter;
use common::{IdGen, NodeId};
use manager_core::commands::{
    self, Caller, Context, Decided, Facts, NewKeys, Question, Responding, Undecided,
};
use manager_core::requests::RequestError;

impl World {
    /// A user types a command, and says yes to any question. It is lost without a quorum.
    pub(crate) fn execute(&mut self, command: &Command) {
        let mut ids = IdGen::from_seed(self.rng.next_u64());

        if let Some(Ok(decision)) = self.decide_with_consent(command, &mut ids) {
            self.request(decision.changes);
        }
    }

    /// Like the command line, it confirms only if it is asked. Returns `None` without a leader.
    pub(crate) fn decide_with_consent(
        &self,
        command: &Command,
        ids: &mut IdGen,
    ) -> Option<Result<commands::Decision, RequestError>> {
        let mut decided = self.decide(command, Risks::Refuse, ids)?;
        if let Err(Undecided::Unconfirmed { risks }) = decided {
            decided = self.decide(command, Risks::Accept(risks), ids)?;
        }

        Some(decided.map_err(|undecided| match undecided {
            Undecided::Refused(refusal) => refusal,
            Undecided::Unconfirmed { .. } | Undecided::Ask(_) => panic!("{undecided:?}"),
        }))
    }

    /// Commits nothing. Returns `None` without a leader.
    pub(crate) fn decide(
        &self,
        command: &Command,
        risks: Risks,
        ids: &mut IdGen,
    ) -> Option<Decided> {
        let view = self.view()?;
        let responding = self.responding()?;
        let mut facts = Facts::default();

        loop {
            let context = Context {
                view,
                responding: &responding,
                facts: &facts,
                caller: Caller {
                    node: None,
                    risks: &risks,
                },
            };
            match commands::decide(context, command, ids) {
                Err(Undecided::Ask(question)) => self.answer(question, &mut facts),
                decided => return Some(decided),
            }
        }
    }

    pub(crate) fn responding(&self) -> Option<Responding> {
        let leader = self.leader.as_ref()?;
        let managers = self.managers.iter().copied();

        Some(Responding {
            agents: leader.sessions.values().copied().collect(),
            managers: managers
                .filter(|it| self.reaches(leader.node, *it))
                .collect(),
        })
    }

    /// Whether the node's agent would answer a request of the leader.
    pub(crate) fn answers(&self, node: NodeId) -> bool {
        let machine = self.machine(node);
        machine.has_power() && machine.frozen.is_none() && machine.agent.session().is_some()
    }

    fn answer(&self, question: Question, facts: &mut Facts) {
        match question {
            Question::ComposeProjects { name, nodes } => {
                for node in nodes {
                    let answer = self.compose_project(node, &name);
                    facts.compose_projects.insert(node, answer);
                }
            }
            Question::Writers(nodes) => {
                for node in nodes {
                    facts.writers.insert(node, self.other_writers(node));
                }
            }
            Question::TimeZone(name) => {
                let zone = TimeZone {
                    name: "UTC".to_owned(),
                    rule: "UTC0".to_owned(),
                };
                facts.time_zones.insert(name, zone);
            }
            Question::Receiver { kind, url } => {
                let host = String::new();
                facts.receiver = Some(Ok(Receiver { kind, url, host }));
            }
            Question::NewKeys => facts.new_keys = Some(self.new_keys()),

            // The nodes check their disks again when they act, and the simulation plays that.
            Question::CreateVolume { .. } => facts.created_volume = Some(Ok(())),

            // No time passes during a command, so each wait ends in its timeout.
            Question::Reconnect(_) => facts.has_awaited_reconnect = true,
            Question::LastTasks { .. } => facts.has_awaited_last_tasks = true,

            Question::ImageReports
            | Question::Registries(_)
            | Question::AddressInUse(_)
            | Question::NewAuthority => panic!("no simulated command asks {question:?}"),
        }
    }

    fn other_writers(&self, node: NodeId) -> Vec<RunningWriter> {
        let foreign = self.machine(node).engine.foreign.clone();
        foreign.filter(|_| self.answers(node)).unwrap_or_default()
    }

    fn new_keys(&self) -> NewKeys {
        let key = Secret::new(self.now.to_le_bytes().repeat(4));
        NewKeys {
            worker_token: key.clone(),
            manager_token: key.clone(),
            peer_key: key.clone(),
            unlock_key: key,
        }
    }
}
