//! Sends a request to a task, and to another one if that is safe after a failure.

use crate::backend::{Backend, Exchange, RequestBody};
use crate::body::Body;
use crate::client::{Client, OpenRequest};
use crate::headers;
use crate::pages::ErrorPage;
use crate::routing::Routing;
use crate::upload::{BadUpload, Upload};
use agent_core::proxy::{RequestFacts, SiteRoute, TargetState};
use common::TaskId;
use common::domains::{Route, RouteProtocol};
use http::request::Parts;
use http::uri::{PathAndQuery, Scheme};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri, Version, header};
use http_body::Body as _;
use http_body_util::{Either, Empty};
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A request that crashes its task must not crash all of them.
const SENDS_MAX: u32 = 3;
/// A request waits for so long if no task takes it, as during a failover or an update.
const HOLD_LIMIT: Duration = Duration::from_secs(10);
/// A task that starts to listen does not change the table.
const HOLD_RETRY: Duration = Duration::from_millis(100);

/// A request on its way to a task.
pub(crate) struct Forwarding<'a> {
    client: &'a Arc<Client>,
    method: Method,
    uri: Uri,
    pub(crate) headers: HeaderMap,
    body: Option<Upload>,
    /// Whether a task may get the request although another one may have got it.
    is_repeatable: bool,
    upgrade: Option<(HeaderValue, OnUpgrade)>,
    /// The tasks that have failed since the last wait.
    failed: Vec<TaskId>,
    sends: u32,
    held_since: Option<Instant>,
}

enum Tried {
    Answered(Response<Body>),
    Failed,
    /// The page is for the case that waiting does not help.
    NoTaskLeft(ErrorPage),
}

impl<'a> Forwarding<'a> {
    pub(crate) fn new(
        client: &'a Arc<Client>,
        mut head: Parts,
        body: Option<Upload>,
        host: &HeaderValue,
        facts: RequestFacts<'_>,
    ) -> Forwarding<'a> {
        let upgrade = headers::requested_upgrade(&head).zip(head.extensions.remove());
        headers::prepare_for_task(&mut head.headers, host, facts.client, facts.is_https);

        // The length is the one that hyper enforces, whatever the client has written.
        if head.headers.remove(header::CONTENT_LENGTH).is_some()
            && let Some(length) = body.as_ref().map_or(Some(0), |it| it.size_hint().exact())
        {
            head.headers.insert(header::CONTENT_LENGTH, length.into());
        }

