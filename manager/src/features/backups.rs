//! Backups in a repository of restic. The leader follows `manager_core::features::backups`, and
//! agents run restic: the primary of a volume for its data, and the leader's own agent for the
//! rest.

use super::backup_files;
use super::error::{OperationError, OperationResult};
use crate::cluster::ClusterHandle;
use crate::cluster::node_streams::{NodeStreamError, StreamResult};
use common::NodeId;
use common::backup::{
    BackupId, BackupJob, BackupRepository, BackupSettingsUpdate, BackupWork, Location,
    SavedSnapshot,
};
use common::command::Risks;
use common::formats::text::one_line;
use common::secret::Secret;
use manager_core::features::backups::Assignment;
use manager_core::requests::backups as requests;
use manager_core::requests::schedule::complete_zone;
use manager_core::state::backups::{BackupChange, BackupPart, CheckResult, PartResult};
use manager_core::state::change::Change;
use manager_core::state::{State, lookup};
use proto::v1::{self, frame, open_stream::Request};
use runtime::threads::run_blocking;
use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

/// restic tries for a quarter of an hour to reach a server, which a user should not wait for.
const PREPARE_LIMIT: Duration = Duration::from_secs(120);
/// After this time, `skep backup ls` shows the records without the repository's word.
pub(crate) const LIST_LIMIT: Duration = Duration::from_secs(20);
/// A job that hangs must end before the next daily run. restic keeps what it has uploaded.
const JOB_LIMIT: Duration = Duration::from_secs(20 * 3_600);
const PIECE_BYTES: usize = 64 << 10;

/// Returns warnings about the target.
pub(crate) async fn set_up(
    cluster: &ClusterHandle,
    update: BackupSettingsUpdate,
    risks: Risks,
) -> OperationResult<Vec<String>> {
    let random = hex::encode(runtime::clock::random_bytes::<32>());
    let random = Secret::new(random.into_bytes());

    let mut settings = requests::update_settings(&cluster.state(), &update, random)?;
    let zone = runtime::time_zone::find(&settings.zone.name);
    complete_zone(&mut settings.zone, &zone)?;

    let has_target = update.repository.is_some();
    if let Some(given) = update.repository {
        if !risks.is_confirmation() || cluster.state().backups().has_had_theft() {
            check_has_no_other_cluster(cluster, given).await?;
        }

        let work = BackupWork::Prepare(settings.passphrase.clone());
        ask_own_agent(cluster, settings.repository.clone(), work, PREPARE_LIMIT).await?;
    }

    let location = settings.repository.location.clone();
    let change = BackupChange::Configure(Box::new(settings));
    cluster.commit(vec![Change::Backup(change)]).await?;

    // The repository may be a new one in the previous place.
    if has_target {
        update_records(cluster).await?;
    }

    let mut warnings = Vec::new();
    if run_blocking(|| is_on_system_disk(&location)) {
        let node = lookup::node_name(&cluster.state(), cluster.node());
        warnings.push(format!(
            "{location} is on the system disk of {node}, so the backups are lost together with \
             that disk: mount another disk there, or use SFTP or S3"
        ));
    }
    Ok(warnings)
}

/// That is usually a mistake, such as a USB disk that is not mounted, or mounted on another node.
fn is_on_system_disk(location: &Location) -> bool {
    let device_of = |path: &str| std::fs::metadata(path).ok().map(|it| it.dev());

    location.is_folder()
        && device_of(&location.to_string()).is_some_and(|it| Some(it) == device_of("/"))
}

/// Returns the snapshots that the repository has lost. Fails if that cannot be read.
pub(crate) async fn find_lost(
    cluster: &ClusterHandle,
    limit: Duration,
) -> OperationResult<Vec<BackupId>> {
    // These records are older than the list, so a snapshot that is saved meanwhile is not lost.
    let state = cluster.state();
    let listed = list(cluster, &state, limit).await?;
    Ok(state.unexpectedly_lost_snapshots(&listed))
}

/// Returns the snapshots in the repository. It is not asked if there is no record to compare.
async fn list(
    cluster: &ClusterHandle,
    state: &State,
    limit: Duration,
) -> OperationResult<Vec<BackupId>> {
    let job = BackupJob {
        repository: requests::settings(state)?.repository.clone(),
        work: BackupWork::List,
    };
    if state.backups().snapshots.is_empty() && state.backups().lost.is_empty() {
        return Ok(Vec::new());
    }

    let node = cluster.node();
    let answer = exchange(cluster, node, &job, &[], limit).await;
    answer
        .and_then(snapshot_ids)
        .map_err(|it| node_error(cluster, node, it))
}

