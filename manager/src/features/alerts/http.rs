//! Posts a notification to ntfy, Gotify or a webhook, and requests a heartbeat URL.

use super::error::DeliveryError;
use crate::features::connection::{Login, exchange};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use common::cluster::alert::{AlertStatus, Notification};
use common::time::calendar::rfc3339;
use http::request::Builder;
use http::{Method, Request, header};
use serde_json::{Value, json};
use url::{Position, Url};

const USER_AGENT: &str = concat!("skep/", env!("CARGO_PKG_VERSION"));

#[derive(Debug, Clone, Copy)]
pub(super) enum Format {
    Ntfy,
    Gotify,
    Webhook,
}

pub(super) async fn send(
    format: Format,
    url: &Url,
    id: &str,
    notification: &Notification,
) -> Result<(), DeliveryError> {
    let head = request_head(Method::POST, url).header("idempotency-key", id);
    let request = match format {
        Format::Ntfy => ntfy_request(head, notification)?,
        Format::Gotify => json_request(head, &gotify_body(notification))?,
        Format::Webhook => json_request(head, &webhook_body(id, notification))?,
    };
    submit(url, request).await
}

pub(super) async fn get(url: &Url) -> Result<(), DeliveryError> {
    let request = request_head(Method::GET, url).body(String::new())?;
    submit(url, request).await
}

fn request_head(method: Method, url: &Url) -> Builder {
    let path = &url[Position::BeforePath..Position::AfterQuery];
    let host = &url[Position::BeforeHost..Position::AfterPort];
    let head = Request::builder()
        .method(method)
        .uri(path)
        .header(header::HOST, host)
        .header(header::USER_AGENT, USER_AGENT);

    let Some(Login { user, password }) = Login::of(url) else {
        return head;
    };
    let login = BASE64_STANDARD.encode(format!("{user}:{password}"));
    head.header(header::AUTHORIZATION, format!("Basic {login}"))
}

fn ntfy_request(head: Builder, notification: &Notification) -> http::Result<Request<String>> {
    let is_firing = notification.status == AlertStatus::Firing;
    let priority = if is_firing { "high" } else { "default" };

    head.header("title", notification.title())
        .header("priority", priority)
        .body(notification.body())
}

fn json_request(head: Builder, body: &Value) -> http::Result<Request<String>> {
    head.header(header::CONTENT_TYPE, "application/json")
        .body(body.to_string())
}

fn gotify_body(notification: &Notification) -> Value {
    let is_firing = notification.status == AlertStatus::Firing;
    json!({
        "title": notification.title(),
        "message": notification.body(),
        "priority": if is_firing { 8 } else { 4 },
    })
}

fn webhook_body(id: &str, notification: &Notification) -> Value {
    let text = format!("{}\n{}", notification.title(), notification.body());
    json!({
        "id": id,
        "time": rfc3339(notification.stamp.wall),
        "status": notification.status.as_str(),
        "cause": notification.cause,
        "subject": notification.subject,
        "message": notification.text,
        "command": notification.command,
        // Slack and Mattermost show `text`, and Discord shows `content`.
        "text": text,
        "content": text,
    })
}

async fn submit(url: &Url, request: Request<String>) -> Result<(), DeliveryError> {
    let status = exchange(url, "", request, |it| std::future::ready(it.status())).await?;
    if !status.is_success() {
        return Err(DeliveryError::HttpStatus(status));
    }
    Ok(())
}