        let is_safe = matches!(head.method, Method::GET | Method::HEAD | Method::OPTIONS);
        Forwarding {
            client,
            method: head.method,
            uri: head.uri,
            headers: head.headers,
            is_repeatable: is_safe && body.is_none(),
            body,
            upgrade,
            failed: Vec::new(),
            sends: 0,
            held_since: None,
        }
    }

    /// Returns a `GET` that describes this request to a service that checks logins.
    pub(crate) fn describe_at(&self, uri: Uri) -> Result<Forwarding<'a>, ErrorPage> {
        let value = |text: &str| HeaderValue::try_from(text).map_err(|_| ErrorPage::Malformed);
        let target = self.uri.path_and_query().ok_or(ErrorPage::Malformed)?;

        let mut headers = self.headers.clone();
        headers.remove(header::CONTENT_LENGTH);
        headers.remove(header::EXPECT);
        headers.insert(headers::FORWARDED_METHOD, value(self.method.as_str())?);
        headers.insert(headers::FORWARDED_URI, value(target.as_str())?);

        Ok(Forwarding {
            client: self.client,
            method: Method::GET,
            uri,
            headers,
            body: None,
            is_repeatable: true,
            upgrade: None,
            failed: Vec::new(),
            sends: 0,
            held_since: None,
        })
    }

    /// Returns `None` if another attempt is worthwhile, with the newest table.
    pub(crate) async fn attempt(
        &mut self,
        routing: &Routing,
        route: &SiteRoute,
    ) -> Result<Option<Response<Body>>, ErrorPage> {
        match self.try_next_task(routing, route).await? {
            Tried::Answered(response) => Ok(Some(response)),
            Tried::Failed => Ok(None),
            Tried::NoTaskLeft(page) => {
                if Box::pin(self.hold()).await {
                    Ok(None)
                } else {
                    Err(page)
                }
            }
        }
    }

    /// Waits a moment for a task. Returns `false` if the request has waited too long.
    async fn hold(&mut self) -> bool {
        if self.held_since.get_or_insert_with(Instant::now).elapsed() >= HOLD_LIMIT {
            return false;
        }

        let mut routing = self.client.shared.routing.subscribe();
        drop(tokio::time::timeout(HOLD_RETRY, routing.changed()).await);
        true
    }

    async fn try_next_task(
        &mut self,
        routing: &Routing,
        route: &SiteRoute,
    ) -> Result<Tried, ErrorPage> {
        let Some(backend) = self.choose(routing, route) else {
            let page = if self.failed.is_empty() {
                ErrorPage::NoTask
            } else {
                ErrorPage::NoConnection
            };
            self.failed.clear();
            return Ok(Tried::NoTaskLeft(page));
        };

        let mut exchange = Exchange::begin(backend, self.client);
        match self.send(&mut exchange, route).await? {
            Some(response) => self.pass_on(response, exchange).map(Tried::Answered),
            None => {
                self.failed.push(backend.key.task);
                Ok(Tried::Failed)
            }
        }
    }

    fn choose<'r>(&self, routing: &'r Routing, route: &'r SiteRoute) -> Option<&'r Arc<Backend>> {
        routing
            .backends(route)
            .filter(|it| it.state() <= TargetState::Unresponsive)
            .filter(|it| !self.failed.contains(&it.key.task))
            .min_by_key(|it| (it.state(), it.rank()))
    }

    /// Returns `None` if another task may get the request.
    async fn send(
        &mut self,
        exchange: &mut Exchange,
        route: &SiteRoute,
    ) -> Result<Option<Response<Incoming>>, ErrorPage> {
        let backend = Arc::clone(&exchange.backend);
        let chosen_as = backend.state();
        let has_got_worse =
            |it| it == TargetState::Lost || (it == TargetState::Unresponsive && it != chosen_as);

        if !exchange.is_connected() {
            let is_connected = tokio::select! {
                connected = Box::pin(exchange.connect()) => connected.is_ok(),
                () = backend.wait_for(has_got_worse) => false,
            };
            if !is_connected {
                return Ok(None);
            }
        }

        // A request that cannot be repeated waits until the managers give the task up too.
        let is_repeatable = self.is_repeatable;
        let gives_up = |it| it == TargetState::Lost || (is_repeatable && has_got_worse(it));

        let sent = tokio::select! {
            biased;
            sent = exchange.send(self.request(&route.route)?) => Some(sent),
            () = backend.wait_for(gives_up) => None,
        };
        match sent {
            Some(Ok(response)) => return Ok(Some(response)),
            Some(Err(mut error)) => {
                if let Some(unsent) = error.take_message() {
                    if let Either::Left(body) = unsent.into_body() {
                        self.body = Some(body);
                    }
                    return Ok(None);
                }

                let error = error.into_error();
                if cause_of::<BadUpload>(&error).is_some() {
                    return Err(ErrorPage::Malformed);
                }
                if cause_of::<io::Error>(&error).is_some_and(is_timeout) {
                    return Err(ErrorPage::NoAnswer);
                }
            }
            None => {}
        }

        self.sends += 1;
        if is_repeatable && self.sends < SENDS_MAX {
            Ok(None)
        } else {
            Err(ErrorPage::BrokenAnswer)
        }
    }

    fn request(&mut self, route: &Route) -> Result<Request<RequestBody>, ErrorPage> {
        let mut headers = self.headers.clone();
        let mut uri = http::uri::Parts::default();
        uri.path_and_query = Some(self.target(route)?);

        if route.strip_path {
            let prefix = HeaderValue::from_str(route.path.as_str());
            headers.insert(
                headers::FORWARDED_PREFIX,
                prefix.expect("a route's path is text"),
            );
        }

        let version = match route.protocol {
            RouteProtocol::Http | RouteProtocol::Https => {
                if let Some((protocol, _)) = &self.upgrade {
                    headers::set_upgrade(&mut headers, protocol.clone());
                }
                if self.body.is_some() && !headers.contains_key(header::CONTENT_LENGTH) {
                    headers.insert(
                        header::TRANSFER_ENCODING,
                        HeaderValue::from_static("chunked"),
                    );
                }
                Version::HTTP_11
            }
            RouteProtocol::H2c => {
                let host = headers.remove(header::HOST);
                uri.authority = host.and_then(|it| it.as_bytes().try_into().ok());
                uri.scheme = Some(Scheme::HTTP);
                Version::HTTP_2
            }
        };

        let mut request = Request::new(match self.body.take() {
            Some(body) => Either::Left(body),
            None => Either::Right(Empty::new()),
        });
        *request.method_mut() = self.method.clone();
        *request.uri_mut() = Uri::from_parts(uri).map_err(|_| ErrorPage::Malformed)?;
        *request.version_mut() = version;
        *request.headers_mut() = headers;
        Ok(request)
    }

    fn target(&self, route: &Route) -> Result<PathAndQuery, ErrorPage> {
        let whole = self.uri.path_and_query().ok_or(ErrorPage::Malformed)?;
        if !route.strip_path {
            return Ok(whole.clone());
        }

        let rest = whole
            .as_str()
            .strip_prefix(route.path.as_str())
            .unwrap_or_default();
        let rest = rest.trim_prefix('/');
        format!("/{rest}")
            .try_into()
            .map_err(|_| ErrorPage::Malformed)
    }

    fn pass_on(
        &mut self,
        mut response: Response<Incoming>,
        exchange: Exchange,
    ) -> Result<Response<Body>, ErrorPage> {
        let task = exchange.backend.key.task;
        let protocol = response.headers().get(header::UPGRADE).cloned();
        headers::remove_hop_by_hop(response.headers_mut());
        *response.version_mut() = Version::HTTP_11;

        // Bytes pass unread only after both sides have agreed on that.
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            let ((_, of_client), protocol) = self
                .upgrade
                .take()
                .zip(protocol)
                .ok_or(ErrorPage::BrokenAnswer)?;
            headers::set_upgrade(response.headers_mut(), protocol);

            let of_task = hyper::upgrade::on(&mut response);
            let tunnel = tunnel(self.client.open_request(), of_client, of_task, exchange);
            self.client.spawn("tunnel", tunnel);

            let mut body = Body::of_text(String::new());
            body.task = Some(task);
            return Ok(response.map(|_| body));
        }

        let content_type = response.headers().get(header::CONTENT_TYPE);
        let is_endless =
            content_type.is_some_and(|it| it.as_bytes().starts_with(b"text/event-stream"));
        Ok(response.map(|it| Body::of_task(it, exchange, is_endless)))
    }
}

fn cause_of<E: Error + 'static>(error: &hyper::Error) -> Option<&E> {
    let mut causes = std::iter::successors(error.source(), |it| (*it).source());
    causes.find_map(|it| it.downcast_ref())
}

fn is_timeout(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::TimedOut
}

/// Ends when the task is about to stop, so that the client connects to another one.
async fn tunnel(_open: OpenRequest, of_client: OnUpgrade, of_task: OnUpgrade, exchange: Exchange) {
    let copy = async {
        let mut client = TokioIo::new(of_client.await.ok()?);
        let mut task = TokioIo::new(of_task.await.ok()?);
        tokio::io::copy_bidirectional(&mut client, &mut task)
            .await
            .ok()
    };

    tokio::select! {
        _ = copy => {}
        () = exchange.backend.wait_for(|it| it >= TargetState::Draining) => {}
    }
}