fn snapshot_ids(answer: Option<frame::Of>) -> StreamResult<Vec<BackupId>> {
    let Some(frame::Of::SnapshotIds(listed)) = answer else {
        return Err(NodeStreamError::Unexpected);
    };
    let ids: Result<_, _> = listed.ids.iter().map(|it| it.parse()).collect();
    ids.map_err(|_| NodeStreamError::Unexpected)
}

/// Lists the lost snapshots again that are back in the repository.
async fn mark_found(cluster: &ClusterHandle) -> OperationResult {
    let state = cluster.state();
    if state.backups().lost.is_empty() {
        return Ok(());
    }

    let listed = Box::pin(list(cluster, &state, PREPARE_LIMIT)).await?;
    let found = state.backups().found_snapshots(&listed);
    if !found.is_empty() {
        let change = BackupChange::MarkFound(found);
        cluster.commit(vec![Change::Backup(change)]).await?;
    }
    Ok(())
}

/// Makes the records agree with the repository. Returns the snapshots that are newly lost.
async fn update_records(cluster: &ClusterHandle) -> OperationResult<Vec<BackupId>> {
    mark_found(cluster).await?;

    let state = cluster.state();
    let listed = Box::pin(list(cluster, &state, PREPARE_LIMIT)).await?;

    let missing = state.backups().lost_snapshots(&listed);
    if !missing.is_empty() {
        let change = BackupChange::MarkLost(missing);
        cluster.commit(vec![Change::Backup(change)]).await?;
    }
    Ok(state.unexpectedly_lost_snapshots(&listed))
}

/// After a disaster, a user may set up a new cluster instead of restoring the old one.
async fn check_has_no_other_cluster(
    cluster: &ClusterHandle,
    repository: BackupRepository,
) -> OperationResult {
    let state = cluster.state();
    if state
        .backups()
        .locations()
        .any(|it| *it == repository.location)
    {
        return Ok(());
    }

    // A repository that does not open has nothing to lose, or fails in the next step.
    let work = BackupWork::FindState;
    let job = BackupJob { repository, work };
    let Ok(Some(found)) = ask(cluster, cluster.node(), &job, &[], PREPARE_LIMIT).await else {
        return Ok(());
    };
    requests::check_may_reuse_repository(&state)?;

    let id = found.id;
    let risk = format!(
        "the repository already has backups, which this cluster will not list; to get them back, \
         use `skep restore --from` instead, or later with `--snapshot {id:.8}`"
    );
    Err(OperationError::NeedsConfirmation { risks: vec![risk] })
}

/// Returns the number of the new run, or of a later one.
pub(crate) async fn start(cluster: &ClusterHandle) -> OperationResult<u64> {
    let change = requests::start(&cluster.state())?;
    cluster.commit(vec![change]).await?;
    Ok(cluster.state().backups().run)
}

pub(crate) async fn check(cluster: &ClusterHandle, reads_data: bool) -> OperationResult {
    let repository = requests::repository_to_check(&cluster.state())?;
    let location = repository.location.clone();
    let checked = run_check(cluster, repository, reads_data).await;

    let result = result_of_check(&checked);
    let change = BackupChange::Checked { location, result };
    cluster.commit(vec![Change::Backup(change)]).await?;
    checked?;
    requests::check_no_damage(&cluster.state())?;

    Ok(requests::check_none_lost(&update_records(cluster).await?)?)
}

async fn run_check(
    cluster: &ClusterHandle,
    repository: BackupRepository,
    reads_data: bool,
) -> OperationResult<CheckResult> {
    let node = cluster.node();
    let work = BackupWork::Check { reads_data };
    let job = BackupJob { repository, work };

    let errors = match exchange(cluster, node, &job, &[], JOB_LIMIT).await {
        Ok(None) => None,
        Ok(Some(frame::Of::RepositoryDamage(errors))) => Some(limited(&errors)),
        Ok(Some(_)) => return Err(node_error(cluster, node, NodeStreamError::Unexpected)),
        Err(cause) => return Err(node_error(cluster, node, cause)),
    };
    Ok(CheckResult {
        errors,
        has_read_data: reads_data,
    })
}

/// Checks the repository at the end of a run. That includes whether it has all snapshots.
async fn check_after_run(cluster: &ClusterHandle, job: &BackupJob) -> OperationResult<CheckResult> {
    let result = run_check(cluster, job.repository.clone(), false).await?;
    update_records(cluster).await?;
    Ok(result)
}

