//! Requests about autoscaling, schedules and newer images.

use super::Reply;
use super::control::{not_found, refused};
use super::image_versions::Registries;
use super::status::select_services;
use crate::image_updates::newest;
use crate::manager::Manager;
use manager_core::leader::image_updates::{is_newer, was_rejected};
use manager_core::requests::automation::{self, Action};
use manager_core::state::lookup;
use proto::v1;
use proto::v1::automate_service_request::Action as Requested;
use tonic::Status;

pub(super) async fn act(
    manager: &Manager,
    request: v1::AutomateServiceRequest,
) -> Reply<v1::AutomateServiceResponse> {
    let action = match request.action() {
        Requested::ResumeScaling => Action::ResumeScaling,
        Requested::Run => Action::Run,
        Requested::PauseSchedule => Action::PauseSchedule,
        Requested::ResumeSchedule => Action::ResumeSchedule,
        Requested::Unspecified => return Err(Status::invalid_argument("no action")),
    };
    let change = automation::act(&manager.state(), &request.service, action).map_err(refused)?;
    manager.commit(vec![change]).await?;
    let state = manager.state();
    let runs = &lookup::service(&state, &request.service).map_err(not_found)?.automation.runs;
    Ok(v1::AutomateServiceResponse { run: runs.last().map_or(0, |it| it.number) })
}

pub(super) async fn newer_images(
    manager: &Manager,
    _: v1::Empty,
) -> Reply<v1::ListNewerImagesResponse> {
    let (mut registries, mut images) = (Registries::new(manager), Vec::new());
    for service in select_services(&manager.state(), &[])? {
        let (newest, remark) = match newest(&mut registries, &service).await {
            Ok(image) if !is_newer(&service, &image) => continue,
            Ok(image) if was_rejected(&service, &image) => {
                (image.to_string(), "was rolled back before".to_owned())
            }
            Ok(image) => (image.to_string(), String::new()),
            Err(reason) => (String::new(), reason),
        };
        let now = manager.now().wall;
        let policy = service.spec.auto_update.as_ref().filter(|_| remark.is_empty());
        let next = policy.and_then(|it| Some(it.zone.display(it.at.next(&it.zone, now)?, now)));
        images.push(v1::NewerImage {
            service: service.spec.name.to_string(),
            current: service.spec.task.container.image.to_string(),
            newest,
            remark,
            next_update: next.unwrap_or_default(),
        });
    }
    Ok(v1::ListNewerImagesResponse { images })
}
