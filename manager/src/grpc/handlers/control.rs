//! The control service: requests from users. Each call converts the request, checks it with
//! `manager_core`, and commits the changes.

use crate::features::dry_run;
use crate::features::images::builds;
use crate::features::images::versions as image_versions;
use crate::features::logs;
use crate::features::network_checks;
use crate::features::risks;
use crate::features::task_access;
use crate::features::usage;
use crate::grpc::Reply;
use crate::grpc::Services;
use crate::grpc::access::redaction;
use crate::grpc::handlers::alerts;
use crate::grpc::handlers::autolock;
use crate::grpc::handlers::autoscaling;
use crate::grpc::handlers::ca_rotation;
use crate::grpc::handlers::configs;
use crate::grpc::handlers::dashboard;
use crate::grpc::handlers::events;
use crate::grpc::handlers::image_updates;
use crate::grpc::handlers::images;
use crate::grpc::handlers::networks;
use crate::grpc::handlers::operators;
use crate::grpc::handlers::rebalancing;
use crate::grpc::handlers::registries;
use crate::grpc::handlers::schedule;
use crate::grpc::handlers::stacks;
use crate::grpc::handlers::status;
use crate::grpc::handlers::status_stream;
use crate::grpc::handlers::volumes;
use crate::grpc::middleware::{AUTHOR, CONTACTED_NODE, READ_ONLY};
use crate::manager::Manager;
use common::image::ResolveImage;
use common::node::{Availability, Role};
use common::service::ServiceSpec;
use common::{IdGen, NodeId, ServiceId, Version};
use manager_core::requests::{self, NodeUpdate, RequestError};
use manager_core::state::change::Change;
use manager_core::state::lookup;
use proto::convert::Malformed;
use proto::v1;
use proto::v1::control_server::Control;
use std::slice::from_mut;
use std::time::Duration;
use tonic::{Request, Response, Status, Streaming};

const ATTEMPTS_MAX: u32 = 4;

/// Implements the service. Each listed call passes the local manager and the request to a function.
/// Some functions also need the node on which the user ran the command. A second function removes
/// from the response what read-only operators must not see.
macro_rules! control_service {
    (
        unary {$(
            $call:ident($Request:ident $(, $contacted:ident)?) -> $Response:ident
                = $($handle:ident)::+ $(, $redact:path)?;
        )*}
        others { $($others:tt)* }
    ) => {
        #[tonic::async_trait]
        impl Control for Services {
            $(async fn $call(
                &self,
                request: Request<v1::$Request>,
            ) -> Result<Response<v1::$Response>, Status> {
                let manager = self.manager()?.on_behalf_of(author(&request));
                $(let $contacted = contacted_node(&request);)?
                let redactions: &[fn(&mut v1::$Response)] =
                    if is_read_only(&request) { &[$($redact)?] } else { &[] };

                let handled = $($handle)::+(&manager, request.into_inner() $(, $contacted)?);
                let mut response = handled.await?;
                redactions.iter().for_each(|redact| redact(&mut response));
                Ok(Response::new(response))
            })*
            $($others)*
        }
    };
}

