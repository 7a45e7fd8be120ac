//! The risks of a request that the state does not show: asks the nodes, and then asks the user.

use super::dry_run;
use super::error::{OperationError, OperationResult};
use super::risks::{self, Confirmation};
use crate::cluster::ClusterHandle;
use common::formats::text::one_line;
use common::service::ServiceSpec;
use common::volume::writers::{Relation, RunningWriter};
use common::{Name, NodeId};
use futures_util::future::join_all;
use manager_core::requests::risks::{of_moved_image_volumes, of_renamed_folders};
use manager_core::requests::stacks::TakeoverPlan;
use manager_core::requests::writers::{Request, SecondWriter};
use manager_core::state::State;
use manager_core::state::change::Change;
use proto::v1::{self, frame, open_stream};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A node that does not answer holds up no deployment, because it checks again before each start.
const ANSWER_LIMIT: Duration = Duration::from_secs(3);
/// The names reach a terminal and the Raft log.
const WRITERS_MAX: usize = 256;

/// The risks that follow from the containers, images and folders on the nodes.
#[derive(Debug)]
pub(super) struct ReportedRisks {
    /// What else would write to the data of the request's services.
    writers: Vec<SecondWriter>,
    /// What happens to the containers that a takeover stops. They are no second writers.
    of_takeover: Vec<String>,
    /// The data is not where a service expects it, because its image or its folder has changed.
    of_paths: Vec<String>,
}

impl ReportedRisks {
    /// `declared` are the services that the user has written down together.
    pub(super) async fn find(
        cluster: &ClusterHandle,
        state: &State,
        changes: &[Change],
        declared: BTreeSet<Name>,
        takeover: Option<&TakeoverPlan>,
    ) -> OperationResult<ReportedRisks> {
        let after = dry_run::apply_changes(state, changes);
        let request = Request {
            before: state,
            after: &after,
            declared: &declared,
        };

        let answers = request
            .nodes_to_ask()
            .into_iter()
            .map(|it| containers_on(cluster, it));
        let mut containers = BTreeMap::from_iter(join_all(answers).await);

        if let Some(takeover) = takeover
            && let Some(on_node) = containers.get_mut(&takeover.node)
        {
            on_node.retain(|it| !takeover.stops(&it.container));
        }

        let mut of_paths = moved_image_volumes(cluster, &after, &declared).await?;
        of_paths.extend(renamed_folders(cluster, &request).await);

        Ok(ReportedRisks {
            writers: request.second_writers(&containers),
            of_takeover: takeover
                .map(|it| it.description.clone())
                .unwrap_or_default(),
            of_paths,
        })
    }

    pub(super) fn describe(&self) -> Vec<String> {
        let mut risks = self.of_takeover.clone();
        risks.extend_from_slice(&self.of_paths);
        risks.extend(self.writers.iter().map(ToString::to_string));
        risks
    }

    /// Fails if the user must confirm them, or any other risk of the changes. Returns warnings.
    pub(super) fn check(
        &self,
        state: &State,
        changes: &[Change],
        resolved: &[ServiceSpec],
        confirmation: Confirmation,
    ) -> OperationResult<Vec<String>> {
        if confirmation == Confirmation::Given {
            return Ok(Vec::new());
        }

        let mut risks = risks::describe(state, changes, resolved);
        risks.extend_from_slice(&self.of_takeover);
        risks.extend_from_slice(&self.of_paths);

        let mut warnings = Vec::new();
        for writer in &self.writers {
            if confirmation == Confirmation::Impossible && writer.relation == Relation::Sharing {
                warnings.push(writer.to_string());
            } else {
                risks.push(writer.to_string());
            }
        }

        if risks.is_empty() {
            Ok(warnings)
        } else {
            Err(OperationError::NeedsConfirmation { risks })
        }
    }

    /// Returns the changes that store the answer, after [`ReportedRisks::check`] has passed.
    pub(super) fn acceptances(&self) -> impl Iterator<Item = Change> {
        self.writers.iter().filter_map(SecondWriter::acceptance)
    }
}

/// Checks all risks of a request for one service, and adds the answer to its changes. Returns
/// warnings.
pub(super) async fn check_service(
    cluster: &ClusterHandle,
    state: &State,
    name: Name,
    changes: &mut Vec<Change>,
    confirmation: Confirmation,
) -> OperationResult<Vec<String>> {
    let risks = ReportedRisks::find(cluster, state, changes, [name].into(), None).await?;
    let warnings = risks.check(state, changes, &[], confirmation)?;

    changes.extend(risks.acceptances());
    Ok(warnings)
}

async fn moved_image_volumes(
    cluster: &ClusterHandle,
    after: &State,
    names: &BTreeSet<Name>,
) -> OperationResult<Vec<String>> {
    let services = names
        .iter()
        .filter_map(|it| after.service_named(it.as_str()));
    let specs: Vec<ServiceSpec> = services.map(|it| it.spec.clone()).collect();
    let found = cluster.read(move |view| of_moved_image_volumes(view.state, view.reported, &specs));

    Ok(found.await?.iter().map(ToString::to_string).collect())
}

async fn renamed_folders(cluster: &ClusterHandle, request: &Request<'_>) -> Vec<String> {
    let mut suspects = Vec::new();
    for name in request.declared {
        if let Some(service) = request.after.service_named(name.as_str()) {
            suspects.extend(of_renamed_folders(request.before, request.after, service));
        }
    }

    let mut risks = Vec::new();
    for suspect in suspects {
        let check = open_stream::Request::CheckPlace(v1::PlaceOfCopy {
            path: suspect.old_path,
            must_exist: true,
        });
        let is_in_place = cluster
            .streams()
            .ask_in_session(suspect.node, check, ANSWER_LIMIT)
            .await
            .is_ok();

        if !is_in_place {
            risks.push(suspect.risk.to_string());
        }
    }
    risks
}

async fn containers_on(cluster: &ClusterHandle, node: NodeId) -> (NodeId, Vec<RunningWriter>) {
    let request = open_stream::Request::ListWriters(v1::Empty {});
    let answer = cluster
        .streams()
        .ask_in_session(node, request, ANSWER_LIMIT)
        .await;
    let Ok(frame::Of::Writers(list)) = answer else {
        tracing::info!(%node, "the node has not said which other containers write to data");
        return (node, Vec::new());
    };
    (node, read_list(list))
}

/// Reads what a node has sent, which may be hostile.
pub(crate) fn read_list(list: v1::RunningWriters) -> Vec<RunningWriter> {
    let mut writers: Vec<RunningWriter> = list
        .writers
        .into_iter()
        .take(WRITERS_MAX)
        .filter_map(|it| it.try_into().ok())
        .collect();
    for writer in &mut writers {
        writer.container = proto::limits::text(one_line(&writer.container));
    }
    writers
}
