//! The view of a stack.

use super::data;
use super::widgets::{self, Tone, ago, badge};
use crate::error::PageError;
use crate::sessions::Session;
use common::{Name, Stamp};
use maud::{Markup, html};
use proto::v1;

pub(super) async fn sections(session: &Session, name: &Name) -> Result<Vec<Markup>, PageError> {
    let client = &session.client;
    let history = client.stack_versions(name).await?.versions;
    let (found, status) = tokio::try_join!(client.services(), client.problems())?;

    let mut services = found.value;
    services.retain(|it| it.service.spec.stack.as_ref() == Some(name));
    let names: Vec<String> = services
        .iter()
        .map(|it| it.service.spec.name.to_string())
        .collect();
    let tasks = client.tasks(&names).await?.value;
    let mut volumes = client.volumes(&[]).await?;
    volumes.retain(|volume| volume.services.iter().any(|it| names.contains(it)));

    let head = html! { section #head { h1 { (name) " " span.role.muted { "stack" } } } };
    let problems = status
        .problems
        .iter()
        .filter(|it| it.is_of_service && names.contains(&it.subject));

    Ok(vec![
        head,
        widgets::problems(problems),
        widgets::services(&services),
        widgets::tasks(&tasks, found.now),
        data::section(&volumes),
        versions(session, &history, found.now),
    ])
}

fn versions(session: &Session, versions: &[v1::StackVersion], now: Stamp) -> Markup {
    html! {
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
                            @if age == 0 { (badge(Tone::Good, "current")) } @else {
                                (widgets::rollback(session, it.number))
                            }
                        }
                    }
                }
            }
        }
    }
}