fn result_of_check(checked: &OperationResult<CheckResult>) -> PartResult {
    match checked {
        Ok(check) => PartResult::checked(check.clone()),
        Err(error) => PartResult::failed(limited(&error.to_string())),
    }
}

pub(super) async fn carry_out(cluster: &ClusterHandle, assignment: &Assignment) -> PartResult {
    let node = assignment.node;
    let time = cluster.now().wall;

    if assignment.part == BackupPart::Check {
        let checked = Box::pin(check_after_run(cluster, &assignment.job)).await;
        return result_of_check(&checked);
    }

    let mut content = Vec::new();
    if assignment.job.work == BackupWork::SaveState {
        // `skep restore` uses only the snapshots that the saved state lists.
        if let Err(error) = mark_found(cluster).await {
            tracing::info!(%error, "cannot look for lost snapshots");
        }

        match state_file(&cluster.state()) {
            Ok(file) => content = file,
            Err(error) => return PartResult::failed(error),
        }
    }

    match (
        ask(cluster, node, &assignment.job, &content, JOB_LIMIT).await,
        &assignment.job.work,
    ) {
        (Ok(None), BackupWork::Forget(expired)) => PartResult {
            forgotten: expired.snapshots.clone(),
            ..PartResult::default()
        },
        (Ok(Some(mut saved)), _) => {
            saved.hook_failure = saved.hook_failure.map(|it| limited(&it));
            assignment.result_of(&cluster.state(), saved, time)
        }
        (Ok(None), _) => PartResult::failed(NodeStreamError::Unexpected),
        (Err(cause), _) => {
            let error = node_error(cluster, node, cause);
            PartResult::failed(limited(&error.to_string()))
        }
    }
}

/// Workers can read the repository, so the state is encrypted once more, with the passphrase.
fn state_file(state: &State) -> std::io::Result<Vec<u8>> {
    let settings = requests::settings(state).map_err(std::io::Error::other)?;
    let encoded = backup_files::encode(state).map_err(std::io::Error::other)?;
    backup_files::pack(&encoded, Some(&settings.passphrase))
}

/// The text of a node reaches the Raft log and a terminal.
fn limited(text: &str) -> String {
    proto::limits::text(one_line(text))
}

async fn ask_own_agent(
    cluster: &ClusterHandle,
    repository: BackupRepository,
    work: BackupWork,
    limit: Duration,
) -> OperationResult {
    let node = cluster.node();
    let job = BackupJob { repository, work };

    let answer = ask(cluster, node, &job, &[], limit).await;
    answer.map(drop).map_err(|it| node_error(cluster, node, it))
}

fn node_error(cluster: &ClusterHandle, node: NodeId, cause: NodeStreamError) -> OperationError {
    let node_name = lookup::node_name(&cluster.state(), node);
    OperationError::Node { node_name, cause }
}

async fn ask(
    cluster: &ClusterHandle,
    node: NodeId,
    job: &BackupJob,
    content: &[u8],
    limit: Duration,
) -> StreamResult<Option<SavedSnapshot>> {
    match exchange(cluster, node, job, content, limit).await? {
        None => Ok(None),
        Some(frame::Of::SavedSnapshot(saved)) => match saved.try_into() {
            Ok(saved) => Ok(Some(saved)),
            Err(_) => Err(NodeStreamError::Unexpected),
        },
        Some(_) => Err(NodeStreamError::Unexpected),
    }
}

async fn exchange(
    cluster: &ClusterHandle,
    node: NodeId,
    job: &BackupJob,
    content: &[u8],
    limit: Duration,
) -> StreamResult<Option<frame::Of>> {
    let streams = cluster.streams();
    streams.wait_for_reconnect(node).await;
    let mut stream = streams.open(node, Request::Backup(job.into())).await?;

    let to_node = stream.to_node.clone();
    let send_content = async {
        let pieces = content.chunks(PIECE_BYTES);
        let pieces = pieces.map(|it| frame::Of::Content(it.to_vec()));
        for of in pieces.chain([frame::Of::Complete(v1::Empty {})]) {
            drop(to_node.send(v1::Frame { of: Some(of) }).await);
        }

        // The agent may fail without reading the content, so only its answer ends the job.
        tokio::time::sleep(limit).await;
    };

    tokio::select! {
        answer = stream.next() => answer,
        () = send_content => Err(NodeStreamError::NoAnswer(limit)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_folder_on_the_root_file_system_is_on_the_system_disk() {
        let check = |location: &str| is_on_system_disk(&location.parse().unwrap());

        assert!(check("/usr/.."));
        assert!(!check("/proc/sys"));
        assert!(!check("sftp:nas:/backups"));
    }
}
