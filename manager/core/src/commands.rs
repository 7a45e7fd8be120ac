//! Decides a user's command: the changes that carry it out, and what the user must confirm first.
//!
//! [`decide`] is the only path from a command to changes, in the manager and in the simulation.
//! Some commands depend on what only a node or a registry knows. For those, it stops with a
//! [`Question`]; the caller adds the answer to the [`Facts`], and calls it again.

mod facts;
mod images;
mod keys;
mod nodes;
mod reported_risks;
mod services;
mod stacks;
mod volumes;

pub use facts::{Facts, NewKeys, Question};
pub use images::newer_images;

use crate::requests::replications::{self, Proposal};
use crate::requests::{self, RequestError, configs, networks, risks, schedule, snapshots};
use crate::state::State;
use crate::state::alerts::AlertChange;
use crate::state::change::Change;
use crate::state::dashboard::DashboardChange;
use crate::status::ClusterView;
use common::cluster::alert::Receiver;
use common::command::{Command, Receipt, Reply, Risks};
use common::image::registry::RegistryLogin;
use common::network::floating::FloatingAddress;
use common::{IdGen, Name, NodeId};
use std::collections::BTreeSet;

/// Everything that a decision reads, besides the command.
#[derive(Debug, Clone, Copy)]
pub struct Context<'a> {
    pub view: ClusterView<'a>,
    pub responding: &'a Responding,
    pub facts: &'a Facts,
    pub caller: Caller<'a>,
}

/// Where a command comes from, and what its user has confirmed.
#[derive(Debug, Clone, Copy)]
pub struct Caller<'a> {
    /// The node on which the user has run the command.
    pub node: Option<NodeId>,
    pub risks: &'a Risks,
}

/// The nodes that the leader is in contact with right now. The state learns of a failure later.
#[derive(Debug, Clone, Default)]
pub struct Responding {
    /// The nodes whose agents have a session.
    pub agents: BTreeSet<NodeId>,
    /// The managers that answer in Raft.
    pub managers: BTreeSet<NodeId>,
}

/// The result of a command.
#[derive(Debug, Default)]
pub struct Decision {
    /// They must be committed together or not at all.
    pub changes: Vec<Change>,
    /// What the user must confirm before that.
    /// The confirmation quotes each risk, so its text must not change unless the risk does.
    pub risks: Vec<String>,
    /// These follow the risks, and have the figures that change all the time, such as an age.
    pub details: Vec<String>,
    /// The answer to the user, after the commit.
    pub receipt: Receipt,
    /// The user is warned if these changes make the failure of a node worse. That takes a while to
    /// compute, so it is left to the caller.
    pub changes_to_forecast: Vec<Change>,
}

/// Why there is no decision to commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Undecided {
    Refused(RequestError),
    Unconfirmed { risks: Vec<String> },
    Ask(Question),
}

pub type Decided<T = Decision> = Result<T, Undecided>;

/// Returns a decision whose changes fit the state, and whose risks the user has accepted.
pub fn decide(context: Context<'_>, command: &Command, ids: &mut IdGen) -> Decided {
    let decision = dispatch(context, command, ids)?;
    context.state_after(&decision.changes)?;

    let is_accepted = |risk: &String| context.caller.risks.accepts(risk);
    if !decision.risks.iter().all(is_accepted) {
        let risks = [decision.risks, decision.details].concat();
        return Err(Undecided::Unconfirmed { risks });
    }
    Ok(decision)
}

