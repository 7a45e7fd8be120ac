//! Carries out the commands of users. `manager_core::commands` decides each of them; this module
//! answers its questions, and commits its changes.

mod answers;

pub(crate) use answers::read_writers;

use super::error::{OperationError, OperationResult};
use super::forecast;
use super::keys::new_ids;
use super::retry::may_retry;
use crate::cluster::{ClusterError, ClusterHandle};
use common::command::{Command, Receipt};
use common::{Stamp, TaskId};
use manager_core::commands::{self, Caller, Context, Decided, Facts, Responding, Undecided};
use manager_core::planner::pending_reason::PendingReason;
use manager_core::planner::reported_state::ReportedState;
use manager_core::state::State;
use manager_core::status::ClusterView;
use std::collections::BTreeMap;

/// A copy of the leader's view, so that planning a large stack doesn't hold up the leader loop.
struct OwnedView {
    state: State,
    reported: ReportedState,
    waiting: BTreeMap<TaskId, PendingReason>,
    now: Stamp,
}

/// Returns once the command's changes are committed.
pub(crate) async fn execute(
    cluster: &ClusterHandle,
    command: &Command,
    caller: Caller<'_>,
) -> OperationResult<Receipt> {
    // Without a quorum, the state can't show what has failed, so even a refusal could be wrong.
    cluster.check_quorum()?;

    let decide = |context: Context<'_>| commands::decide(context, command, &mut new_ids());
    let mut facts = Facts::default();
    let mut attempt = 1;

    loop {
        let (decision, before) = decide_with_facts(cluster, caller, &mut facts, decide).await?;

        let committed = cluster.commit(decision.changes).await;
        if committed.as_ref().is_err_and(|it| may_retry(it, attempt)) {
            attempt += 1;
            continue;
        }
        committed?;

        let mut receipt = decision.receipt;
        let of_forecast = forecast::warnings(cluster, before.view(), decision.changes_to_forecast);
        receipt.warnings.extend(of_forecast.await);
        return Ok(receipt);
    }
}

/// Like [`execute`], for a decision that changes nothing.
pub(crate) async fn evaluate<T>(
    cluster: &ClusterHandle,
    caller: Caller<'_>,
    decide: impl Fn(Context<'_>) -> Decided<T>,
) -> OperationResult<T> {
    let (result, _) = decide_with_facts(cluster, caller, &mut Facts::default(), decide).await?;
    Ok(result)
}

/// Calls `decide` until it has no more questions. Also returns the view that it has decided on.
async fn decide_with_facts<T>(
    cluster: &ClusterHandle,
    caller: Caller<'_>,
    facts: &mut Facts,
    decide: impl Fn(Context<'_>) -> Decided<T>,
) -> OperationResult<(T, Box<OwnedView>)> {
    loop {
        let copy = OwnedView::of(cluster).await?;
        let responding = Responding {
            agents: cluster.streams().connected_nodes(),
            managers: cluster.raft_node().voters().answering,
        };
        let context = Context {
            view: copy.view(),
            responding: &responding,
            facts,
            caller,
        };

        let question = match decide(context) {
            Ok(result) => return Ok((result, copy)),
            Err(Undecided::Refused(error)) => return Err(error.into()),
            Err(Undecided::Unconfirmed { risks }) => {
                return Err(OperationError::NeedsConfirmation { risks });
            }
            Err(Undecided::Ask(question)) => question,
        };

        // An answer can take a minute, so the next round reads the cluster again.
        drop(copy);
        Box::pin(answers::add(cluster, question, facts)).await;
    }
}

impl OwnedView {
    async fn of(cluster: &ClusterHandle) -> Result<Box<OwnedView>, ClusterError> {
        let copied = cluster.read(|view| {
            Box::new(OwnedView {
                state: view.state.clone(),
                reported: view.reported.clone(),
                waiting: view.waiting.clone(),
                now: view.now,
            })
        });
        copied.await
    }

    fn view(&self) -> ClusterView<'_> {
        ClusterView {
            state: &self.state,
            reported: &self.reported,
            waiting: &self.waiting,
            now: self.now,
        }
    }
}