control_service! {
    unary {
        create_service(CreateServiceRequest) -> CreateServiceResponse = create_service;
        update_service(UpdateServiceRequest) -> UpdateServiceResponse = update_service;
        roll_back_service(RollBackServiceRequest) -> RollBackServiceResponse = roll_back_service;
        scale_services(ScaleServicesRequest) -> ScaleServicesResponse = scale_services;
        remove_services(RemoveServicesRequest) -> RemoveServicesResponse = remove_services;
        list_services(ListServicesRequest) -> ListServicesResponse
            = status::list_services, redaction::services;
        list_tasks(ListTasksRequest, contacted) -> ListTasksResponse = status::list_tasks;
        diagnose(DiagnoseRequest) -> DiagnoseResponse = status::diagnose;
        read_usage(ReadUsageRequest) -> ReadUsageResponse = usage::read;
        list_events(ListEventsRequest) -> ListEventsResponse = events::list;
        read_load_history(ReadLoadHistoryRequest) -> LoadHistory = usage::history;
        resume_autoscaling(ServiceName) -> Empty = autoscaling::resume;
        run_job(ServiceName) -> RunJobResponse = schedule::run_job;
        pause_schedule(ServiceName) -> Empty = schedule::pause;
        resume_schedule(ServiceName) -> Empty = schedule::resume;
        rebalance_service(ServiceName) -> Empty = rebalancing::request;
        list_rebalancing(ListRebalancingRequest) -> ListRebalancingResponse = rebalancing::list;
        list_newer_images(Empty) -> ListNewerImagesResponse = image_updates::newer_images;
        list_problems(Empty) -> ListProblemsResponse = alerts::list_problems;
        add_receiver(AddReceiverRequest) -> Empty = alerts::add;
        list_receivers(Empty) -> ListReceiversResponse = alerts::list;
        remove_receivers(ReceiverNames) -> Empty = alerts::remove;
        test_receivers(ReceiverNames) -> ListReceiversResponse = alerts::test;
        stop_dashboard(Empty) -> Empty = dashboard::stop;
        deploy_stack(DeployStackRequest) -> DeployStackResponse = stacks::deploy;
        list_stacks(Empty) -> ListStacksResponse = stacks::list;
        list_stack_versions(ListStackVersionsRequest) -> ListStackVersionsResponse
            = stacks::history, redaction::stack_versions;
        roll_back_stack(RollBackStackRequest) -> DeployStackResponse = stacks::roll_back;
        remove_stacks(RemoveStacksRequest) -> RemoveServicesResponse = remove_stacks;
        create_config(CreateConfigRequest) -> CreateConfigResponse = configs::create;
        list_configs(ListConfigsRequest) -> ListConfigsResponse = configs::list;
        set_config_labels(SetConfigLabelsRequest) -> Empty = configs::set_labels;
        remove_configs(RemoveConfigsRequest) -> RemoveConfigsResponse = configs::remove;
        get_sealing_key(Empty) -> GetSealingKeyResponse = configs::sealing_key;
        login(LoginRequest) -> Empty = registries::login;
        logout(LogoutRequest) -> Empty = registries::logout;
        list_logins(Empty) -> ListLoginsResponse = registries::list;
        create_network(CreateNetworkRequest) -> CreateNetworkResponse = networks::create;
        list_networks(ListNetworksRequest) -> ListNetworksResponse = networks::list;
        remove_networks(RemoveNetworksRequest) -> Empty = networks::remove;
        prune_networks(PruneNetworksRequest) -> PruneNetworksResponse = networks::prune;
        check_networks(Empty) -> CheckNetworksResponse = network_checks::check;
        create_volume(CreateVolumeRequest, contacted) -> Empty = volumes::create;
        update_volume(UpdateVolumeRequest, contacted) -> Empty = volumes::update;
        list_volumes(ListVolumesRequest) -> ListVolumesResponse
            = volumes::list, redaction::volumes;
        remove_volumes(RemoveVolumesRequest) -> Empty = volumes::remove;
        list_images(ListImagesRequest) -> ListImagesResponse = images::list;
        remove_images(RemoveImagesRequest) -> RemoveImagesResponse = images::remove;
        prune_images(PruneImagesRequest) -> RemoveImagesResponse = images::prune;
        list_nodes(ListNodesRequest, contacted) -> ListNodesResponse = status::list_nodes;
        update_node(UpdateNodeRequest, contacted) -> UpdateNodeResponse = update_node;
        remove_node(RemoveNodeRequest, contacted) -> Empty = remove_node;
        get_backup(Empty) -> Backup = get_backup;
        get_join_token(GetJoinTokenRequest) -> GetJoinTokenResponse = get_join_token;
        autolock(AutolockRequest) -> AutolockResponse = autolock::change;
        add_operator(AddOperatorRequest) -> AddOperatorResponse = operators::add;
        list_operators(Empty) -> ListOperatorsResponse = operators::list;
        remove_operators(RemoveOperatorsRequest) -> Empty = operators::remove;
        get_ca(Empty) -> CaStatus = ca_rotation::status;
        rotate_ca(RotateCaRequest) -> Empty = ca_rotation::start;
    }
    others {
        async fn open_dashboard(
            &self,
            request: Request<v1::OpenDashboardRequest>,
        ) -> Result<Response<v1::OpenDashboardResponse>, Status> {
            dashboard::open(self, request).await.map(Response::new)
        }

        type BuildImageStream = builds::BuildStream;

        async fn build_image(
            &self,
            request: Request<Streaming<v1::BuildImageRequest>>,
        ) -> Result<Response<builds::BuildStream>, Status> {
            let contacted = contacted_node(&request);
            let built = builds::build(&self.manager()?, request.into_inner(), contacted).await;
            built.map(Response::new)
        }

        type AccessTaskStream = task_access::TaskFrames;

        async fn access_task(
            &self,
            request: Request<Streaming<v1::TaskFrame>>,
        ) -> Result<Response<task_access::TaskFrames>, Status> {
            task_access::open(self.manager()?, request.into_inner()).await.map(Response::new)
        }

        type WatchStream = status_stream::StatusStream;

        async fn watch(
            &self,
            request: Request<v1::WatchRequest>,
        ) -> Result<Response<status_stream::StatusStream>, Status> {
            Ok(Response::new(status_stream::watch(self.manager()?, request.into_inner())))
        }

        type ServiceLogsStream = logs::LogStream;

        async fn service_logs(
            &self,
            request: Request<v1::ServiceLogsRequest>,
        ) -> Result<Response<logs::LogStream>, Status> {
            logs::read(&self.manager()?, request.into_inner()).map(Response::new)
        }

        async fn push_image(
            &self,
            request: Request<Streaming<v1::PushImageRequest>>,
        ) -> Result<Response<v1::PushImageResponse>, Status> {
            let contacted = contacted_node(&request);
            let pushed = images::push(&self.manager()?, request.into_inner(), contacted).await;
            pushed.map(Response::new)
        }
    }
}

