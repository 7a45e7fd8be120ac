//! Answers one request: by itself, or with the answer of a task.

use crate::body::Body;
use crate::client::{Client, OpenRequest};
use crate::forward::Forwarding;
use crate::pages::{self, ErrorPage};
use crate::upload::Upload;
use crate::{auth, headers};
use agent_core::proxy::{Decision, RequestFacts};
use common::domains::TLS_CHALLENGE_HEADER;
use common::domains::traffic::LoggedRequest;
use common::{ServiceId, WallTime};
use http::{HeaderValue, Method, Request, Response, StatusCode, Version, header};
use hyper::body::Incoming;
use std::sync::Arc;
use tokio::time::Instant;

/// Longer hosts, methods and paths are cut off in the log.
const LOGGED_BYTES_MAX: usize = 160;

/// What is known about a request so far.
struct Record {
    logged: LoggedRequest,
    service: Option<ServiceId>,
    /// Whether the client is outside of the local network and the cluster.
    is_from_stranger: bool,
    started_at: Instant,
}

pub(crate) async fn answer(
    open: OpenRequest,
    request: Request<Incoming>,
) -> Result<Response<Body>, !> {
    let client = &open.client;
    let is_http_1 = request.version() < Version::HTTP_2;
    let is_head = request.method() == Method::HEAD;
    let mut record = Record::new(client, &request);
    let answered = route(client, request, &mut record).await;

    // After a malformed request, it is not certain where the next one begins.
    let is_malformed = matches!(answered, Err(ErrorPage::Malformed | ErrorPage::Unsupported));
    let page = answered.as_ref().err().copied();
    let mut response = answered.unwrap_or_else(ErrorPage::response);
    record.finish(client, &response, page);

    let is_last = is_malformed || client.must_reconnect();
    if is_http_1 && is_last && response.status() != StatusCode::SWITCHING_PROTOCOLS {
        let close = HeaderValue::from_static("close");
        response.headers_mut().insert(header::CONNECTION, close);
    }
    if !is_http_1 {
        headers::detach_values(response.headers_mut());
    }
    // With HTTP/2, hyper would send the text of the proxy's own pages.
    if is_head && response.body().task.is_none() {
        *response.body_mut() = Body::of_text(String::new());
    }

    response.body_mut().request = Some(open);
    Ok(response)
}

async fn route(
    client: &Arc<Client>,
    request: Request<Incoming>,
    record: &mut Record,
) -> Result<Response<Body>, ErrorPage> {
    let (head, body) = request.into_parts();
    let body = Upload::new(body, client);
    let host = headers::check(&head)?;
    let uri = head.uri.clone();
    let mut routing = client.shared.routing();

    let forwarded_for = headers::entries(&head.headers, &headers::FORWARDED_FOR);
    let forwarded_scheme = headers::entries(&head.headers, &headers::FORWARDED_PROTO).next_back();
    let is_trusted = routing.table.is_trusted(client.peer);
    let had_tls = is_trusted && forwarded_scheme == Some("https");
    let facts = RequestFacts {
        host: host.to_str().map_err(|_| ErrorPage::Malformed)?,
        path: uri.path(),
        is_https: client.has_tls || had_tls,
        client: routing
            .table
            .client(client.peer, forwarded_for)
            .ok_or(ErrorPage::Malformed)?,
        is_relayed: !is_trusted && headers::is_relayed(&head.headers),
        own: client.own,
    };
    record.logged.client = facts.client;
    record.logged.host = shortened(facts.host);
    record.is_from_stranger = routing.table.is_from_stranger(facts);
    if !facts.path.starts_with('/') {
        return Err(ErrorPage::Malformed);
    }

    // Another proxy's connection counts against the visitor that it is serving.
    if is_trusted || facts.is_relayed {
        let mut origin = client.shared.origin(facts.client, facts.own);
        origin.is_local &= !facts.is_relayed;
        client.slot.set_origin(origin);
    }

    let mut forwarding = Forwarding::new(client, head, body, &host, facts);
    let mut passed_auth = None;

    // Each attempt has the newest table, which may have other tasks or another route.
    let (mut response, route) = loop {
        let route = match routing.table.decide(facts) {
            Decision::Forward(route) => route,
            Decision::Refuse(refusal) => return Err(ErrorPage::Refused(refusal)),
            Decision::Redirect(origin) => {
                let target = uri.path_and_query().map_or("/", |it| it.as_str());
                return pages::redirect(origin + target);
            }
            Decision::AnswerChallenge {
                key_authorization,
                has_tls_challenge,
            } => {
                return Ok(challenge_response(key_authorization, has_tls_challenge));
            }
        };

        // A route without a login may lead to the same program as one with a login.
        if passed_auth.is_none() || passed_auth != route.route.auth {
            auth::remove_forged(&mut forwarding.headers);
            passed_auth = None;
        }
        if let Some(auth) = &route.route.auth
            && passed_auth.is_none()
        {
            let check = auth::check(client, facts.client, auth, &mut forwarding);
            let checked = Box::pin(check).await;
            if let Some(refusal) = checked.unwrap_or_else(|it| Some(it.response())) {
                break (refusal, route);
            }
            passed_auth = Some(auth.clone());
        }

        record.service = Some(route.service);
        if let Some(response) = forwarding.attempt(&routing, route).await? {
            break (response, route);
        }
        routing = client.shared.routing();
    };

    headers::prepare_for_client(response.headers_mut(), &route.route, facts);
    Ok(response)
}

fn challenge_response(key_authorization: String, has_tls_challenge: bool) -> Response<Body> {
    let mut response = pages::text(StatusCode::OK, key_authorization);

    if has_tls_challenge {
        let ready = HeaderValue::from_static("ready");
        response.headers_mut().insert(TLS_CHALLENGE_HEADER, ready);
    }
    response
}

impl Record {
    fn new(client: &Client, request: &Request<Incoming>) -> Record {
        let logged = LoggedRequest {
            answered_at: WallTime::default(),
            client: client.peer,
            method: shortened(request.method().as_str()),
            host: String::new(),
            path: shortened(request.uri().path()),
            status: 0,
            latency_micros: 0,
            task: None,
        };

        Record {
            logged,
            service: None,
            is_from_stranger: true,
            started_at: Instant::now(),
        }
    }

    fn finish(self, client: &Client, response: &Response<Body>, page: Option<ErrorPage>) {
        let has_reached_task = !matches!(page, Some(ErrorPage::NoTask | ErrorPage::NoConnection));
        let is_provokable_error =
            response.status().as_u16() >= 500 && self.is_from_stranger && has_reached_task;

        let logged = LoggedRequest {
            answered_at: runtime::clock::wall(),
            status: response.status().as_u16(),
            latency_micros: self.started_at.elapsed().as_micros() as u64,
            task: response.body().task,
            ..self.logged
        };
        client
            .shared
            .traffic
            .record(self.service, logged, is_provokable_error);
    }
}

fn shortened(text: &str) -> String {
    text[..text.floor_char_boundary(LOGGED_BYTES_MAX)].to_owned()
}
