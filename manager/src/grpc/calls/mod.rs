//! The table of all calls. A new call needs its line in a `.proto` file, an entry here, and its
//! handler.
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
        create_service(CreateServiceRequest) -> CreateServiceResponse
            = services::create, Users, Leader, Privileged;
        update_service(UpdateServiceRequest) -> UpdateServiceResponse
            = services::update, Users, Leader, Privileged;
        roll_back_service(RollBackServiceRequest) -> RollBackServiceResponse
            = services::roll_back, Users, Leader, Privileged;
        scale_services(ScaleServicesRequest) -> ScaleServicesResponse
            = services::scale, Users, Leader, Privileged;
        remove_services(RemoveServicesRequest) -> RemoveServicesResponse
            = services::remove, Users, Leader, Privileged;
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

        resume_autoscaling(ServiceName) -> Empty
            = autoscaling::resume, Users, Leader, Privileged;
        run_job(ServiceName) -> RunJobResponse
            = schedule::run_job, Users, Leader, Privileged;
        pause_schedule(ServiceName) -> Empty
            = schedule::pause, Users, Leader, Privileged;
        resume_schedule(ServiceName) -> Empty
            = schedule::resume, Users, Leader, Privileged;
        list_newer_images(Empty) -> ListNewerImagesResponse
            = outdated::list_newer, Users, Leader, OnlyReads;

        deploy_stack(DeployStackRequest) -> DeployStackResponse
            = stacks::deploy, Users, Leader, Privileged;
        roll_back_stack(RollBackStackRequest) -> DeployStackResponse
            = stacks::roll_back, Users, Leader, Privileged;
        read_deployment(DeploymentRequest) -> Deployment
            = stacks::read_deployment, Users, Leader, OnlyReads;
        skip_restore_point(DeploymentRequest) -> Empty
            = stacks::skip_restore_point, Users, Leader, Privileged;
        cancel_deployment(DeploymentRequest) -> Deployment
            = stacks::cancel_deployment, Users, Leader, Privileged;
        stop_stack(StopStackRequest) -> Empty
            = stacks::stop, Users, Leader, Privileged;
        start_stack(DeploymentRequest) -> Empty
            = stacks::start, Users, Leader, Privileged;
        remove_stacks(RemoveStacksRequest) -> RemoveServicesResponse
            = stacks::remove, Users, Leader, Privileged;
        // The file may have passwords in the options of volumes.
        read_stack_file(DeploymentRequest) -> StackFile
            = stacks::read_file, Users, LeaderOrStale, Privileged;
        list_stacks(Empty) -> ListStacksResponse
            = stacks::list, Users, LeaderOrStale, OnlyReads;
        list_compose_projects(ListComposeProjectsRequest) -> ComposeProjects
            = stacks::list_compose_projects, Users, Leader, OnlyReads;
        follow_repository(FollowRepositoryRequest) -> Empty
            = git::follow, Users, Leader, Privileged;
        unfollow_repository(UnfollowRepositoryRequest) -> Empty
            = git::unfollow, Users, Leader, Privileged;
        list_repositories(Empty) -> Repositories
            = git::list, Users, Leader, Privileged;
        list_stack_versions(ListStackVersionsRequest) -> ListStackVersionsResponse
            = stacks::history, Users, LeaderOrStale, OnlyReads;

        create_config(CreateConfigRequest) -> CreateConfigResponse
            = configs::create, Users, Leader, Privileged;
        set_config_labels(SetConfigLabelsRequest) -> Empty
            = configs::set_labels, Users, Leader, Privileged;
        remove_configs(RemoveConfigsRequest) -> RemoveConfigsResponse
            = configs::remove, Users, Leader, Privileged;
        list_configs(ListConfigsRequest) -> ListConfigsResponse
            = configs::list, Users, LeaderOrStale, OnlyReads;
        get_sealing_key(Empty) -> GetSealingKeyResponse
            = configs::sealing_key, Users, Leader, Privileged;

        create_volume(CreateVolumeRequest) -> Empty
            = volumes::create, Users, Leader, Privileged;
        update_volume(UpdateVolumeRequest) -> Empty
            = volumes::update, Users, Leader, Privileged;
        move_volume(MoveVolumeRequest) -> Empty
            = volumes::start_move, Users, Leader, Privileged;
        fail_over_volume(FailOverVolumeRequest) -> Empty
            = volumes::fail_over, Users, Leader, Privileged;
        use_kept_copy(KeptCopyRequest) -> Empty
            = volumes::use_kept_copy, Users, Leader, Privileged;
        remove_kept_copy(KeptCopyRequest) -> Empty
            = volumes::remove_kept_copy, Users, Leader, Privileged;
        empty_node(EmptyNodeRequest) -> Empty
            = volumes::empty_node, Users, Leader, Privileged;
        cancel_volume_move(CancelVolumeMoveRequest) -> Empty
            = volumes::cancel_move, Users, Leader, Privileged;
        accept_lost_writes(AcceptLostWritesRequest) -> Empty
            = volumes::accept_lost_writes, Users, Leader, Privileged;
        set_standby_policy(SetStandbyPolicyRequest) -> Empty
            = volumes::set_standby_policy, Users, Leader, Privileged;
        remove_volumes(RemoveVolumesRequest) -> Empty
            = volumes::remove, Users, Leader, Privileged;
        list_volumes(ListVolumesRequest) -> ListVolumesResponse
            = volumes::list, Users, LeaderOrStale, OnlyReads;

        create_network(CreateNetworkRequest) -> CreateNetworkResponse
            = networks::create, Users, Leader, Privileged;
        remove_networks(RemoveNetworksRequest) -> Empty
            = networks::remove, Users, Leader, Privileged;
        prune_networks(PruneNetworksRequest) -> PruneNetworksResponse
            = networks::prune, Users, Leader, Privileged;
        list_networks(ListNetworksRequest) -> ListNetworksResponse
            = networks::list, Users, LeaderOrStale, OnlyReads;
        examine_nodes(Empty) -> ExamineNodesResponse
            = doctor::examine_nodes, Users, Leader, OnlyReads;

        build_image(Streaming<BuildImageRequest>) -> Replies<BuildImageResponse> as BuildImageStream
            = images::build, Users, LeaderStream, Privileged;
        push_image(Streaming<PushImageRequest>) -> PushImageResponse
            = images::push, Users, LeaderStream, Privileged;
        remove_images(RemoveImagesRequest) -> RemoveImagesResponse
            = images::remove, Users, Leader, Privileged;
        prune_images(PruneImagesRequest) -> RemoveImagesResponse
            = images::prune, Users, Leader, Privileged;
        list_images(ListImagesRequest) -> ListImagesResponse
            = images::list, Users, LeaderOrStale, OnlyReads;
        login(LoginRequest) -> Empty
            = registries::login, Users, Leader, Privileged;
        logout(LogoutRequest) -> Empty
            = registries::logout, Users, Leader, Privileged;
        list_logins(Empty) -> ListLoginsResponse
            = registries::list, Users, LeaderOrStale, OnlyReads;

        update_node(UpdateNodeRequest) -> UpdateNodeResponse
            = nodes::update, Users, Leader, Privileged;
        remove_node(RemoveNodeRequest) -> RemoveNodeResponse
            = nodes::remove, Users, Leader, Privileged;
        list_nodes(ListNodesRequest) -> ListNodesResponse
            = nodes::list, Users, LeaderOrStale, OnlyReads;
        get_join_token(GetJoinTokenRequest) -> GetJoinTokenResponse
            = joining::token, Users, Leader, Privileged;

        read_usage(ReadUsageRequest) -> ReadUsageResponse
            = usage::read, Users, Leader, OnlyReads;
        read_load_history(ReadLoadHistoryRequest) -> LoadHistory
            = usage::history, Users, Leader, OnlyReads;
        read_last_measurements(ReadLastMeasurementsRequest) -> LastMeasurements
            = usage::last_measurements, Users, LeaderOrStale, OnlyReads;
        list_events(ListEventsRequest) -> ListEventsResponse
            = events::list, Users, LeaderOrStale, OnlyReads;
        list_problems(Empty) -> ClusterStatus
            = alerts::list_problems, Users, LeaderOrStale, OnlyReads;
        add_receiver(AddReceiverRequest) -> Empty
            = alerts::add, Users, Leader, Privileged;
        remove_receivers(ReceiverNames) -> Empty
            = alerts::remove, Users, Leader, Privileged;
        list_receivers(Empty) -> ListReceiversResponse
            = alerts::list, Users, LeaderOrStale, OnlyReads;
        test_receivers(ReceiverNames) -> ListReceiversResponse
            = alerts::test, Users, Leader, Privileged;
        add_address(FloatingAddress) -> Empty
            = addresses::add, Users, Leader, Privileged;
        remove_address(FloatingAddress) -> Empty
            = addresses::remove, Users, Leader, Privileged;
        list_addresses(Empty) -> ListAddressesResponse
            = addresses::list, Users, LeaderOrStale, OnlyReads;
        list_domains(Empty) -> ListDomainsResponse
            = domains::list, Users, LeaderOrStale, OnlyReads;
        configure_domains(DomainSettingsUpdate) -> Empty
            = domains::configure, Users, Leader, Privileged;
        retry_certificate(RetryCertificateRequest) -> Empty
            = domains::retry, Users, Leader, Privileged;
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
        end_dashboard_login(EndDashboardLoginRequest) -> Empty
            = dashboard::end_login, Users, Leader, Privileged;
        stop_dashboard(Empty) -> Empty
            = dashboard::stop, Users, Leader, Privileged;

        get_ca(Empty) -> CaStatus
            = ca::status, Users, Leader, OnlyReads;
        rotate_ca(RotateCaRequest) -> Empty
            = ca::rotate, Users, Leader, Privileged;
        report_theft(ReportTheftRequest) -> Empty
            = thefts::report, Users, Leader, Privileged;
        get_theft_status(Empty) -> TheftStatus
            = thefts::status, Users, Leader, OnlyReads;
        finish_theft_steps(FinishTheftStepsRequest) -> Empty
            = thefts::finish_steps, Users, Leader, Privileged;
        autolock(AutolockRequest) -> AutolockResponse
            = autolock::change, Users, Leader, Privileged;
        get_backup(Empty) -> Backup
            = backups::get, Users, LeaderOrStale, Privileged;
        set_up_backups(SetUpBackupsRequest) -> SetUpBackupsResponse
            = backups::set_up, Users, Leader, Privileged;
        start_backup(Empty) -> StartBackupResponse
            = backups::start, Users, Leader, Privileged;
        restore_volume(RestoreVolumeRequest) -> Empty
            = backups::restore_volume, Users, Leader, Privileged;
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
        share_measurements(NewestMeasurements) -> Empty
            = usage::share_measurements, Managers, Local, Privileged;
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
