//! Routes, logins and security headers.

use crate::error::PageError;
use crate::sessions::{Role, Session, Sessions, new_token};
use crate::view::View;
use crate::{actions, live, pages};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use maud::Markup;
use runtime::net::http::{Body, Handler, response};
use std::sync::Arc;
use std::time::Duration;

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
const FILES: [StaticFile; 3] = [
    StaticFile {
        path: "/style.css",
        content_type: "text/css",
        text: include_str!("../static/style.css"),
    },
    StaticFile {
        path: "/live.js",
        content_type: "text/javascript",
        text: include_str!("../static/live.js"),
    },
    StaticFile {
        path: "/icon.svg",
        content_type: "image/svg+xml",
        text: include_str!("../static/icon.svg"),
    },
];
const LOG_IN: &str = "Run `skep dashboard` on a manager. It prints an address that works once.";

struct StaticFile {
    path: &'static str,
    content_type: &'static str,
    text: &'static str,
}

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
        let (head, body) = request.into_parts();
        let Some(path) = head.uri.path().strip_prefix(&self.base) else {
            return self.public(&head);
        };
        let Some((cookie, session)) = self.find_session(&head.headers) else {
            return not_logged_in();
        };

        let answered = match (&head.method, path.strip_prefix("/live")) {
            (&Method::POST, _) if path == "/logout" => self.log_out(cookie, &session, body).await,
            (&Method::POST, _) => Box::pin(self.act(&session, path, body)).await,
            (_, Some(path)) => self.live(cookie, path),
            (_, None) => Box::pin(self.page(&session, path)).await,
        };

        answered.unwrap_or_else(|error| {
            let page = pages::message(&self.base, error.title(), &error.to_string());
            html(error.status(), page)
        })
    }

    /// Returns the first cookie that has a session, and that session.
    fn find_session<'a>(&self, headers: &'a HeaderMap) -> Option<(&'a str, Session)> {
        headers
            .get_all(header::COOKIE)
            .iter()
            .flat_map(|it| it.to_str())
            .flat_map(|it| it.split("; "))
            .filter_map(|it| it.strip_prefix(COOKIE))
            .find_map(|cookie| Some((cookie, self.sessions.find(cookie)?)))
    }

    /// Serves what needs no session: static files, and the login.
    fn public(&self, head: &http::request::Parts) -> Response<Body> {
        let path = head.uri.path();
        if let Some(file) = FILES.iter().find(|it| it.path == path) {
            return static_file(file);
        }

        match path.strip_prefix("/login/") {
            Some(token) if head.method == Method::GET => self.log_in(token),
            Some(_) | None => not_logged_in(),
        }
    }

    fn log_in(&self, token: &str) -> Response<Body> {
        let Some(value) = self.sessions.log_in(token) else {
            return not_logged_in();
        };

        let base = &self.base;
        let secure = if self.has_tls { "; Secure" } else { "" };
        let cookie = format!(
            "{COOKIE}{value}; Path={base}/; Max-Age=604800; HttpOnly; SameSite=Lax{secure}"
        );
        let cookie = cookie.parse().expect("it is ASCII");

        let mut response = redirect(&format!("{base}/"));
        response.headers_mut().insert(header::SET_COOKIE, cookie);
        response
    }

    async fn log_out(
        &self,
        cookie: &str,
        session: &Session,
        body: Incoming,
    ) -> Result<Response<Body>, PageError> {
        read_form(session, body).await?;

        self.sessions.log_out(cookie);
        Ok(redirect("/"))
    }

    async fn page(&self, session: &Session, path: &str) -> Result<Response<Body>, PageError> {
        let view = View::of(path).ok_or(PageError::NoSuchPage)?;
        let document = pages::document(&self.base, session, &view).await?;
        Ok(html(StatusCode::OK, document))
    }

    fn live(&self, cookie: &str, path: &str) -> Result<Response<Body>, PageError> {
        let view = View::of(path).ok_or(PageError::NoSuchPage)?;
        Ok(live::stream(self.sessions.clone(), cookie.to_owned(), view))
    }

    async fn act(
        &self,
        session: &Session,
        path: &str,
        body: Incoming,
    ) -> Result<Response<Body>, PageError> {
        if session.role == Role::Viewer {
            return Err(PageError::ReadOnly);
        }
        let view = View::of(path).ok_or(PageError::NoSuchPage)?;
        let form = read_form(session, body).await?;

        actions::run(&session.client, &view, &form).await?;
        Ok(redirect(&format!("{}{}", self.base, view.path())))
    }
}

/// Reads a form, and checks that it comes from a page of this session.
async fn read_form(session: &Session, body: Incoming) -> Result<actions::Form, PageError> {
    let read = Limited::new(body, FORM_BYTES_MAX).collect();
    let Ok(Ok(body)) = tokio::time::timeout(FORM_LIMIT, read).await else {
        return Err(PageError::ForeignForm);
    };

    let bytes = body.to_bytes();
    let form: actions::Form = url::form_urlencoded::parse(&bytes).into_owned().collect();
    match form.get("token") {
        Some(token) if session.form_token.matches(token.as_bytes()) => Ok(form),
        Some(_) | None => Err(PageError::ForeignForm),
    }
}

fn not_logged_in() -> Response<Body> {
    let page = pages::message("", "Not logged in", LOG_IN);
    html(StatusCode::UNAUTHORIZED, page)
}

fn static_file(file: &StaticFile) -> Response<Body> {
    let mut response = response(StatusCode::OK, file.content_type, file.text.to_owned());
    let caching = HeaderValue::from_static("max-age=300");
    response
        .headers_mut()
        .insert(header::CACHE_CONTROL, caching);
    response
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
