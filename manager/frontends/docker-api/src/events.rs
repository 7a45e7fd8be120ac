//! The events of the engine, together with those of the cluster.

use crate::containers;
use crate::error::{Answer, Error};
use crate::filters::Filters;
use crate::logs::seconds;
use crate::permit_stream;
use client::Client;
use common::cluster::event::{ClusterEvent, ObjectKind};
use common::{NodeId, ServiceId, WallTime};
use docker_socket::Call;
use futures_util::{Stream, StreamExt as _, future, stream};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The filters that select objects by their name or ID.
const OBJECT_FILTERS: [&str; 10] = [
    "container",
    "image",
    "volume",
    "network",
    "daemon",
    "plugin",
    "service",
    "node",
    "secret",
    "config",
];

/// An event in Docker's terms.
#[derive(Debug)]
pub(crate) struct Event {
    pub(crate) kind: &'static str,
    pub(crate) action: &'static str,
    pub(crate) id: String,
    pub(crate) attributes: BTreeMap<String, String>,
    pub(crate) time: WallTime,
}

pub(crate) async fn stream(client: &Client, call: &Call, this_node: NodeId) -> Answer {
    let response = call.engine.open(&["events"], &call.query).await?;
    if !response.status().is_success() {
        return Ok(response);
    }
    let of_engine = docker_socket::json_lines(response.into_body());

    let filters = Filters::unchecked(&call.query)?;
    let permit = permit_stream(call)?;
    let stored = client.events().await?;
    let past = past_events(call, &stored.events)?;

    let mut sources = vec![until_end(new_events(client.clone(), stored.version))];
    if call.settings.sees_all_nodes() {
        sources.push(until_end(containers::events(client, this_node).await?));
    }
    let of_cluster = stream::iter(past)
        .map(Some)
        .chain(stream::select_all(sources));

    let of_cluster = of_cluster.filter_map(move |event| {
        let _held = &permit;
        future::ready(match event {
            Some(event) => event.passes(&filters).then(|| Some(event.render())),
            None => Some(None),
        })
    });

    // The answer ends with any of its sources, so that the client reconnects and misses nothing.
    let prefer_cluster = |(): &mut ()| stream::PollNext::Left;
    let all = stream::select_with_strategy(of_cluster, until_end(of_engine), prefer_cluster);
    let documents = all.scan((), |(), it| future::ready(it));
    Ok(docker_socket::stream_of_json(documents))
}

/// Marks the end of the stream with `None`.
fn until_end<T: Send + 'static>(
    items: impl Stream<Item = T> + Send + 'static,
) -> stream::BoxStream<'static, Option<T>> {
    items.map(Some).chain(stream::iter([None])).boxed()
}

fn past_events(call: &Call, stored: &[ClusterEvent]) -> Result<Vec<Event>, Error> {
    let since = seconds(&call.query, "since")?;
    let until = seconds(&call.query, "until")?;
    if since.is_none() && until.is_none() {
        return Ok(Vec::new());
    }

    let period = since.unwrap_or(i64::MIN)..=until.unwrap_or(i64::MAX);
    let is_within =
        |it: &Event| i64::try_from(it.time.0 / 1000).is_ok_and(|it| period.contains(&it));
    Ok(stored
        .iter()
        .filter_map(convert)
        .filter(is_within)
        .collect())
}

fn new_events(client: Client, after: u64) -> impl Stream<Item = Event> + Send + 'static {
    let batches = stream::unfold((client, after), |(client, after)| async move {
        let found = client.wait_for_events(after).await.ok()?;
        let events: Vec<Event> = found.events.iter().filter_map(convert).collect();
        Some((stream::iter(events), (client, found.version)))
    });
    batches.flatten()
}

/// Swarm has three actions. Those of skep are more exact, and are added as an attribute.
fn convert(event: &ClusterEvent) -> Option<Event> {
    let action = match (event.kind, event.action.as_str()) {
        (_, "create") | (ObjectKind::Node, "join") => "create",
        (ObjectKind::Network, "remove") => "destroy",
        (_, "remove") => "remove",
        (_, _) => "update",
    };

    let mut attributes = BTreeMap::from([
        ("name".to_owned(), event.name.clone()),
        ("skep.action".to_owned(), event.action.clone()),
    ]);
    if !event.author.is_empty() {
        attributes.insert("skep.author".to_owned(), event.author.clone());
    }

    Some(Event {
        kind: event.kind.as_str(),
        action,
        // All kinds of IDs have the same text.
        id: ServiceId(event.id?).to_string(),
        attributes,
        time: event.stamp.wall,
    })
}

impl Event {
    fn scope(&self) -> &'static str {
        if self.kind == "container" {
            "local"
        } else {
            "swarm"
        }
    }

    fn passes(&self, filters: &Filters) -> bool {
        let name = self.attributes.get("name").map_or("", String::as_str);
        let is_named = |given: &str| self.id.starts_with(given) || name.starts_with(given);
        let selects =
            |filter: &&str| filters.any(filter, |it| *filter == self.kind && is_named(it));

        filters.equal("type", self.kind)
            && filters.equal("event", self.action)
            && filters.equal("scope", self.scope())
            && filters.labels("label", &self.attributes)
            && OBJECT_FILTERS.iter().all(selects)
    }

    fn render(&self) -> Value {
        let mut document = json!({
            "Type": self.kind,
            "Action": self.action,
            "Actor": { "ID": self.id, "Attributes": self.attributes },
            "scope": self.scope(),
            "time": self.time.0 / 1000,
            "timeNano": self.time.0.saturating_mul(1_000_000),
        });

        // Older clients read these for containers.
        if self.kind == "container" {
            document["status"] = self.action.into();
            document["id"] = self.id.as_str().into();
        }
        document
    }
}
