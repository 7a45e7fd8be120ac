//! Carries out the leader's background work. `manager_core::background` decides each step; this
//! loop commits its changes and runs its jobs.

use super::git::{self, GitPaths};
use super::keys::new_ids;
use super::{alerts, backups, compose_takeovers, domains, floating_addresses, images};
use super::{split_brain, thefts};
use crate::cluster::leader::LeaderHandle;
use crate::cluster::{ClusterError, ClusterHandle};
use futures_util::future::{AbortHandle, Abortable, BoxFuture, abortable};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use manager_core::background::{Action, Context, Driver, Event, Job, JobResult, Lane};
use manager_core::state::change::Change;
use manager_core::status::ClusterView;
use runtime::lego::Lego;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

/// The commits and jobs that are under way. Each ends with the event for its lane.
#[derive(Default)]
struct Running<'a> {
    steps: FuturesUnordered<Abortable<BoxFuture<'a, (Lane, Event)>>>,
    handles: BTreeMap<Lane, AbortHandle>,
}

struct Background<'a> {
    cluster: &'a ClusterHandle,
    leader: &'a LeaderHandle,
    git_paths: &'a GitPaths,
    lego: &'a Lego,
    running: Running<'a>,
}

/// Runs while this manager leads.
pub(crate) async fn run(
    cluster: ClusterHandle,
    leader: LeaderHandle,
    git_paths: GitPaths,
    lego: Lego,
) {
    let mut background = Background {
        cluster: &cluster,
        leader: &leader,
        git_paths: &git_paths,
        lego: &lego,
        running: Running::default(),
    };

    let Err(error) = background.run().await;
    tracing::debug!(%error, "the leader's background work has ended");
}

impl<'a> Background<'a> {
    /// Fails when the leader loop has stopped.
    async fn run(&mut self) -> Result<!, ClusterError> {
        let cluster = self.cluster;
        let mut driver = Box::new(Driver::new(cluster.now().at));
        let mut states = cluster.states();

        loop {
            let state = Arc::clone(&states.borrow_and_update());
            let now = cluster.now();
            self.perform(driver.update(&state, now)).await?;

            let due = driver.due(&state, now.at);
            let pause = if due.is_empty() {
                driver.wake_at(&state).map(|it| it.since(now.at))
            } else {
                let actions;
                (driver, actions) = self.take_steps(driver, due).await?;
                self.perform(actions).await?;

                // A step may have given work to another lane.
                Some(Duration::ZERO)
            };
            drop(state);

            // The running steps come first, so that a stream of commits can't starve them.
            tokio::select! {
                biased;
                Some((lane, event)) = self.running.next() => {
                    let action = driver.handle(lane, event, &cluster.state(), cluster.now());
                    self.perform(action).await?;
                }
                changed = states.changed() => changed.map_err(|_| ClusterError::NotLeader)?,
                () = tokio::time::sleep(pause.unwrap_or_default()), if pause.is_some() => {}
            }
        }
    }

    /// Lends the driver to the leader loop, because its steps read what the nodes have reported.
    async fn take_steps(
        &mut self,
        mut driver: Box<Driver>,
        due: Vec<Lane>,
    ) -> Result<(Box<Driver>, Vec<Action>), ClusterError> {
        let state = self.cluster.state();
        let now = self.cluster.now();
        let quorum = self.cluster.quorum();
        let me = self.cluster.node();
        let mut ids = new_ids();

        let decided = self.leader.query(move |leader| {
            let view = ClusterView {
                state: &state,
                reported: leader.reported(),
                waiting: leader.waiting(),
                now,
            };
            let context = Context {
                view,
                leader: me,
                quorum,
            };

            let mut actions = Vec::new();
            for lane in due {
                // A bug in one feature must not stop the others, such as the alerts.
                let step = AssertUnwindSafe(|| driver.step(lane.clone(), context, &mut ids));
                let action = catch_unwind(step).unwrap_or_else(|_| {
                    let event = after_panic(&lane);
                    driver.handle(lane, event, &state, now)
                });
                actions.extend(action);
            }
            (driver, actions)
        });
        decided.await
    }