pub(crate) fn refused(refused: RequestError) -> Status {
    let text = refused.to_string();
    match refused {
        RequestError::NotFound(_) => Status::not_found(text),
        RequestError::Invalid(_) => Status::invalid_argument(text),
        RequestError::Conflict(_) => Status::failed_precondition(text),
    }
}

pub(crate) fn not_found(error: lookup::NotFound) -> Status {
    Status::not_found(error.to_string())
}

/// The node on which the user ran the command. It may have forwarded the call to the leader.
fn contacted_node<T>(request: &Request<T>) -> Option<NodeId> {
    request
        .metadata()
        .get(CONTACTED_NODE)?
        .to_str()
        .ok()?
        .parse()
        .ok()
}

fn author<T>(request: &Request<T>) -> &str {
    request
        .metadata()
        .get(AUTHOR)
        .and_then(|it| it.to_str().ok())
        .unwrap_or_default()
}

fn is_read_only<T>(request: &Request<T>) -> bool {
    request.metadata().contains_key(READ_ONLY)
}

/// Replaces `self` by the node on which the user ran the command.
pub(crate) fn resolve(given: &str, contacted: Option<NodeId>) -> String {
    match (given, contacted) {
        ("self", Some(node)) => node.to_string(),
        (other, _) => other.to_owned(),
    }
}

pub(crate) fn read_spec<W, T: TryFrom<W, Error = Malformed>>(spec: Option<W>) -> Reply<T> {
    let spec = spec.ok_or_else(|| Status::invalid_argument("no specification"))?;
    Ok(T::try_from(spec)?)
}

