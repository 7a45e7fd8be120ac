//! Server-sent events: the sections of a page that have changed, and new lines of logs.

use crate::api::Reply;
use crate::pages::{self, Charts, View};
use crate::sessions::Sessions;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::{HeaderValue, Response, header};
use http_body::Frame;
use http_body_util::StreamBody;
use maud::Markup;
use proto::v1;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, Interval};
use tonic::{Streaming, body::Body};

const PERIOD: Duration = Duration::from_secs(1);
/// After these, the stream pauses for a period. The tasks' nodes then hold their lines back.
const LOG_LINES_AT_ONCE_MAX: usize = 500;

struct Live {
    sessions: Sessions,
    cookie: String,
    view: View,
    ticks: Interval,
    charts: Charts,
    sent: BTreeSet<String>,
    logs: Option<Streaming<v1::LogChunk>>,
    log_lines: usize,
}

/// It ends with the session.
pub(crate) fn stream(sessions: Sessions, cookie: String, view: View) -> Response<Body> {
    let ticks = tokio::time::interval(PERIOD);
    let (charts, sent) = (Charts::default(), BTreeSet::new());
    let live = Live {
        sessions,
        cookie,
        view,
        ticks,
        charts,
        sent,
        logs: None,
        log_lines: 0,
    };
    let events = stream::unfold(Box::new(live), |mut live| {
        Box::pin(async move { Some((live.next().await?, live)) })
    });
    let frames = events.map(|it| Reply::Ok(Frame::data(Bytes::from(it))));
    let mut response = Response::new(Body::new(StreamBody::new(frames)));
    response.headers_mut().insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("text/event-stream"),
    );
    response
}

impl Live {
    async fn next(&mut self) -> Option<String> {
        let logs = self
            .logs
            .as_mut()
            .filter(|_| self.log_lines < LOG_LINES_AT_ONCE_MAX);
        tokio::select! {
            biased;
            _ = self.ticks.tick() => {
                let start = Instant::now();
                let events = Box::pin(self.refresh()).await;
                // A large cluster must not keep its leader busy.
                self.ticks.reset_after((4 * start.elapsed()).clamp(PERIOD, 5 * PERIOD));
                events
            }
            Some(chunk) = async { Some(logs?.message().await) } => {
                self.log_lines += 1;
                let Ok(Some(chunk)) = chunk else {
                    self.logs = None;
                    return Some(String::new());
                };
                Some(event("log", &pages::log_line(&chunk).into_string()))
            }
        }
    }

    async fn refresh(&mut self) -> Option<String> {
        let session = self.sessions.find(&self.cookie)?;
        let sections = match pages::sections(&session, &self.view, &mut self.charts).await {
            Ok(sections) => sections,
            Err(error) => {
                return Some(event(
                    "state",
                    &format!("Not up to date: {}", error.message()),
                ));
            }
        };
        let sections = sections.into_iter().map(Markup::into_string).collect();
        let before = std::mem::replace(&mut self.sent, sections);
        let mut events: String = self
            .sent
            .difference(&before)
            .map(|it| event("section", it))
            .collect();
        self.log_lines = 0;
        if let (View::Service(name), None) = (&self.view, &self.logs) {
            let request = v1::ServiceLogsRequest {
                follow: true,
                ..pages::log_request(name)
            };
            self.logs = session
                .api
                .control()
                .service_logs(request)
                .await
                .ok()
                .map(|it| it.into_inner());
            events += &event("clear-log", "");
        }
        Some(events + &event("state", ""))
    }
}

fn event(name: &str, data: &str) -> String {
    format!(
        "event: {name}\ndata: {}\n\n",
        data.replace(['\n', '\r'], " ")
    )
}