    async fn perform(
        &mut self,
        actions: impl IntoIterator<Item = Action>,
    ) -> Result<(), ClusterError> {
        for action in actions {
            match action {
                Action::Commit {
                    lane,
                    author,
                    changes,
                } => {
                    let cluster = self.cluster.clone().on_behalf_of(&author);
                    let step = commit(cluster, lane.clone(), changes);
                    self.running.start(lane, step.boxed());
                }
                Action::Start { lane, job } => {
                    let step = run_job(self.cluster, self.git_paths, self.lego, job);
                    self.running.start(lane, step.boxed());
                }
                Action::Cancel { lane } => self.running.cancel(&lane),
                Action::Report(input) => self.leader.send(input).await?,
            }
        }
        Ok(())
    }
}

impl<'a> Running<'a> {
    fn start(&mut self, lane: Lane, step: BoxFuture<'a, Event>) {
        let key = lane.clone();
        let guarded = async move {
            let ended = AssertUnwindSafe(step).catch_unwind().await;
            let event = ended.unwrap_or_else(|_| after_panic(&lane));
            (lane, event)
        };

        let (step, handle) = abortable(guarded.boxed());
        self.steps.push(step);
        self.handles.insert(key, handle);
    }

    fn cancel(&mut self, lane: &Lane) {
        if let Some(handle) = self.handles.remove(lane) {
            handle.abort();
        }
    }

    /// Waits for the end of a step that wasn't cancelled. Returns `None` if none is left.
    async fn next(&mut self) -> Option<(Lane, Event)> {
        loop {
            if let Ok((lane, event)) = self.steps.next().await? {
                self.handles.remove(&lane);
                return Some((lane, event));
            }
        }
    }
}

async fn commit(cluster: ClusterHandle, lane: Lane, changes: Vec<Change>) -> Event {
    match cluster.commit(changes).await {
        Ok(()) => Event::Committed,
        Err(error) => {
            tracing::warn!(?lane, %error, "cannot commit a step; deciding it again");
            Event::Failed
        }
    }
}

async fn run_job(cluster: &ClusterHandle, git_paths: &GitPaths, lego: &Lego, job: Job) -> Event {
    // Each job is boxed, so that a small one doesn't take the memory of the largest.
    let result = match job {
        Job::Takeover {
            stack,
            takeover,
            request,
        } => {
            let asked = compose_takeovers::ask(cluster, &stack, &takeover.project, request);
            match Box::pin(asked).await {
                Some(answer) => JobResult::Answer(answer),
                None => return Event::Failed,
            }
        }
        Job::CopyImage(copy) => {
            Box::pin(images::copies::copy(cluster, &copy)).await;
            JobResult::Done
        }
        Job::Backup(assignment) => {
            let result = Box::pin(backups::carry_out(cluster, &assignment)).await;
            JobResult::Backup(Box::new(result))
        }
        Job::Certificates { work, .. } => {
            let changes = Box::pin(domains::carry_out(cluster, lego, work)).await;
            JobResult::Changes(changes.into_iter().map(Change::Domain).collect())
        }
        Job::ReplaceKeys(role) => match thefts::replace_keys(cluster, role) {
            Ok(changes) => JobResult::Changes(changes),
            Err(error) => {
                tracing::warn!(%error, "cannot replace the stolen keys; trying again");
                return Event::Failed;
            }
        },
        Job::ProbeAddresses(addresses) => {
            JobResult::Undelivered(floating_addresses::probe(addresses).await)
        }
        Job::AskForQuorum(nodes) => {
            JobResult::WithQuorum(split_brain::with_quorum(cluster, nodes).await)
        }
        Job::Notify {
            name,
            receiver,
            notification,
        } => {
            let delivered = alerts::deliver(cluster, &name, &receiver, notification.as_deref());
            JobResult::Answer(Box::pin(delivered).await)
        }
        Job::FindNewerImages => match Box::pin(images::versions::find_newer(cluster)).await {
            Ok(found) => JobResult::NewerImages(found),
            Err(error) => {
                tracing::warn!(%error, "cannot check for newer images; trying again");
                return Event::Failed;
            }
        },
        Job::LookAtRepository {
            source,
            repository,
            look,
        } => {
            let looked = git::look_at(cluster, git_paths, &source, &repository, look);
            JobResult::Look(Box::pin(looked).await)
        }
    };
    Event::JobEnded(result)
}

fn after_panic(lane: &Lane) -> Event {
    tracing::error!(?lane, "a step has panicked, and is decided again");
    Event::Failed
}