fn dispatch(context: Context<'_>, command: &Command, ids: &mut IdGen) -> Decided {
    let view = context.view;
    let state = view.state;

    let decision = match command {
        // Services.
        Command::CreateService {
            spec,
            resolve_image,
        } => services::create(context, spec, *resolve_image, ids)?,
        Command::UpdateService {
            id,
            version,
            old,
            new,
            resolve_image,
        } => services::update(context, *id, *version, old, new, *resolve_image)?,
        Command::RollBackService { service, to } => services::roll_back(context, service, *to)?,
        Command::ScaleServices { replicas } => services::scale(state, replicas)?,
        Command::RemoveServices { services } => requests::remove_services(state, services)?.into(),
        Command::ResumeAutoscaling { service } => {
            requests::autoscaling::resume(state, service)?.into()
        }
        Command::RunJob { job } => services::run_job(context, job)?,
        Command::PauseSchedule { job } => schedule::pause(state, job)?.into(),
        Command::ResumeSchedule { job } => schedule::resume(state, job)?.into(),

        // Stacks.
        Command::PlanStack {
            stack,
            images_to_build,
        } => stacks::plan(context, stack, images_to_build, ids)?,
        Command::DeployStack { stack } => stacks::deploy(context, stack, ids)?,
        Command::RollBackStack { stack, to } => stacks::roll_back(context, stack, *to, ids)?,
        Command::RollBackStackWithData { stack, to } => {
            stacks::roll_back_with_data(context, stack, *to, ids)?
        }
        Command::CancelDeployment { stack } => stacks::cancel(context, stack)?,
        Command::SkipRestorePoint { stack } => {
            requests::stacks::skip_restore_point(state, stack)?.into()
        }
        Command::StopStack { stack, services } => {
            let changes = requests::stacks::stop_services(state, stack, services)?;
            Decision::with_risks_of(state, changes)
        }
        Command::StartStack { stack, services } => {
            requests::stacks::start_services(state, stack, services)?.into()
        }
        Command::RemoveStacks { stacks } => requests::stacks::remove(state, stacks)?.into(),
        Command::FollowRepository { source, keys } => {
            requests::git::follow(state, source.clone(), keys.clone())?.into()
        }
        Command::UnfollowRepository { source } => requests::git::unfollow(state, source)?.into(),

        // Configs, secrets and registries.
        Command::CreateConfig { config } => {
            let (id, changes) = configs::create(state, config.clone(), ids)?;
            Decision::from(changes).with_reply(Reply::Config(id))
        }
        Command::SetConfigLabels {
            kind,
            config,
            labels,
        } => configs::set_labels(state, *kind, config, labels.clone())?.into(),
        Command::RemoveConfigs { kind, configs } => configs::remove(state, *kind, configs)?.into(),
        Command::Login {
            registry,
            user,
            sealed,
        } => Decision::from(Change::SetLogin {
            registry: registry.clone(),
            login: Some(RegistryLogin {
                user: user.clone(),
                since: view.now,
                sealed: sealed.clone(),
            }),
        }),
        Command::Logout { registry } => Decision::from(Change::SetLogin {
            registry: registry.clone(),
            login: None,
        }),

        // Volumes.
        Command::CreateVolume { volume } => volumes::create(context, volume)?,
        Command::SetVolumePrimary { volume, node } => {
            let changes = requests::volumes::set_primary(state, volume, &context.node(node))?;
            Decision::with_risks_of(state, changes)
        }
        Command::MoveVolume { volume, node } => {
            let node = context.node(node);
            view.with_draft(|it| replications::start_move(it, volume, &node, ids))?
                .into()
        }
        Command::CancelVolumeMove { volume } => replications::cancel(state, volume)?.into(),
        Command::EmptyNode { node } => {
            let node = context.node(node);
            view.with_draft(|it| replications::drain_with_volumes(it, &node, ids))?
                .into()
        }
        Command::FailOverVolume { volume, node } => {
            volumes::fail_over(context, volume, node.as_deref())?
        }
        Command::AcceptLostWrites { volume } => view
            .with_draft(|it| replications::accept_loss(it, volume))?
            .into(),
        Command::SetStandbyPolicy { volume, update } => match volume {
            Some(volume) => replications::set_policy(state, volume, *update)?.into(),
            None => replications::set_default_policy(state, *update)?.into(),
        },
        Command::RemoveSnapshot { id } => view.with_draft(|it| snapshots::remove(it, id))?.into(),
        Command::RestoreVolume { restore } => volumes::restore(context, restore, ids)?,
        Command::RemoveVolumes { removal } => volumes::remove(context, removal)?,

        // Networks and domains.
        Command::CreateNetwork { spec } => {
            let (id, changes) = networks::create(state, spec.clone(), ids)?;
            Decision::from(changes).with_reply(Reply::Network(id))
        }
        Command::RemoveNetworks { networks } => remove_networks(context, networks)?,
        Command::PruneNetworks { keep } => {
            let (networks, changes) = networks::prune(state, keep);
            Decision::from(changes).with_reply(Reply::Pruned { networks })
        }
        Command::AddAddress { floating } => add_address(context, *floating)?,
        Command::RemoveAddress { address } => Change::RemoveFloatingAddress(*address).into(),
        Command::ConfigureDomains { update } => {
            requests::domains::configure(state, update.clone())?.into()
        }
        Command::RetryCertificate { name } => requests::domains::retry(state, name.clone())?.into(),

        // Nodes and keys.
        Command::UpdateNode { node, update } => nodes::update(context, node, update)?,
        Command::RemoveNode { node, force } => nodes::remove(context, node, *force)?,
        Command::ReportTheft { nodes, force } => nodes::report_theft(context, nodes, *force)?,
        Command::RotateJoinToken { role } => keys::rotate_join_token(context, *role)?,
        Command::RotateCa { is_dry_run: false } => keys::rotate_ca(context)?,
        Command::RotateCa { is_dry_run: true } => {
            context.state_after(&keys::rotate_ca(context)?.changes)?;
            Decision::default()
        }
        Command::SetAutolock { is_on } => keys::set_autolock(context, *is_on)?,
        Command::RotateUnlockKey => keys::rotate_unlock_key(context)?,

        // Alerts and the dashboard.
        Command::AddReceiver { name, kind, url } => {
            let receiver = context.facts.receiver(*kind, url)?;
            set_receiver(name, Some(receiver.clone())).into()
        }
        Command::RemoveReceivers { names } => {
            Vec::from_iter(names.iter().map(|it| set_receiver(it, None))).into()
        }
        Command::SetUpdateCheck { is_on } => set_update_check(state, *is_on)?.into(),
        Command::EndDashboardLogin { id } => {
            Change::Dashboard(requests::dashboard::end_login(state, id, view.now)?).into()
        }
        Command::StopDashboard => Change::Dashboard(DashboardChange::Stop).into(),
    };
    Ok(decision)
}

