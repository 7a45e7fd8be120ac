//! Checks the login of a request: by basic auth, or by asking another service.
//!
//! If the check is impossible, the request is refused.

use crate::body::Body;
use crate::client::Client;
use crate::forward::Forwarding;
use crate::headers;
use crate::pages::ErrorPage;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use common::Name;
use common::domains::{Auth, ForwardAuth};
use http::{HeaderMap, HeaderName, HeaderValue, Response, header};
use runtime::net::quota::client_network;
use runtime::sealing::login_digest;
use std::net::IpAddr;
use std::time::Duration;

const REMOTE_USER: HeaderName = HeaderName::from_static("remote-user");
/// After ten wrong passwords, a client may try one in this time.
const WRONG_PASSWORD_COST: Duration = Duration::from_secs(2);

/// With these headers, Authelia, authentik, oauth2-proxy and others name the user.
const IDENTITY_PREFIXES: [&str; 10] = [
    "remote-",
    "x-auth-request-",
    "x-authenticated-",
    "x-authentik-",
    "x-forwarded-email",
    "x-forwarded-groups",
    "x-forwarded-preferred-username",
    "x-forwarded-user",
    "x-remote-",
    "x-webauth-",
];

/// Returns the answer for a visitor who may not pass. Otherwise, the request names its user.
pub(crate) async fn check(
    client: &Client,
    visitor: IpAddr,
    auth: &Auth,
    request: &mut Forwarding<'_>,
) -> Result<Option<Response<Body>>, ErrorPage> {
    match auth {
        Auth::Basic(secret) => {
            check_password(client, visitor, secret, &mut request.headers).await?;
            Ok(None)
        }
        Auth::Forward(forward) => {
            let answer = ask(client, forward, request).await?;
            if !answer.status().is_success() {
                return Ok(Some(answer));
            }

            for (name, value) in answer
                .headers()
                .iter()
                .filter(|(it, _)| is_identity(it.as_str()))
            {
                request.headers.append(name, value.clone());
            }
            Ok(None)
        }
    }
}

/// Removes the headers with which a client could pass for another user, or have the login service
/// judge another URL.
pub(crate) fn remove_forged(headers: &mut HeaderMap) {
    headers::remove_if(headers, |name| {
        let name = name.as_str();
        name.starts_with("x-original-") || is_identity(name)
    });
}

fn is_identity(name: &str) -> bool {
    IDENTITY_PREFIXES.iter().any(|it| name.starts_with(it))
}

async fn check_password(
    client: &Client,
    visitor: IpAddr,
    secret: &Name,
    headers: &mut HeaderMap,
) -> Result<(), ErrorPage> {
    let routing = client.shared.routing();
    let logins = routing.table.config.logins.get(secret);
    let logins = logins
        .filter(|it| it.problem.is_none())
        .ok_or(ErrorPage::NoLoginService)?;

    // The task does not get the password.
    let given = headers.remove(header::AUTHORIZATION);
    let login = given
        .and_then(|it| decode(&it))
        .ok_or(ErrorPage::LoginNeeded)?;

    // The limit comes first, or a right guess would show by its quick answer.
    let attempts = client
        .shared
        .wrong_passwords
        .acquire(client_network(visitor));
    let attempts = attempts
        .filter(|it| !it.is_exhausted())
        .ok_or(ErrorPage::TooManyLogins)?;
    if !logins
        .digests
        .contains(&login_digest(logins.version, &login))
    {
        attempts.throttle(WRONG_PASSWORD_COST).await;
        return Err(ErrorPage::LoginNeeded);
    }

    let user = login.split(|it| *it == b':').next().unwrap_or_default();
    headers.extend(
        HeaderValue::from_bytes(user)
            .ok()
            .map(|it| (REMOTE_USER, it)),
    );
    Ok(())
}

fn decode(authorization: &HeaderValue) -> Option<Vec<u8>> {
    let (scheme, encoded) = authorization.to_str().ok()?.split_once(' ')?;
    let decoded = BASE64_STANDARD.decode(encoded.trim()).ok()?;
    scheme.eq_ignore_ascii_case("basic").then_some(decoded)
}

async fn ask(
    client: &Client,
    forward: &ForwardAuth,
    request: &Forwarding<'_>,
) -> Result<Response<Body>, ErrorPage> {
    let path = forward
        .path
        .parse()
        .map_err(|_| ErrorPage::NoLoginService)?;
    let mut question = request.describe_at(path)?;

    loop {
        let routing = client.shared.routing();
        let route = routing
            .table
            .auth_routes
            .get(forward)
            .ok_or(ErrorPage::NoLoginService)?;

        let attempt = question.attempt(&routing, route).await;
        if let Some(answer) = attempt.map_err(|_| ErrorPage::NoLoginService)? {
            return Ok(answer);
        }
    }
}
