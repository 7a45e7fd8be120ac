//! Answers the questions of a decision, by asking nodes and registries or by drawing keys.

use crate::cluster::ClusterHandle;
use crate::features::alerts::receivers;
use crate::features::images::{reports, versions};
use crate::features::{certificates, compose_takeovers, floating_addresses, keys};
use common::NodeId;
use common::formats::text::one_line;
use common::volume::writers::RunningWriter;
use futures_util::future::join_all;
use manager_core::commands::{Facts, Question};
use manager_core::requests::networks;
use proto::v1::{self, frame, open_stream::Request};
use std::time::Duration;

/// A node that doesn't answer holds up no deployment, because it checks again before each start.
const WRITERS_LIMIT: Duration = Duration::from_secs(3);
/// The names reach a terminal and the Raft log.
const WRITERS_MAX: usize = 256;
/// By default, a task has ten seconds to stop.
const LAST_TASKS_LIMIT: Duration = Duration::from_secs(15);

/// Adds the answer to the facts. A failure is an answer too, so no question comes up again.
pub(super) async fn add(cluster: &ClusterHandle, question: Question, facts: &mut Facts) {
    match question {
        Question::TimeZone(name) => {
            let zone = runtime::time_zone::find(&name);
            facts.time_zones.insert(name, zone);
        }
        Question::ImageReports => {
            reports::refresh(cluster).await;
            facts.has_image_reports = true;
        }
        Question::Registries(images) => {
            let answers = join_all(images.iter().map(|it| versions::ask_registry(cluster, it)));
            let answers = answers.await;
            facts.registries.extend(images.into_iter().zip(answers));
        }
        Question::ComposeProjects { name, nodes } => {
            let find = |node: &NodeId| compose_takeovers::find(cluster, *node, &name);
            let answers = join_all(nodes.iter().map(find)).await;

            for (node, answer) in nodes.into_iter().zip(answers) {
                facts.compose_projects.insert(node, for_user(answer));
            }
        }
        Question::Writers(nodes) => {
            let answers = join_all(nodes.iter().map(|it| writers_on(cluster, *it))).await;
            facts.writers.extend(nodes.into_iter().zip(answers));
        }
        Question::CreateVolume { node, volume } => {
            let request = Request::CreateVolume((&*volume).into());
            let answer = cluster.streams().ask(node, request).await;
            facts.created_volume = Some(for_user(answer).map(drop));
        }
        Question::Reconnect(node) => {
            cluster.streams().wait_for_reconnect(node).await;
            facts.has_awaited_reconnect = true;
        }
        Question::LastTasks { networks } => {
            let mut states = cluster.states();
            let stopped = states.wait_for(|it| !networks::may_be_unused_soon(it, &networks));

            // After a timeout, the decision refuses the removal and says why.
            drop(tokio::time::timeout(LAST_TASKS_LIMIT, stopped).await);
            facts.has_awaited_last_tasks = true;
        }
        Question::AddressInUse(floating) => {
            let is_in_use = floating_addresses::is_in_use(&cluster.state(), floating).await;
            facts.is_address_in_use = Some(is_in_use);
        }
        Question::Receiver { kind, url } => {
            facts.receiver = Some(for_user(receivers::parse(kind, url)));
        }
        Question::NewKeys => facts.new_keys = Some(keys::new_keys()),
        Question::NewAuthority => {
            facts.new_authority = Some(for_user(certificates::new_authority(cluster)));
        }
    }
}

fn for_user<T>(answer: Result<T, impl ToString>) -> Result<T, String> {
    answer.map_err(|error| error.to_string())
}

async fn writers_on(cluster: &ClusterHandle, node: NodeId) -> Vec<RunningWriter> {
    let request = Request::ListWriters(v1::Empty {});
    let streams = cluster.streams();

    let answer = streams.ask_in_session(node, request, WRITERS_LIMIT).await;
    let Ok(frame::Of::Writers(list)) = answer else {
        tracing::info!(%node, "the node has not said which other containers write to data");
        return Vec::new();
    };
    read_writers(list)
}

/// Reads what a node has sent, which may be hostile.
pub(crate) fn read_writers(list: v1::RunningWriters) -> Vec<RunningWriter> {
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
