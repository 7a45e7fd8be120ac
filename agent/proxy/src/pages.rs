//! The answers that the proxy gives itself. They name no service, node or address.

use crate::body::Body;
use agent_core::proxy::Refusal;
use http::{HeaderValue, Response, StatusCode, header};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ErrorPage {
    Refused(Refusal),
    Malformed,
    Unsupported,
    LoginNeeded,
    TooManyLogins,
    NoLoginService,
    NoTask,
    NoConnection,
    BrokenAnswer,
    NoAnswer,
}

impl ErrorPage {
    pub(crate) fn response(self) -> Response<Body> {
        let (status, sentence) = self.content();
        let mut response = text(status, format!("{status}\n\n{sentence}\n"));

        let headers = response.headers_mut();
        if status == StatusCode::SERVICE_UNAVAILABLE {
            headers.insert(header::RETRY_AFTER, HeaderValue::from_static("10"));
        }
        if self == ErrorPage::LoginNeeded {
            let challenge = HeaderValue::from_static(r#"Basic realm="login", charset="UTF-8""#);
            headers.insert(header::WWW_AUTHENTICATE, challenge);
        }
        response
    }

    fn content(self) -> (StatusCode, &'static str) {
        match self {
            ErrorPage::Refused(Refusal::UnknownName) => (
                StatusCode::NOT_FOUND,
                "No site is configured for this name.",
            ),
            ErrorPage::Refused(Refusal::UnknownPath) => {
                (StatusCode::NOT_FOUND, "This site has nothing at this path.")
            }
            ErrorPage::Refused(Refusal::AmbiguousPath) => (
                StatusCode::BAD_REQUEST,
                "This path is ambiguous: an application could read it as another one.",
            ),
            ErrorPage::Refused(Refusal::NotAllowed) => (
                StatusCode::FORBIDDEN,
                "This site is not open to your network.",
            ),
            ErrorPage::Refused(Refusal::UntrustedProxy) => (
                StatusCode::FORBIDDEN,
                "This site is only for the local network, and the request came through a proxy. If \
                 that proxy is yours, trust it with `skep domain config --trusted-add`.",
            ),
            ErrorPage::Refused(Refusal::FromCluster) => (
                StatusCode::FORBIDDEN,
                "This site is only for the local network, and the request came from a node or one \
                 of its containers. Try it from another machine. If the site is yours, \
                 `allow: [local, cluster]` admits the nodes too.",
            ),
            ErrorPage::Refused(Refusal::NoCertificate) => (
                StatusCode::SERVICE_UNAVAILABLE,
                "This site has no certificate yet. If it is yours, `skep domain ls` says why.",
            ),
            ErrorPage::Refused(Refusal::NeedsOwnConnection) => (
                StatusCode::MISDIRECTED_REQUEST,
                "This site needs a TLS connection of its own, which no other proxy ends.",
            ),
            ErrorPage::Malformed => (
                StatusCode::BAD_REQUEST,
                "The request is malformed or ambiguous.",
            ),
            ErrorPage::Unsupported => (
                StatusCode::NOT_IMPLEMENTED,
                "The method or the encoding of the request is not supported.",
            ),
            ErrorPage::LoginNeeded => (
                StatusCode::UNAUTHORIZED,
                "This site needs a username and password.",
            ),
            ErrorPage::TooManyLogins => (
                StatusCode::TOO_MANY_REQUESTS,
                "Too many failed logins from your address. Try again in a moment.",
            ),
            ErrorPage::NoLoginService => (
                StatusCode::SERVICE_UNAVAILABLE,
                "This site cannot check logins now. If it is yours, `skep status` says why.",
            ),
            ErrorPage::NoTask => (
                StatusCode::SERVICE_UNAVAILABLE,
                "The application behind this site isn't running. If it is yours, `skep why` says why.",
            ),
            ErrorPage::NoConnection => (
                StatusCode::BAD_GATEWAY,
                "The application behind this site isn't accepting connections. If it is yours, check that it \
                 listens on 0.0.0.0, at the port that `skep domain ls` shows.",
            ),
            ErrorPage::BrokenAnswer => (
                StatusCode::BAD_GATEWAY,
                "The application behind this site didn't finish its response. If it is yours and \
                 speaks only HTTPS, its domain needs `protocol: https`.",
            ),
            ErrorPage::NoAnswer => (
                StatusCode::GATEWAY_TIMEOUT,
                "The application behind this site didn't respond in time.",
            ),
        }
    }
}

pub(crate) fn text(status: StatusCode, text: String) -> Response<Body> {
    let mut response = Response::new(Body::of_text(text));
    *response.status_mut() = status;

    let content_type = HeaderValue::from_static("text/plain; charset=utf-8");
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, content_type);
    response
}

pub(crate) fn redirect(location: String) -> Result<Response<Body>, ErrorPage> {
    let location = HeaderValue::try_from(location).map_err(|_| ErrorPage::Malformed)?;

    let mut response = text(StatusCode::PERMANENT_REDIRECT, String::new());
    response.headers_mut().insert(header::LOCATION, location);
    Ok(response)
}
