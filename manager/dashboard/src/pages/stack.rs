//! The view of a stack.

use super::widgets::{self, ago, badge};
use crate::api::Reply;
use crate::sessions::Session;
use common::{Name, Stamp};
use maud::{Markup, html};
use proto::v1;

pub(super) async fn sections(session: &Session, name: &Name) -> Reply<Vec<Markup>> {
    let (api, request) = (
        &session.api,
        v1::ListStackVersionsRequest {
            stack: name.to_string(),
        },
    );
    let versions = api
        .control()
        .list_stack_versions(request)
        .await?
        .into_inner()
        .versions;
    let ((mut services, now), status) = tokio::try_join!(api.services(None), api.problems())?;
    services.retain(|(it, _)| it.spec.stack.as_ref() == Some(name));
    let names: Vec<String> = services
        .iter()
        .map(|(it, _)| it.spec.name.to_string())
        .collect();
    let problems = status
        .problems
        .iter()
        .filter(|it| it.is_of_service && names.contains(&it.subject));
    let tasks = api
        .tasks(v1::ListTasksRequest {
            services: names.clone(),
            ..Default::default()
        })
        .await?;
    let versions = html! {
        section #versions {
            h2 { "Versions" }
            table {
                @for (age, it) in versions.iter().rev().enumerate() {
                    tr {
                        td.name { "v" (it.number) }
                        td.muted {
                            (ago(it.since.map(Stamp::from).unwrap_or_default(), now))
                            ", by " (it.author)
                            @if let Some(number) = it.restored { ", restores v" (number) }
                        }
                        td.end {
                            @if age == 0 { (badge("good", "current")) } @else {
                                (widgets::rollback(session, it.number))
                            }
                        }
                    }
                }
            }
        }
    };
    let head = html! { section #head { h1 { (name) " " span.role.muted { "stack" } } } };
    let (services, tasks) = (widgets::services(&services), widgets::tasks(&tasks, now));
    Ok(vec![
        head,
        widgets::problems(problems),
        services,
        tasks,
        versions,
    ])
}