/// First waits for the tasks of removed services, so that a user can remove both at once.
/// `docker compose down` is also faster than the report that its containers are gone.
fn remove_networks(context: Context<'_>, given: &[String]) -> Decided {
    let state = context.view.state;
    if networks::may_be_unused_soon(state, given) && !context.facts.has_awaited_last_tasks {
        let networks = given.to_vec();
        return Err(Undecided::Ask(Question::LastTasks { networks }));
    }

    Ok(networks::remove(state, given)?.into())
}

fn add_address(context: Context<'_>, floating: FloatingAddress) -> Decided {
    let state = context.view.state;
    let address = floating.address;
    let change = requests::floating_addresses::add(state, floating)?;

    let is_new = state.floating_address(address).is_none();
    if is_new && context.facts.is_address_in_use(floating)? {
        let text = format!(
            "another device uses {address}: choose a free address outside the range of your DHCP \
             server"
        );
        return Err(RequestError::Conflict(text).into());
    }
    Ok(change.into())
}

fn set_update_check(state: &State, is_on: bool) -> Decided<Change> {
    if is_on && !state.alerts().has_recipients() {
        let text = "there is no receiver to notify\n  Add one first: skep alert add --help";
        return Err(RequestError::Conflict(text.to_owned()).into());
    }
    Ok(Change::Alert(AlertChange::SetUpdateCheck { is_on }))
}

fn set_receiver(name: &Name, receiver: Option<Receiver>) -> Change {
    let name = name.clone();
    Change::Alert(AlertChange::SetReceiver { name, receiver })
}

/// Replaces `self` with the node on which the user has run the command.
pub fn resolve_node(contacted: Option<NodeId>, given: &str) -> String {
    match contacted {
        Some(node) if given == "self" => node.to_string(),
        Some(_) | None => given.to_owned(),
    }
}

impl Context<'_> {
    fn node(self, given: &str) -> String {
        resolve_node(self.caller.node, given)
    }

    /// Returns the state that a commit of the changes leads to, or why they can't be committed.
    fn state_after(self, changes: &[Change]) -> Decided<State> {
        let state = self.view.state;
        if let Err(too_old) = state.check_supported(changes) {
            return Err(RequestError::Conflict(too_old.to_string()).into());
        }

        Ok(state.dry_run(changes.to_vec())?)
    }
}

impl Decision {
    /// Asks the user about whatever these changes would do to data.
    fn with_risks_of(state: &State, changes: Vec<Change>) -> Decision {
        Decision {
            risks: describe(&risks::of_changes(state, &changes)),
            changes,
            ..Decision::default()
        }
    }

    fn with_reply(mut self, reply: Reply) -> Decision {
        self.receipt.reply = reply;
        self
    }

    fn warn(&mut self, warnings: impl IntoIterator<Item = String>) {
        self.receipt.warnings.extend(warnings);
    }
}

fn describe(risks: &[risks::Risk]) -> Vec<String> {
    risks.iter().map(ToString::to_string).collect()
}

impl From<Vec<Change>> for Decision {
    fn from(changes: Vec<Change>) -> Decision {
        Decision {
            changes,
            ..Decision::default()
        }
    }
}

impl From<Change> for Decision {
    fn from(change: Change) -> Decision {
        vec![change].into()
    }
}

impl From<Proposal> for Decision {
    fn from(proposal: Proposal) -> Decision {
        Decision {
            changes: proposal.changes,
            risks: proposal.risks,
            details: proposal.details,
            ..Decision::default()
        }
    }
}

impl<E: Into<RequestError>> From<E> for Undecided {
    fn from(error: E) -> Undecided {
        Undecided::Refused(error.into())
    }
}
