//! Submits one plain mail: with TLS from the start for `smtps://`, and otherwise with STARTTLS.

use super::error::DeliveryError;
use crate::features::connection::{Connection, Login, connect, start_tls};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use common::cluster::alert::Notification;
use time::UtcDateTime;
use time::format_description::well_known::Rfc2822;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use url::Url;

const SMTPS_PORT: u16 = 465;
const SUBMISSION_PORT: u16 = 587;
const HELLO: &str = "EHLO skep.invalid";
const REPLY_BYTES_MAX: u64 = 16 << 10;
const BASE64_LINE_BYTES: usize = 57;

/// The sender and the recipients of a mail.
pub(super) struct Envelope {
    from: String,
    to: Vec<String>,
}

impl Envelope {
    /// Reads the query `to=a@example.com,b@example.com&from=…`. Without `from`, the sender is the
    /// user if that is an address, and otherwise the first recipient.
    pub(super) fn of(url: &Url) -> Option<Envelope> {
        let recipients = query_value(url, "to")?;
        let to: Vec<String> = recipients.split(',').map(str::to_owned).collect();

        let user = Login::of(url).map(|it| it.user).filter(|it| is_address(it));
        let from = query_value(url, "from").or(user).or(to.first().cloned())?;

        if !is_address(&from) || !to.iter().all(|it| is_address(it)) {
            return None;
        }
        Some(Envelope { from, to })
    }
}

fn query_value(url: &Url, name: &str) -> Option<String> {
    let (_, value) = url.query_pairs().find(|(key, _)| key == name)?;
    // In a query, `+` stands for a space. But an address can only have the former.
    Some(value.replace(' ', "+"))
}

fn is_address(text: &str) -> bool {
    text.contains('@') && text.chars().all(|it| it.is_ascii_graphic())
}

pub(super) async fn send(
    url: &Url,
    id: &str,
    notification: &Notification,
) -> Result<(), DeliveryError> {
    let envelope = Envelope::of(url).ok_or(DeliveryError::NoRecipient)?;
    let mut server = Server::open(url).await?;

    server
        .command(&format!("MAIL FROM:<{}>", envelope.from))
        .await?;
    for recipient in &envelope.to {
        server.command(&format!("RCPT TO:<{recipient}>")).await?;
    }
    server.command("DATA").await?;
    server.command(&mail(&envelope, id, notification)?).await?;

    // The server has accepted the mail already.
    drop(server.0.write_all(b"QUIT\r\n").await);
    Ok(())
}

/// Returns the headers, the body, and the dot that ends the mail.
fn mail(
    envelope: &Envelope,
    id: &str,
    notification: &Notification,
) -> Result<String, DeliveryError> {
    let from = &envelope.from;
    let to = envelope.to.join(", ");
    let subject = notification.title();

    let seconds = (notification.stamp.wall.0 / 1000).cast_signed();
    let date = UtcDateTime::from_unix_timestamp(seconds)?.format(&Rfc2822)?;

    let text = notification.body().replace('\n', "\r\n");
    let chunks = text.as_bytes().chunks(BASE64_LINE_BYTES);
    let lines: Vec<String> = chunks.map(|it| BASE64_STANDARD.encode(it)).collect();
    let body = lines.join("\r\n");

    Ok(format!(
        "From: skep <{from}>\r\n\
         To: {to}\r\n\
         Subject: {subject}\r\n\
         Date: {date}\r\n\
         Message-ID: <{id}@skep.invalid>\r\n\
         MIME-Version: 1.0\r\n\
         Content-Type: text/plain; charset=utf-8\r\n\
         Content-Transfer-Encoding: base64\r\n\
         \r\n\
         {body}\r\n\
         ."
    ))
}

struct Server(BufReader<Connection>);

impl Server {
    /// Connects, starts TLS if possible, and logs in if the URL has a user.
    async fn open(url: &Url) -> Result<Server, DeliveryError> {
        let mut has_tls = url.scheme() == "smtps";
        let default_port = if has_tls { SMTPS_PORT } else { SUBMISSION_PORT };

        let mut connection = connect(url, url.port().unwrap_or(default_port)).await?;
        if has_tls {
            connection = start_tls(url, connection, "").await?;
        }
        let mut server = Server(BufReader::new(connection));
        server.reply().await?;
        let mut extensions = server.command(HELLO).await?;

        if !has_tls && extensions.contains("STARTTLS") {
            server.command("STARTTLS").await?;
            let connection = start_tls(url, server.0.into_inner(), "").await?;
            server = Server(BufReader::new(connection));
            extensions = server.command(HELLO).await?;
            has_tls = true;
        }

        if let Some(login) = Login::of(url) {
            if !has_tls {
                return Err(DeliveryError::PasswordWithoutTls);
            }
            server.log_in(&login, &extensions).await?;
        }
        Ok(server)
    }

    async fn log_in(&mut self, login: &Login, extensions: &str) -> Result<(), DeliveryError> {
        let Login { user, password } = login;

        if extensions.contains("PLAIN") {
            let credentials = BASE64_STANDARD.encode(format!("\0{user}\0{password}"));
            self.command(&format!("AUTH PLAIN {credentials}")).await?;
        } else {
            self.command("AUTH LOGIN").await?;
            self.command(&BASE64_STANDARD.encode(user)).await?;
            self.command(&BASE64_STANDARD.encode(password)).await?;
        }
        Ok(())
    }

    /// Sends a line, and returns the reply.
    async fn command(&mut self, line: &str) -> Result<String, DeliveryError> {
        self.0.write_all(format!("{line}\r\n").as_bytes()).await?;
        self.0.flush().await?;
        self.reply().await
    }

    async fn reply(&mut self) -> Result<String, DeliveryError> {
        let mut reply = String::new();
        let mut limited = (&mut self.0).take(REPLY_BYTES_MAX);

        loop {
            let line_start = reply.len();
            limited.read_line(&mut reply).await?;

            match reply.as_bytes()[line_start..] {
                // All lines of a reply but the last have a dash after the code.
                [_, _, _, b'-', ..] => {}
                [b'2' | b'3', ..] => return Ok(reply),
                [] => return Err(DeliveryError::MailServerClosed),
                _ => {
                    let reply = reply.trim().to_owned();
                    return Err(DeliveryError::MailRefused { reply });
                }
            }
        }
    }
}
