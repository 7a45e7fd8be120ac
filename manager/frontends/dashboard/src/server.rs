//! Routes, logins and security headers.

use crate::actions::{self, Next};
use crate::deploy::{self, Draft, Outcome};
use crate::error::PageError;
use crate::fields::Fields;
use crate::session::Session;
use crate::view::View;
use crate::{Manager, Site, browser, live, logs, pages};
use client::Client;
use common::status::access::DASHBOARD_LOGIN_PATH;
use http::request::Parts;
use http::uri::Authority;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use maud::Markup;
use runtime::net::http::{Body, Handler, response};
use std::sync::Arc;
use std::time::Duration;

const COOKIE: &str = "skep-session=";
const COOKIE_SECONDS: u32 = 30 * 86_400;
/// This manager may apply a new login a moment after the leader.
const LOGIN_POLLS_MAX: u32 = 40;
const LOGIN_POLL_PERIOD: Duration = Duration::from_millis(50);
/// A Compose file grows when a form encodes it.
const FORM_BYTES_MAX: usize = 512 << 10;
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

struct StaticFile {
    path: &'static str,
    content_type: &'static str,
    text: &'static str,
}

struct Server {
    site: Site,
    manager: Arc<dyn Manager>,
}

pub(crate) fn handler(site: Site, manager: Arc<dyn Manager>) -> Handler {
    let server = Arc::new(Server { site, manager });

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
        let base = &self.site.base_path;
        let Some(path) = request.uri().path().strip_prefix(base).map(str::to_owned) else {
            let (head, _) = request.into_parts();
            return Box::pin(self.public(&head)).await;
        };
        let Some(session) = self.find_session(request.headers()) else {
            return not_logged_in();
        };

        let answered = if request.method() == Method::POST {
            Box::pin(self.post(&session, &path, request.into_body())).await
        } else {
            let query = Fields::decode(request.uri().query().unwrap_or_default().as_bytes());
            Box::pin(self.get(&session, &path, query)).await
        };
        answered.unwrap_or_else(|error| {
            let message = pages::message(error.title(), &[error.to_string()]);
            html(
                error.status(),
                pages::frame(base, &session, error.title(), &message),
            )
        })
    }

    /// Returns the session of the first cookie that has one.
    fn find_session(&self, headers: &HeaderMap) -> Option<Session> {
        let authority = Authority::try_from(headers.get(header::HOST)?.as_bytes()).ok()?;

        headers
            .get_all(header::COOKIE)
            .iter()
            .flat_map(|it| it.to_str())
            .flat_map(|it| it.split("; "))
            .filter_map(|it| it.strip_prefix(COOKIE))
            .find_map(|token| Session::find(&self.manager, token, authority.host()))
    }

    /// Serves what needs no session: static files, and the login.
    async fn public(&self, request: &Parts) -> Response<Body> {
        let path = request.uri.path();
        if let Some(file) = FILES.iter().find(|it| it.path == path) {
            return static_file(file);
        }

        match path.strip_prefix(DASHBOARD_LOGIN_PATH) {
            Some(invitation) if request.method == Method::GET => {
                self.log_in(invitation, &request.headers).await
            }
            Some(_) | None => not_logged_in(),
        }
    }

    async fn log_in(&self, invitation: &str, headers: &HeaderMap) -> Response<Body> {
        let user_agent = headers
            .get(header::USER_AGENT)
            .and_then(|it| it.to_str().ok());
        let browser = browser::describe(user_agent.unwrap_or_default());

        let client = Client::in_process(self.manager.own_calls());
        let Ok(token) = client.log_in_to_dashboard(invitation, browser).await else {
            return not_logged_in();
        };

        for _ in 0..LOGIN_POLLS_MAX {
            if self.manager.login(&token).is_some() {
                break;
            }
            tokio::time::sleep(LOGIN_POLL_PERIOD).await;
        }

        let base = &self.site.base_path;
        let secure = if self.site.has_tls { "; Secure" } else { "" };
        let cookie = format!(
            "{COOKIE}{token}; Path={base}/; Max-Age={COOKIE_SECONDS}; HttpOnly; SameSite=Lax{secure}"
        );
        let cookie = cookie.parse().expect("it is ASCII");

        let mut response = self.redirect(&View::Overview);
        response.headers_mut().insert(header::SET_COOKIE, cookie);
        response
    }

    async fn get(
        &self,
        session: &Session,
        path: &str,
        query: Fields,
    ) -> Result<Response<Body>, PageError> {
        if let Some(path) = path.strip_prefix("/live") {
            let view = View::of(path)
                .filter(View::is_live)
                .ok_or(PageError::NoSuchPage)?;
            return Ok(live::stream(session.clone(), view, query));
        }

        match View::of(path).ok_or(PageError::NoSuchPage)? {
            View::Logs(subject) if query.has("download") => {
                logs::download(&session.client, &subject, logs::Filter::of(&query)).await
            }
            view => {
                let document =
                    pages::document(&self.site.base_path, session, &view, &query).await?;
                Ok(html(StatusCode::OK, document))
            }
        }
    }

    async fn post(
        &self,
        session: &Session,
        path: &str,
        body: Incoming,
    ) -> Result<Response<Body>, PageError> {
        let form = read_form(body).await?;
        session.check_origin(&form)?;

        if path == "/logout" {
            let client = Client::in_process(self.manager.own_calls());
            client.log_out_of_dashboard(&session.token).await?;
            return Ok(self.redirect(&View::Overview));
        }

        session.require_admin()?;
        match View::of(path).ok_or(PageError::NoSuchPage)? {
            View::Deploy(_) => Box::pin(self.deploy(session, &form)).await,
            view => Box::pin(self.act(session, &view, &form)).await,
        }
    }

    async fn act(
        &self,
        session: &Session,
        view: &View,
        form: &Fields,
    ) -> Result<Response<Body>, PageError> {
        let content = match actions::run(&session.client, form).await {
            Ok(Next::SamePage) => return Ok(self.redirect(view)),
            Ok(Next::Overview) => return Ok(self.redirect(&View::Overview)),
            Ok(Next::Report { title, lines }) => pages::message(title, &lines),
            Err(PageError::Risks(risks)) => pages::confirmation(view, form, &risks),
            Err(error) => return Err(error),
        };
        Ok(self.page(session, view.title(), &content))
    }

    async fn deploy(&self, session: &Session, form: &Fields) -> Result<Response<Body>, PageError> {
        let draft = Draft::of(&session.client, form).await?;

        Ok(match deploy::submit(&session.client, &draft, form).await {
            Outcome::Deployed(stack) => self.redirect(&View::Stack(stack)),
            Outcome::UpToDate(stack) => {
                let lines = [format!("{stack} already runs the newest images.")];
                self.page(session, "Up to date", &pages::message("Up to date", &lines))
            }
            Outcome::Reviewed(review) => {
                self.page(session, "Deploy", &pages::editor(session, &draft, &review))
            }
        })
    }

    fn page(&self, session: &Session, title: &str, content: &Markup) -> Response<Body> {
        html(
            StatusCode::OK,
            pages::frame(&self.site.base_path, session, title, content),
        )
    }

    fn redirect(&self, view: &View) -> Response<Body> {
        let location = format!("{}{}", self.site.base_path, view.path());

        let mut response = response(StatusCode::SEE_OTHER, "text/plain", String::new());
        response
            .headers_mut()
            .insert(header::LOCATION, location.parse().expect("names are ASCII"));
        response
    }
}

async fn read_form(body: Incoming) -> Result<Fields, PageError> {
    let read = Limited::new(body, FORM_BYTES_MAX).collect();
    let Ok(Ok(body)) = tokio::time::timeout(FORM_LIMIT, read).await else {
        return Err(PageError::UnreadableForm);
    };
    Ok(Fields::decode(&body.to_bytes()))
}

fn not_logged_in() -> Response<Body> {
    html(StatusCode::UNAUTHORIZED, pages::not_logged_in())
}

fn static_file(file: &StaticFile) -> Response<Body> {
    let mut response = response(StatusCode::OK, file.content_type, file.text.to_owned());
    let headers = response.headers_mut();

    headers.insert(
        header::CACHE_CONTROL,
        HeaderValue::from_static("max-age=300"),
    );
    // A client without a login must not keep its connection.
    headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    response
}

fn html(status: StatusCode, page: Markup) -> Response<Body> {
    response(status, "text/html; charset=utf-8", page.into_string())
}
