//! Edits a record with Cloudflare's API. The token needs the permissions Zone:Read and DNS:Edit.

use super::{DnsError, Edit, TTL_SECONDS, TxtRecord, send};
use http::Method;
use serde_json::{Value, json};

pub(super) const API: &str = "https://api.cloudflare.com/client/v4";

struct Api<'a> {
    url: &'a str,
    authorization: String,
}

pub(super) async fn edit(
    url: &str,
    token: &str,
    edit: Edit,
    record: TxtRecord<'_>,
) -> Result<(), DnsError> {
    let api = Api {
        url,
        authorization: format!("Bearer {token}"),
    };
    let records = format!("zones/{}/dns_records", api.find_zone(record.name).await?);

    let query = format!("{records}?type=TXT&name={}", record.name);
    let listed = api.call(Method::GET, &query, None).await?;
    let has_text = |it: &&Value| {
        it["content"]
            .as_str()
            .is_some_and(|it| it.trim_matches('"') == record.text)
    };
    let existing = listed.as_array().into_iter().flatten().find(has_text);

    match (edit, existing.and_then(|it| it["id"].as_str())) {
        (Edit::Add, None) => {
            let content = format!("\"{}\"", record.text);
            let new =
                json!({"type": "TXT", "name": record.name, "content": content, "ttl": TTL_SECONDS});
            api.call(Method::POST, &records, Some(new)).await?;
        }
        (Edit::Remove, Some(id)) => {
            api.call(Method::DELETE, &format!("{records}/{id}"), None)
                .await?;
        }
        (Edit::Add, Some(_)) | (Edit::Remove, None) => {}
    }
    Ok(())
}

impl Api<'_> {
    /// Returns the ID of the longest zone that has the name.
    async fn find_zone(&self, name: &str) -> Result<String, DnsError> {
        let parents = name.match_indices('.').map(|(at, _)| &name[at + 1..]);
        let zones: Vec<&str> = parents.filter(|it| it.contains('.')).collect();

        for zone in zones {
            let found = self
                .call(Method::GET, &format!("zones?name={zone}"), None)
                .await?;
            if let Some(id) = found[0]["id"].as_str() {
                return Ok(id.to_owned());
            }
        }
        Err(DnsError::NoZone(name.to_owned()))
    }

    async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> Result<Value, DnsError> {
        let url = format!("{}/{path}", self.url);
        let response = send(method, &url, &self.authorization, body).await?;
        let answer: Value = serde_json::from_slice(response.body()).unwrap_or_default();

        if !response.status().is_success() || answer["success"] == false {
            let message = answer["errors"][0]["message"].as_str().unwrap_or_default();
            return Err(DnsError::Refused(format!(
                "{} {message}",
                response.status()
            )));
        }
        Ok(answer["result"].clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    const RECORD: TxtRecord<'_> = TxtRecord {
        name: "_acme-challenge.a.example.com",
        text: "proof",
    };
    const LIST: &str = "GET /zones/z/dns_records?type=TXT&name=_acme-challenge.a.example.com";

    /// Expects the requests that find the zone, and then these, each with its result.
    async fn expect_requests(change: Edit, expected: &[(&str, &str)]) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let of_zone = [
            ("GET /zones?name=a.example.com", "[]"),
            ("GET /zones?name=example.com", r#"[{"id": "z"}]"#),
        ];

        let serve = async {
            for (line, result) in of_zone.iter().chain(expected) {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut head = String::new();
                while !head.ends_with("\r\n\r\n") {
                    head.push(stream.read_u8().await.unwrap().into());
                }
                assert!(head.starts_with(&format!("{line} ")) && head.contains("Bearer t\r"));

                let answer = format!("HTTP/1.0 200 OK\r\n\r\n{{\"result\": {result}}}");
                stream.write_all(answer.as_bytes()).await.unwrap();
                stream.shutdown().await.unwrap();
                drop(stream.read_to_end(&mut Vec::new()).await);
            }
        };
        let (edited, ()) = tokio::join!(edit(&url, "t", change, RECORD), serve);
        edited.unwrap();
    }

    #[tokio::test]
    async fn only_the_record_of_the_challenge_is_edited() {
        let other = r#"[{"id": "1", "content": "other"}]"#;
        let both = r#"[{"id": "1", "content": "other"}, {"id": "2", "content": "\"proof\""}]"#;

        expect_requests(
            Edit::Add,
            &[(LIST, other), ("POST /zones/z/dns_records", "{}")],
        )
        .await;
        expect_requests(Edit::Add, &[(LIST, both)]).await;
        expect_requests(
            Edit::Remove,
            &[(LIST, both), ("DELETE /zones/z/dns_records/2", "{}")],
        )
        .await;
        expect_requests(Edit::Remove, &[(LIST, other)]).await;
    }
}
