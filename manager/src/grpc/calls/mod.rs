//! The table of all calls. A new call needs its line in a `.proto` file, an entry here, and its
//! handler. A new command needs none of these, because `execute` carries all commands.
//!
//! An entry is `call(Request) -> Response = handler, access, target, effect;`. A streamed response
//! also names the type that tonic has declared for it.

mod table;

use super::access::Access::{
    ExpiredMembers, Managers, Members, RemovedMembers, Socket, Unauthenticated, Users,
};
use super::access::CallTarget::{Leader, LeaderOrStale, LeaderStream, Local};
use super::access::Effect::{OnlyReads, Privileged};
use super::access::Rule;
use super::context::Services;
use super::errors::{Replies, Reply};
use super::handlers;
use proto::v1::ca_server::Ca;
use proto::v1::control_server::Control;
use proto::v1::dispatcher_server::Dispatcher;
use proto::v1::raft_server::Raft;
use proto::v1::*;
use tonic::{Request, Response, Streaming};

table::calls! {
    Control {
        execute(ExecuteRequest) -> Receipt
            = commands::execute, Users, Leader, Privileged;

        list_services(ListServicesRequest) -> ListServicesResponse
            = services::list, Users, LeaderOrStale, OnlyReads;
        list_tasks(ListTasksRequest) -> ListTasksResponse
            = services::list_tasks, Users, LeaderOrStale, OnlyReads;
        diagnose(DiagnoseRequest) -> DiagnoseResponse
            = services::diagnose, Users, LeaderOrStale, OnlyReads;
        get_forecast(GetForecastRequest) -> Forecast
            = forecast::get, Users, Leader, OnlyReads;
        watch(WatchRequest) -> Replies<WatchResponse> as WatchStream
            = status_stream::watch, Users, LeaderStream, OnlyReads;
        service_logs(ServiceLogsRequest) -> Replies<LogChunk> as ServiceLogsStream
            = logs::read, Users, LeaderStream, OnlyReads;
        access_task(Streaming<TaskFrame>) -> Replies<TaskFrame> as AccessTaskStream
            = task_access::open, Users, LeaderStream, Privileged;

        list_newer_images(Empty) -> ListNewerImagesResponse
            = outdated::list_newer, Users, Leader, OnlyReads;

        read_deployment(DeploymentRequest) -> DeploymentView
            = stacks::read_deployment, Users, Leader, OnlyReads;
        // The file may have passwords in the options of volumes.
        read_stack_file(DeploymentRequest) -> StackFile
            = stacks::read_file, Users, LeaderOrStale, Privileged;
        list_stacks(Empty) -> ListStacksResponse
            = stacks::list, Users, LeaderOrStale, OnlyReads;
        list_compose_projects(ListComposeProjectsRequest) -> ComposeProjects
            = stacks::list_compose_projects, Users, Leader, OnlyReads;
        list_repositories(Empty) -> Repositories
            = git::list, Users, Leader, Privileged;
        list_stack_versions(ListStackVersionsRequest) -> ListStackVersionsResponse
            = stacks::history, Users, LeaderOrStale, OnlyReads;

        list_configs(ListConfigsRequest) -> ListConfigsResponse
            = configs::list, Users, LeaderOrStale, OnlyReads;
        get_sealing_key(Empty) -> GetSealingKeyResponse
            = configs::sealing_key, Users, Leader, Privileged;

        list_volumes(ListVolumesRequest) -> ListVolumesResponse
            = volumes::list, Users, LeaderOrStale, OnlyReads;

        list_networks(ListNetworksRequest) -> ListNetworksResponse
            = networks::list, Users, LeaderOrStale, OnlyReads;
        examine_nodes(Empty) -> ExamineNodesResponse
            = doctor::examine_nodes, Users, Leader, OnlyReads;

        build_image(Streaming<BuildImageRequest>) -> Replies<BuildImageResponse> as BuildImageStream
            = images::build, Users, LeaderStream, Privileged;
        pull_image(PullImageRequest) -> Empty
            = images::pull, Users, Leader, Privileged;
        remove_images(RemoveImagesRequest) -> RemoveImagesResponse
            = images::remove, Users, Leader, Privileged;
        prune_images(PruneImagesRequest) -> RemoveImagesResponse
            = images::prune, Users, Leader, Privileged;
        list_images(ListImagesRequest) -> ListImagesResponse
            = images::list, Users, LeaderOrStale, OnlyReads;
        list_logins(Empty) -> ListLoginsResponse
            = registries::list, Users, LeaderOrStale, OnlyReads;

        list_nodes(ListNodesRequest) -> ListNodesResponse
            = nodes::list, Users, LeaderOrStale, OnlyReads;
        get_join_token(GetJoinTokenRequest) -> GetJoinTokenResponse
            = joining::token, Users, Leader, Privileged;

        read_usage(ReadUsageRequest) -> ReadUsageResponse
            = usage::read, Users, Leader, OnlyReads;
        measure_volumes(Empty) -> VolumeSizes
            = usage::measure_volumes, Users, Leader, OnlyReads;
        read_load_history(ReadLoadHistoryRequest) -> LoadHistory
            = usage::history, Users, Leader, OnlyReads;
        list_events(ListEventsRequest) -> ListEventsResponse
            = events::list, Users, LeaderOrStale, OnlyReads;
        list_problems(Empty) -> ClusterStatus
            = alerts::list_problems, Users, LeaderOrStale, OnlyReads;
        list_receivers(Empty) -> ListReceiversResponse
            = alerts::list, Users, LeaderOrStale, OnlyReads;
        test_receivers(ReceiverNames) -> ListReceiversResponse
            = alerts::test, Users, Leader, Privileged;
        list_addresses(Empty) -> ListAddressesResponse
            = addresses::list, Users, LeaderOrStale, OnlyReads;
        list_domains(Empty) -> ListDomainsResponse
            = domains::list, Users, LeaderOrStale, OnlyReads;
        read_request_logs(Empty) -> ReadRequestLogsResponse
            = domains::read_logs, Users, Leader, OnlyReads;
        open_dashboard(OpenDashboardRequest) -> OpenDashboardResponse
            = dashboard::open, Users, Leader, Privileged;
        log_in_to_dashboard(DashboardToken) -> DashboardToken
            = dashboard::log_in, Users, Leader, Privileged;
        log_out_of_dashboard(DashboardToken) -> Empty
            = dashboard::log_out, Users, Leader, Privileged;
        list_dashboard_logins(Empty) -> ListDashboardLoginsResponse
            = dashboard::list_logins, Users, Leader, OnlyReads;

        get_ca(Empty) -> CaStatus
            = ca::status, Users, Leader, OnlyReads;
        get_unlock_key(Empty) -> UnlockKey
            = autolock::unlock_key, Users, Leader, Privileged;
        get_backup(Empty) -> Backup
            = backups::get, Users, LeaderOrStale, Privileged;
        set_up_backups(SetUpBackupsRequest) -> SetUpBackupsResponse
            = backups::set_up, Users, Leader, Privileged;
        start_backup(Empty) -> StartBackupResponse
            = backups::start, Users, Leader, Privileged;
        check_backups(CheckBackupsRequest) -> Empty
            = backups::check, Users, Leader, Privileged;
        find_lost_snapshots(Empty) -> SnapshotIds
            = backups::find_lost, Users, Leader, Privileged;
        get_backup_status(Empty) -> BackupStatus
            = backups::status, Users, LeaderOrStale, OnlyReads;
    }

    Ca {
        join(JoinRequest) -> JoinResponse
            = joining::join, Unauthenticated, Leader, Privileged;
        renew(RenewRequest) -> RenewResponse
            = ca::renew, ExpiredMembers, Leader, Privileged;
    }

    Dispatcher {
        session(Streaming<AgentMessage>) -> Replies<ManagerMessage> as SessionStream
            = dispatcher::session, RemovedMembers, Local, Privileged;
        attach(Streaming<Frame>) -> Replies<Frame> as AttachStream
            = dispatcher::attach, Members, Local, Privileged;
        find_image(FindImageRequest) -> Replies<ImageLocation> as FindImageStream
            = images::find, Members, LeaderStream, Privileged;
        // This call makes the leader look at the images of all nodes.
        list_unused_images(Empty) -> UnusedImages
            = images::list_unused, Members, Leader, OnlyReads, expensive;
    }

    Raft {
        append(RaftMessage) -> RaftMessage
            = raft::append, Managers, Local, Privileged;
        vote(RaftMessage) -> RaftMessage
            = raft::vote, Managers, Local, Privileged;
        install_snapshot(Streaming<RaftMessage>) -> RaftMessage
            = raft::install_snapshot, Managers, Local, Privileged;
        heartbeats(Streaming<RaftHeartbeatRequest>) -> Replies<RaftHeartbeatResponse>
            as HeartbeatsStream
            = raft::heartbeats, Managers, Local, Privileged;
        pre_vote(RaftMessage) -> RaftMessage
            = raft::pre_vote, Managers, Local, Privileged;
        add_learner(AddLearnerRequest) -> AddLearnerResponse
            = raft::add_learner, Managers, Local, Privileged;
        get_quorum(QuorumRequest) -> QuorumResponse
            = raft::get_quorum, Unauthenticated, Local, OnlyReads;
        transfer_leadership(RaftMessage) -> RaftMessage
            = raft::transfer_leadership, Managers, Local, Privileged;
    }

    // `agent::node::local` handles these, but they pass the same middleware.
    @of_the_agent Local {
        init = Socket, Local, Privileged;
        join = Socket, Local, Privileged;
        recover = Socket, Local, Privileged;
        rejoin = Socket, Local, Privileged;
        leave = Socket, Local, Privileged;
        unlock = Socket, Local, Privileged;
        check_login = Socket, Local, Privileged;
        status = Socket, Local, OnlyReads;
        examine = Socket, Local, OnlyReads;
    }
}

/// Returns the rule for the path of a call, such as `/skep.v1.Control/ListNodes`.
pub(super) fn rule(path: &str) -> Option<&'static Rule> {
    let (service, call) = path.strip_prefix("/skep.v1.")?.split_once('/')?;
    RULES
        .iter()
        .find(|rule| rule.service == service && rule.call_name().eq(call.chars()))
}

#[cfg(test)]
mod tests;
