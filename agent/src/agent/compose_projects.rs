//! Answers the leader's requests about the projects of `docker compose` on this node.

use crate::engine::docker::Docker;
use common::stack::compose_project::{ComposeProject, ReplacedContainer};
use proto::v1::compose_request::Action;
use proto::v1::{self, frame};
use std::error::Error;
use tokio::sync::Mutex;

/// A new leader repeats a request that may still be in progress. A late stop must not follow the
/// restore, so they run in the order of their arrival.
static CHANGING: Mutex<()> = Mutex::const_new(());

/// A fake engine has no projects.
pub(super) async fn answer(docker: Option<Docker>, request: v1::ComposeRequest) -> frame::Of {
    let Some(docker) = docker else {
        return list(&[]);
    };

    let answered = Box::pin(carry_out(&docker, request)).await;
    answered.unwrap_or_else(|error| frame::Of::Failure(error.to_string()))
}

async fn carry_out(
    docker: &Docker,
    request: v1::ComposeRequest,
) -> Result<frame::Of, Box<dyn Error + Send + Sync>> {
    let action = request.action();
    let project = &request.project;

    let mut containers = Vec::new();
    for container in request.containers {
        containers.push(ReplacedContainer::try_from(container)?);
    }
    containers.sort_by_key(|it| it.level);

    match action {
        Action::List if project.is_empty() => return Ok(list(&docker.compose_projects().await?)),
        Action::List => return Ok(list(docker.compose_project(project).await?.as_slice())),
        Action::Stop => {
            let _turn = CHANGING.lock().await;
            docker.stop_replaced(&containers).await?;
        }
        Action::Restore => {
            let _turn = CHANGING.lock().await;
            docker.restore_replaced(project, &containers).await?;
            tracing::info!(%project, "the containers of Docker Compose run again");
        }
        Action::Unspecified => return Err(super::streams::UNSUPPORTED.into()),
    }
    Ok(frame::Of::Complete(v1::Empty {}))
}

fn list(projects: &[ComposeProject]) -> frame::Of {
    let projects = proto::limits::list(projects.iter().map(v1::ComposeProject::from));
    frame::Of::ComposeProjects(v1::ComposeProjects { projects })
}
