//! Server-sent events: the sections of a page that have changed, and new lines of logs.

use crate::fields::Fields;
use crate::logs::LogSubject;
use crate::pages::{self, Cache, Page};
use crate::session::Session;
use crate::view::View;
use bytes::Bytes;
use client::{LogOptions, Logs};
use futures_util::{Stream, StreamExt as _, stream};
use http::{HeaderValue, Response, header};
use http_body::Frame;
use http_body_util::StreamBody;
use maud::Markup;
use runtime::net::http::Body;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, Interval};

const PERIOD: Duration = Duration::from_secs(1);
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// After this many, the stream pauses for a period. The tasks' nodes then hold their lines back.
const LOG_LINES_AT_ONCE_MAX: usize = 500;
const LOG_LINES_PER_TASK: u32 = 50;

struct Live {
    session: Session,
    view: View,
    query: Fields,
    ticks: Interval,
    cache: Cache,
    /// The sections that the browser has.
    sent: BTreeSet<String>,
    logs: Option<Logs>,
    logged_services: Vec<String>,
    /// The number of lines that were sent since the last refresh.
    log_lines: usize,
}

/// Streams the updates of a page until the session ends.
pub(crate) fn stream(session: Session, view: View, query: Fields) -> Response<Body> {
    let live = Live {
        session,
        view,
        query,
        ticks: tokio::time::interval(PERIOD),
        cache: Cache::default(),
        sent: BTreeSet::new(),
        logs: None,
        logged_services: Vec::new(),
        log_lines: 0,
    };
    let events = stream::unfold(Box::new(live), |mut live| {
        Box::pin(async move { Some((live.next().await?, live)) })
    });
    let frames = keep_alive(events).map(|it| Ok::<_, !>(Frame::data(Bytes::from(it))));

    let mut response = Response::new(Body::new(StreamBody::new(frames)));
    response.headers_mut().insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("text/event-stream"),
    );
    response
}

/// Without a leader, a refresh takes so long that the browser would try another manager.
fn keep_alive(events: impl Stream<Item = String> + Unpin) -> impl Stream<Item = String> {
    stream::unfold(events, |mut events| async {
        let next = tokio::time::timeout(SILENCE_MAX, events.next()).await;
        let text = next.unwrap_or_else(|_| Some(event("alive", "")))?;
        Some((text, events))
    })
}

impl Live {
    /// Returns the text of the next events, or `None` if the session has ended.
    async fn next(&mut self) -> Option<String> {
        let may_send_logs = self.log_lines < LOG_LINES_AT_ONCE_MAX;
        let logs = self.logs.as_mut();

        tokio::select! {
            biased;
            _ = self.ticks.tick() => {
                let start = Instant::now();
                let events = Box::pin(self.refresh()).await;
                // A large cluster must not keep its leader busy.
                self.ticks.reset_after((4 * start.elapsed()).clamp(PERIOD, 5 * PERIOD));
                events
            }
            Some(line) = async { Some(logs?.next().await) }, if may_send_logs => {
                self.log_lines += 1;
                let Ok(Some(mut line)) = line else {
                    self.logs = None;
                    return Some(String::new());
                };
                crate::logs::shorten(&mut line);
                Some(event("log", &pages::log_line(&line).into_string()))
            }
        }
    }

    async fn refresh(&mut self) -> Option<String> {
        if !self.session.is_valid() {
            return None;
        }

        let mut page = Page {
            session: &self.session,
            query: &self.query,
            cache: &mut self.cache,
        };
        let sections = match page.sections(&self.view).await {
            Ok(sections) => sections,
            Err(error) => return Some(event("state", &format!("Not up to date: {error}"))),
        };

        let current: BTreeSet<String> = sections.into_iter().map(Markup::into_string).collect();
        let changed = current.difference(&self.sent);
        let mut events: String = changed.map(|it| event("section", it)).collect();
        self.sent = current;

        self.log_lines = 0;
        if let Some(subject) = self.view.live_log() {
            events += &self.follow_log(&subject).await.unwrap_or_default();
        }

        Some(events + &event("state", &self.session.take_stale_warning()))
    }

    /// Opens the log, unless it is open and has all services. Returns the events for the browser.
    async fn follow_log(&mut self, subject: &LogSubject) -> Option<String> {
        let client = &self.session.client;
        let services = subject.services(client).await.ok()?;
        if self.logs.is_some() && services == self.logged_services {
            return None;
        }

        let options = LogOptions {
            follow: true,
            tail: Some(LOG_LINES_PER_TASK),
            ..LogOptions::default()
        };
        self.logs = client.logs(&services, &options).await.ok();
        self.logged_services = services;

        // The new stream repeats the last lines.
        Some(event("clear-log", ""))
    }
}

fn event(name: &str, data: &str) -> String {
    format!(
        "event: {name}\ndata: {}\n\n",
        data.replace('\r', " ").replace('\n', "\ndata: ")
    )
}
