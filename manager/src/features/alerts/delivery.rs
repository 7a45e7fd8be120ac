//! Sends a notification to ntfy, Gotify, a webhook or a mail server. Errors never contain the URL.

use super::smtp;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use common::ClusterId;
use common::cluster::alert::{AlertStatus, Notification, Receiver, ReceiverKind};
use common::secret::Secret;
use common::time::calendar::rfc3339;
use http::{Request, header};
use hyper_util::rt::TokioIo;
use runtime::net::http::Stream;
use rustls::pki_types::{CertificateDer, ServerName, pem::PemObject as _};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use url::{Position, Url};

const SEND_LIMIT: Duration = Duration::from_secs(15);
/// Of Debian and Alpine, and of Fedora.
const SYSTEM_ROOTS: [&str; 2] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
];

/// Checks a user's URL.
pub(crate) fn receiver(kind: ReceiverKind, text: &str) -> Result<Receiver, String> {
    let (schemes, example) = match kind {
        ReceiverKind::Ntfy => (["http", "https"], "https://ntfy.sh/TOPIC"),
        ReceiverKind::Webhook => (["http", "https"], "https://example.com/hook"),
        ReceiverKind::Gotify => (["http", "https"], "https://HOST/message?token=TOKEN"),
        ReceiverKind::Email => (
            ["smtp", "smtps"],
            "smtp://USER:PASSWORD@HOST?to=me@example.com",
        ),
    };
    let is_complete = |url: &Url| match kind {
        ReceiverKind::Ntfy => url.path().len() > 1,
        ReceiverKind::Webhook => true,
        ReceiverKind::Gotify => url.path().ends_with("/message"),
        ReceiverKind::Email => smtp::addresses(url).is_some(),
    };
    let url = Url::parse(text)
        .ok()
        .filter(|it| schemes.contains(&it.scheme()) && it.has_host());
    let url = url
        .filter(is_complete)
        .ok_or_else(|| format!("expected a URL such as {example}"))?;
    let host = url[Position::BeforeHost..Position::AfterPort].to_owned();
    Ok(Receiver {
        kind,
        url: Secret::new(text.into()),
        host,
    })
}

pub(crate) async fn send(
    receiver: &Receiver,
    cluster: ClusterId,
    notification: &Notification,
) -> Result<(), String> {
    let url = Url::parse(&String::from_utf8_lossy(receiver.url.reveal())).map_err(text)?;
    let id = format!("{cluster}-{}", notification.number);
    let sending = async {
        match receiver.kind {
            ReceiverKind::Email => smtp::send(&url, &id, notification).await,
            kind @ (ReceiverKind::Ntfy | ReceiverKind::Webhook | ReceiverKind::Gotify) => {
                post(&url, request(kind, &url, &id, notification).map_err(text)?).await
            }
        }
    };
    let sent = tokio::time::timeout(SEND_LIMIT, Box::pin(sending)).await;
    sent.map_err(|_| format!("no answer within {} s", SEND_LIMIT.as_secs()))?
}

fn request(
    kind: ReceiverKind,
    url: &Url,
    id: &str,
    notification: &Notification,
) -> http::Result<Request<String>> {
    let Notification {
        status,
        cause,
        subject,
        command,
        stamp,
        ..
    } = notification;
    let (title, message) = (notification.title(), notification.body());
    let is_firing = *status == AlertStatus::Firing;
    let mut request = Request::post(&url[Position::BeforePath..Position::AfterQuery])
        .header(
            header::HOST,
            &url[Position::BeforeHost..Position::AfterPort],
        )
        .header(
            header::USER_AGENT,
            concat!("skep/", env!("CARGO_PKG_VERSION")),
        )
        .header("idempotency-key", id);
    if let Some([user, password]) = login(url) {
        let login = BASE64_STANDARD.encode(format!("{user}:{password}"));
        request = request.header(header::AUTHORIZATION, format!("Basic {login}"));
    }
    let body = match kind {
        ReceiverKind::Ntfy => {
            let priority = if is_firing { "high" } else { "default" };
            return request
                .header("title", title)
                .header("priority", priority)
                .body(message);
        }
        ReceiverKind::Gotify => {
            json!({"title": title, "message": message, "priority": if is_firing { 8 } else { 4 }})
        }
        // Slack and Mattermost show `text`, and Discord shows `content`.
        ReceiverKind::Webhook | ReceiverKind::Email => json!({
            "id": id, "time": rfc3339(stamp.wall), "status": status.as_str(), "cause": cause,
            "subject": subject, "message": notification.text, "command": command,
            "text": format!("{title}\n{message}"), "content": format!("{title}\n{message}"),
        }),
    };
    request
        .header(header::CONTENT_TYPE, "application/json")
        .body(body.to_string())
}

async fn post(url: &Url, request: Request<String>) -> Result<(), String> {
    let mut stream = connect(url, url.port_or_known_default().unwrap_or_default()).await?;
    if url.scheme() == "https" {
        stream = start_tls(url, stream).await?;
    }
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.map_err(text)?;
    let connection = async {
        // The response has the error too.
        drop(connection.await);
        std::future::pending().await
    };
    let status = tokio::select! {
        response = sender.send_request(request) => response.map_err(text)?.status(),
        () = connection => unreachable!("it is pending"),
    };
    status
        .is_success()
        .then_some(())
        .ok_or_else(|| format!("the receiver has answered {status}"))
}

/// The user and the password.
pub(super) fn login(url: &Url) -> Option<[String; 2]> {
    let parts = [url.username(), url.password().unwrap_or_default()];
    let decode = |it| {
        percent_encoding::percent_decode_str(it)
            .decode_utf8_lossy()
            .into_owned()
    };
    (parts != ["", ""]).then(|| parts.map(decode))
}

fn host(url: &Url) -> &str {
    url.host_str().unwrap_or_default().trim_matches(['[', ']'])
}

pub(super) async fn connect(url: &Url, port: u16) -> Result<Box<dyn Stream>, String> {
    let stream = TcpStream::connect((host(url), port)).await;
    Ok(Box::new(
        stream.map_err(|error| format!("cannot connect: {error}"))?,
    ))
}

/// Reads the system's authorities each time, so that they use no memory between alerts.
pub(super) async fn start_tls(
    url: &Url,
    stream: Box<dyn Stream>,
) -> Result<Box<dyn Stream>, String> {
    let mut roots = rustls::RootCertStore::empty();
    let files = std::env::var("SSL_CERT_FILE")
        .into_iter()
        .chain(SYSTEM_ROOTS.map(str::to_owned));
    roots.add_parsable_certificates(
        files
            .flat_map(CertificateDer::pem_file_iter)
            .flatten()
            .flatten(),
    );
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider);
    let config = config.with_safe_default_protocol_versions().map_err(text)?;
    let config = Arc::new(config.with_root_certificates(roots).with_no_client_auth());
    let name = ServerName::try_from(host(url).to_owned()).map_err(text)?;
    let stream = tokio_rustls::TlsConnector::from(config)
        .connect(name, stream)
        .await;
    Ok(Box::new(
        stream.map_err(|error| format!("TLS has failed: {error}"))?,
    ))
}

pub(super) fn text(error: impl ToString) -> String {
    error.to_string()
}