pub(crate) fn read_name(name: &str) -> Reply<common::Name> {
    name.parse()
        .map_err(|it: common::name::BadName| Status::invalid_argument(it.to_string()))
}

/// Another change may come between the check of a request and its commit.
pub(crate) async fn retry_on_conflict<T, F>(attempt: impl Fn() -> F) -> Reply<T>
where
    F: Future<Output = Reply<T>>,
{
    for _ in 1..ATTEMPTS_MAX {
        match attempt().await {
            Err(status) if status.code() == tonic::Code::FailedPrecondition => {}
            result => return result,
        }
    }
    attempt().await
}

pub(crate) fn new_ids() -> IdGen {
    IdGen::from_seed(runtime::clock::seed())
}

async fn create_service(
    manager: &Manager,
    request: v1::CreateServiceRequest,
) -> Reply<v1::CreateServiceResponse> {
    let resolve = ResolveImage::try_from(request.resolve_image())?;
    let mut spec: ServiceSpec = read_spec(request.spec)?;
    let mut warnings = image_versions::resolve(manager, from_mut(&mut spec), resolve).await?;
    let state = manager.state();
    let created = requests::create_service(&state, spec, &mut new_ids()).map_err(refused)?;
    risks::check(&state, &created.changes, request.is_confirmed)?;
    manager.commit(created.changes).await?;
    warnings.extend(created.warnings);
    Ok(v1::CreateServiceResponse {
        id: created.id.0,
        warnings,
    })
}

async fn update_service(
    manager: &Manager,
    request: v1::UpdateServiceRequest,
) -> Reply<v1::UpdateServiceResponse> {
    let (id, version) = (ServiceId(request.id), Version(request.version));
    let resolve = ResolveImage::try_from(request.resolve_image())?;
    let mut new: ServiceSpec = read_spec(request.new)?;
    let mut warnings = image_versions::resolve(manager, from_mut(&mut new), resolve).await?;
    let old = read_spec(request.old)?;
    let state = manager.state();
    let updated = requests::edit_service(&state, id, version, &old, &new);
    let (changes, more_warnings) = updated.map_err(refused)?;
    risks::check(&state, &changes, request.is_confirmed)?;
    warnings.extend(more_warnings);
    let reached = dry_run::reached(&state, &changes, id);
    manager.commit(changes).await?;
    Ok(v1::UpdateServiceResponse { warnings, reached })
}

async fn roll_back_service(
    manager: &Manager,
    request: v1::RollBackServiceRequest,
) -> Reply<v1::RollBackServiceResponse> {
    let state = manager.state();
    let rolled_back = requests::roll_back(&state, &request.service, request.to);
    let requests::Rollback {
        service: id,
        to,
        change,
    } = rolled_back.map_err(refused)?;
    let changes = vec![change];
    risks::check(&state, &changes, request.is_confirmed)?;
    let reached = dry_run::reached(&state, &changes, id);
    manager.commit(changes).await?;
    Ok(v1::RollBackServiceResponse {
        id: id.0,
        to,
        reached,
    })
}

async fn scale_services(
    manager: &Manager,
    request: v1::ScaleServicesRequest,
) -> Reply<v1::ScaleServicesResponse> {
    let scales = request
        .scales
        .into_iter()
        .map(|it| (it.service, it.replicas));
    let state = manager.state();
    let changes = requests::scale(&state, &scales.collect::<Vec<_>>()).map_err(refused)?;
    risks::check(&state, &changes, request.is_confirmed)?;
    Ok(v1::ScaleServicesResponse {
        ids: commit_services(manager, changes).await?,
    })
}

async fn remove_services(
    manager: &Manager,
    request: v1::RemoveServicesRequest,
) -> Reply<v1::RemoveServicesResponse> {
    let changes =
        requests::remove_services(&manager.state(), &request.services).map_err(refused)?;
    Ok(v1::RemoveServicesResponse {
        ids: commit_services(manager, changes).await?,
    })
}

