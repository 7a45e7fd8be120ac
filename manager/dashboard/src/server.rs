//! Routes, logins and security headers.

use crate::pages::{self, View};
use crate::sessions::{Session, Sessions, new_token};
use crate::{Role, actions, live};
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use maud::Markup;
use runtime::net::http::{Handler, response};
use std::sync::Arc;
use std::time::Duration;
use tonic::{Code, Status, body::Body};

const COOKIE: &str = "skep-session=";
const FORM_BYTES_MAX: usize = 4 << 10;
const FORM_LIMIT: Duration = Duration::from_secs(10);
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; form-action 'self'; base-uri 'self'; frame-ancestors 'none'";
const HEADERS: [(header::HeaderName, &str); 4] = [
    (header::CONTENT_SECURITY_POLICY, POLICY),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "no-referrer"),
    (header::CACHE_CONTROL, "no-store"),
];
const FILES: [(&str, &str, &str); 3] = [
    (
        "/style.css",
        "text/css",
        include_str!("../static/style.css"),
    ),
    (
        "/live.js",
        "text/javascript",
        include_str!("../static/live.js"),
    ),
    (
        "/icon.svg",
        "image/svg+xml",
        include_str!("../static/icon.svg"),
    ),
];
const LOG_IN: &str = "Run `skep dashboard` on a manager. It prints an address that works once.";

struct Server {
    sessions: Sessions,
    has_tls: bool,
    /// A random path above all pages. Cookies ignore ports, so without it, a browser would send the
    /// session to every service that is published on the manager.
    base: String,
}

pub(crate) fn handler(sessions: Sessions, has_tls: bool) -> Handler {
    let server = Arc::new(Server {
        sessions,
        has_tls,
        base: format!("/{:.12}", new_token()),
    });
    Arc::new(move |request| {
        let server = Arc::clone(&server);
        Box::pin(async move {
            let mut response = Box::pin(server.route(request)).await;
            for (name, value) in HEADERS {
                response
                    .headers_mut()
                    .entry(name)
                    .or_insert(HeaderValue::from_static(value));
            }
            response
        })
    })
}

impl Server {
    async fn route(&self, request: Request<Incoming>) -> Response<Body> {
        let (Server { sessions, base, .. }, (head, body)) = (self, request.into_parts());
        let Some(path) = head.uri.path().strip_prefix(base) else {
            return self.public(&head);
        };
        let cookies = head
            .headers
            .get_all(header::COOKIE)
            .iter()
            .flat_map(|it| it.to_str());
        let cookies = cookies.flat_map(|it| it.split("; "));
        let mut cookies = cookies.filter_map(|it| it.strip_prefix(COOKIE));
        let Some((cookie, session)) = cookies.find_map(|it| Some((it, sessions.find(it)?))) else {
            return not_logged_in();
        };
        let answered = match (&head.method, path.strip_prefix("/live")) {
            (&Method::POST, _) if path == "/logout" => read_form(&session, body).await.map(|_| {
                sessions.log_out(cookie);
                redirect("/")
            }),
            (&Method::POST, _) => Box::pin(act(base, &session, path, body)).await,
            (_, Some(path)) => {
                view(path).map(|it| live::stream(sessions.clone(), cookie.to_owned(), it))
            }
            (_, None) => Box::pin(page(base, &session, path)).await,
        };
        answered.unwrap_or_else(|error| refusal(base, &error))
    }

    /// Files, and the login.
    fn public(&self, head: &http::request::Parts) -> Response<Body> {
        let (path, base) = (head.uri.path(), &self.base);
        if let Some((_, kind, text)) = FILES.iter().find(|(it, ..)| *it == path) {
            let mut file = response(StatusCode::OK, kind, (*text).to_owned());
            file.headers_mut().insert(
                header::CACHE_CONTROL,
                HeaderValue::from_static("max-age=300"),
            );
            return file;
        }
        let token = path
            .strip_prefix("/login/")
            .filter(|_| head.method == Method::GET);
        let Some(cookie) = token.and_then(|it| self.sessions.log_in(it)) else {
            return not_logged_in();
        };
        let secure = if self.has_tls { "; Secure" } else { "" };
        let cookie = format!(
            "{COOKIE}{cookie}; Path={base}/; Max-Age=604800; HttpOnly; SameSite=Lax{secure}"
        );
        let mut response = redirect(&format!("{base}/"));
        response
            .headers_mut()
            .insert(header::SET_COOKIE, cookie.parse().expect("it is ASCII"));
        response
    }
}

fn not_logged_in() -> Response<Body> {
    html(
        StatusCode::UNAUTHORIZED,
        pages::message("", "Not logged in", LOG_IN),
    )
}

fn view(path: &str) -> Result<View, Status> {
    View::of(path).ok_or_else(|| Status::not_found("there is no such page"))
}

async fn page(base: &str, session: &Session, path: &str) -> Result<Response<Body>, Status> {
    Ok(html(
        StatusCode::OK,
        pages::document(base, session, &view(path)?).await?,
    ))
}

async fn act(
    base: &str,
    session: &Session,
    path: &str,
    body: Incoming,
) -> Result<Response<Body>, Status> {
    if session.role == Role::Viewer {
        return Err(Status::permission_denied("this login is read-only"));
    }
    let (view, form) = (view(path)?, read_form(session, body).await?);
    actions::run(&session.api, &view, &form).await?;
    Ok(redirect(&format!("{base}{}", view.path())))
}

async fn read_form(session: &Session, body: Incoming) -> Result<actions::Form, Status> {
    let read = tokio::time::timeout(FORM_LIMIT, Limited::new(body, FORM_BYTES_MAX).collect()).await;
    let bytes = read
        .ok()
        .and_then(Result::ok)
        .map(|it| it.to_bytes())
        .unwrap_or_default();
    let form: actions::Form = url::form_urlencoded::parse(&bytes).into_owned().collect();
    let is_own = form
        .get("token")
        .is_some_and(|it| session.form_token.matches(it.as_bytes()));
    is_own
        .then_some(form)
        .ok_or_else(|| Status::permission_denied("reload the page, and try again"))
}

fn refusal(base: &str, error: &Status) -> Response<Body> {
    if error.code() == proto::NEEDS_CONFIRMATION {
        let risks = error.message().replace('\n', ". ");
        let text = format!("{risks}. To do it anyway, use the command line.");
        return html(
            StatusCode::CONFLICT,
            pages::message(base, "Not changed", &text),
        );
    }

    let (status, title) = match error.code() {
        Code::NotFound => (StatusCode::NOT_FOUND, "Not found"),
        Code::PermissionDenied => (StatusCode::FORBIDDEN, "Not allowed"),
        Code::InvalidArgument | Code::FailedPrecondition => (StatusCode::CONFLICT, "Not changed"),
        _ => (StatusCode::SERVICE_UNAVAILABLE, "Not available"),
    };
    html(status, pages::message(base, title, error.message()))
}

fn html(status: StatusCode, page: Markup) -> Response<Body> {
    response(status, "text/html; charset=utf-8", page.into_string())
}

fn redirect(path: &str) -> Response<Body> {
    let mut response = response(StatusCode::SEE_OTHER, "text/plain", String::new());
    response
        .headers_mut()
        .insert(header::LOCATION, path.parse().expect("names are ASCII"));
    response
}
