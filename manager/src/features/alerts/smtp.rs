//! Submits one plain mail: with TLS from the start for `smtps://`, and otherwise with STARTTLS.

use super::delivery::{connect, login, start_tls, text};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use common::cluster::alert::Notification;
use runtime::net::http::Stream;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use url::Url;

const REPLY_BYTES_MAX: u64 = 16 << 10;
const BASE64_LINE_BYTES: usize = 57;

struct Server(BufReader<Box<dyn Stream>>);

/// The sender and the recipients, from the query `to=a@example.com,b@example.com&from=…`.
pub(super) fn addresses(url: &Url) -> Option<(String, Vec<String>)> {
    // In a query, `+` stands for a space.
    let value = |key| {
        url.query_pairs()
            .find(|it| it.0 == key)
            .map(|it| it.1.replace(' ', "+"))
    };
    let is_address = |it: &String| it.contains('@') && it.chars().all(|it| it.is_ascii_graphic());
    let to: Vec<String> = value("to")?.split(',').map(str::to_owned).collect();
    let user = login(url).map(|[user, _]| user).filter(is_address);
    let from = value("from")
        .or(user)
        .or(to.first().cloned())
        .filter(is_address)?;
    to.iter().all(is_address).then_some((from, to))
}

pub(super) async fn send(url: &Url, id: &str, notification: &Notification) -> Result<(), String> {
    let (from, to) = addresses(url).ok_or("the URL has no valid recipient")?;
    let mut server = open(url).await?;
    server.command(&format!("MAIL FROM:<{from}>")).await?;
    for recipient in &to {
        server.command(&format!("RCPT TO:<{recipient}>")).await?;
    }
    server.command("DATA").await?;
    let body = notification.body().replace('\n', "\r\n");
    let lines = body
        .as_bytes()
        .chunks(BASE64_LINE_BYTES)
        .map(|it| BASE64_STANDARD.encode(it));
    let seconds = (notification.stamp.wall.0 / 1000).cast_signed();
    let date = time::UtcDateTime::from_unix_timestamp(seconds).map_err(text)?;
    let date = date
        .format(&time::format_description::well_known::Rfc2822)
        .map_err(text)?;
    let mail = format!(
        "From: skep <{from}>\r\nTo: {}\r\nSubject: {}\r\nDate: {date}\r\n\
         Message-ID: <{id}@skep.invalid>\r\nMIME-Version: 1.0\r\n\
         Content-Type: text/plain; charset=utf-8\r\nContent-Transfer-Encoding: base64\r\n\r\n{}\r\n.",
        to.join(", "),
        notification.title(),
        lines.collect::<Vec<_>>().join("\r\n"),
    );
    server.command(&mail).await?;
    // The server has accepted the mail already.
    drop(server.0.write_all(b"QUIT\r\n").await);
    Ok(())
}

async fn open(url: &Url) -> Result<Server, String> {
    let mut has_tls = url.scheme() == "smtps";
    let stream = connect(url, url.port().unwrap_or(if has_tls { 465 } else { 587 })).await?;
    let mut server = Server(BufReader::new(if has_tls {
        start_tls(url, stream).await?
    } else {
        stream
    }));
    server.reply().await?;
    let mut features = server.command("EHLO skep.invalid").await?;
    if !has_tls && features.contains("STARTTLS") {
        server.command("STARTTLS").await?;
        server = Server(BufReader::new(start_tls(url, server.0.into_inner()).await?));
        (features, has_tls) = (server.command("EHLO skep.invalid").await?, true);
    }
    let Some([user, password]) = login(url) else {
        return Ok(server);
    };
    if !has_tls {
        return Err("the mail server offers no TLS, so skep does not send the password".to_owned());
    }
    let encode = |text: &str| BASE64_STANDARD.encode(text);
    let commands = match features.contains("PLAIN") {
        true => vec![format!(
            "AUTH PLAIN {}",
            encode(&format!("\0{user}\0{password}"))
        )],
        false => vec!["AUTH LOGIN".to_owned(), encode(&user), encode(&password)],
    };
    for command in commands {
        server.command(&command).await?;
    }
    Ok(server)
}

impl Server {
    async fn command(&mut self, line: &str) -> Result<String, String> {
        self.0
            .write_all(format!("{line}\r\n").as_bytes())
            .await
            .map_err(text)?;
        self.0.flush().await.map_err(text)?;
        self.reply().await
    }

    /// All lines of a reply but the last have a dash after the code.
    async fn reply(&mut self) -> Result<String, String> {
        let (mut reply, mut limited) = (String::new(), (&mut self.0).take(REPLY_BYTES_MAX));
        loop {
            let start = reply.len();
            limited.read_line(&mut reply).await.map_err(text)?;
            match reply.as_bytes()[start..] {
                [_, _, _, b'-', ..] => {}
                [b'2' | b'3', ..] => return Ok(reply),
                [] => return Err("the mail server has closed the connection".to_owned()),
                _ => {
                    return Err(format!(
                        "the mail server has answered {:.200}",
                        reply.trim()
                    ));
                }
            }
        }
    }
}