async fn remove_stacks(
    manager: &Manager,
    request: v1::RemoveStacksRequest,
) -> Reply<v1::RemoveServicesResponse> {
    let changes = requests::stacks::remove(&manager.state(), &request.stacks).map_err(refused)?;
    Ok(v1::RemoveServicesResponse {
        ids: commit_services(manager, changes).await?,
    })
}

/// Returns the IDs of the changed services.
async fn commit_services(manager: &Manager, changes: Vec<Change>) -> Reply<Vec<u64>> {
    let service = |change: &Change| {
        let (Change::SetServiceSpec { service, .. } | Change::RemoveService { service, .. }) =
            change
        else {
            return None;
        };
        Some(service.0)
    };
    let ids = changes.iter().filter_map(service).collect();
    manager.commit(changes).await?;
    Ok(ids)
}

async fn update_node(
    manager: &Manager,
    request: v1::UpdateNodeRequest,
    contacted: Option<NodeId>,
) -> Reply<v1::UpdateNodeResponse> {
    let given = resolve(&request.node, contacted);
    let availability = request
        .availability
        .map(|_| Availability::try_from(request.availability()));
    let role = request.role.map(|_| Role::try_from(request.role()));
    let update = NodeUpdate {
        availability: availability.transpose()?,
        role: role.transpose()?,
        labels_put: request.labels_put,
        labels_remove: request.labels_remove,
        down_after: request.down_after_millis.map(Duration::from_millis),
    };
    let id = lookup::node(&manager.state(), &given)
        .map_err(not_found)?
        .id;
    if update.role == Some(Role::Manager) {
        manager.streams.wait_for_reconnect(id).await;
    }
    retry_on_conflict(|| async {
        let (changes, warnings) = manager
            .update_node(&given, update.clone())
            .map_err(refused)?;
        let state = manager.state();
        risks::check(&state, &changes, request.is_confirmed)?;

        let mut moving_services = Vec::new();
        if update.availability == Some(Availability::Drain) {
            let drained = dry_run::apply_changes(&state, &changes);
            let movable = requests::risks::movable_services(&drained, id);
            moving_services.extend(movable.iter().map(|it| it.0));
        }
        manager.commit(changes).await?;
        Ok(v1::UpdateNodeResponse {
            id: id.0,
            warnings,
            moving_services,
        })
    })
    .await
}

async fn remove_node(
    manager: &Manager,
    request: v1::RemoveNodeRequest,
    contacted: Option<NodeId>,
) -> Reply<v1::Empty> {
    let given = resolve(&request.node, contacted);
    let changes = requests::remove_node(&manager.state(), &given, request.force);
    let (mut changes, state) = (changes.map_err(refused)?, manager.state());
    risks::check(&state, &changes, request.is_confirmed)?;

    changes.push(Change::SetPeerKey {
        key: crate::manager::new_peer_key(),
    });
    manager.commit(changes).await?;
    Ok(v1::Empty {})
}

async fn get_backup(manager: &Manager, _: v1::Empty) -> Reply<v1::Backup> {
    manager.cluster()?;
    let state = crate::features::backups::encode(&manager.state());
    Ok(v1::Backup {
        state: state.map_err(|error| Status::internal(error.to_string()))?,
    })
}

async fn get_join_token(
    manager: &Manager,
    request: v1::GetJoinTokenRequest,
) -> Reply<v1::GetJoinTokenResponse> {
    let role = Role::try_from(request.role())?;
    if request.rotate {
        let secret = crate::manager::new_join_secret();
        manager
            .commit(vec![Change::SetJoinSecret { role, secret }])
            .await?;
    }
    let token = manager.join_token(role)?.to_string();
    Ok(v1::GetJoinTokenResponse {
        token,
        address: manager.address().to_string(),
    })
}
