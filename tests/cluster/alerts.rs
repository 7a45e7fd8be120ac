//! Alerts reach real receivers once, while leaders are killed and a receiver refuses.

use crate::inprocess::Cluster;
use common::cluster::alert::ReceiverKind;
use common::command::Command;
use common::secret::Secret;
use proto::v1;
use serde_json::Value;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

/// An HTTP server that records the requests.
#[derive(Clone, Default)]
struct Receiver {
    refuses: Arc<AtomicBool>,
    messages: Arc<Mutex<Vec<String>>>,
}

impl Receiver {
    async fn add(cluster: &Cluster, name: &str, kind: ReceiverKind, url: &str) -> Receiver {
        let receiver = Receiver::default();
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = url.replace(
            "HOST",
            &listener.local_addr().expect("an address").to_string(),
        );
        let own = receiver.clone();
        std::thread::spawn(move || {
            listener
                .incoming()
                .flatten()
                .for_each(|it| drop(own.answer(&it)))
        });
        let command = Command::AddReceiver {
            name: name.parse().expect("a valid name"),
            kind,
            url: Secret::new(url.into()),
        };
        cluster
            .client(0)
            .execute(command)
            .await
            .expect("the URL is valid");
        receiver
    }

    fn answer(&self, mut stream: &TcpStream) -> std::io::Result<()> {
        let mut reader = BufReader::new(stream);
        let mut text = String::new();
        while reader.read_line(&mut text)? > 2 {}
        let length = text
            .lines()
            .find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
        reader.take(length.unwrap_or(0)).read_to_string(&mut text)?;
        if self.refuses.load(Ordering::SeqCst) {
            return stream.write_all(b"HTTP/1.1 503 Busy\r\n\r\n");
        }
        self.messages.lock().expect("no panic").push(text);
        stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n")
    }

    fn messages(&self) -> Vec<String> {
        self.messages.lock().expect("no panic").clone()
    }

    /// The status of each notification about this subject.
    fn about(&self, subject: &str) -> Vec<Value> {
        let body = |it: &String| serde_json::from_str::<Value>(it.split_once("\r\n\r\n")?.1).ok();
        let bodies: Vec<Value> = self.messages().iter().filter_map(body).collect();
        bodies
            .iter()
            .filter(|it| it["subject"] == subject)
            .map(|it| it["status"].clone())
            .collect()
    }
}

fn undelivered(cluster: &Cluster) -> Option<usize> {
    cluster.nodes()[cluster.leader()?].manager(|it| it.state().alerts().outbox.len())
}

async fn replace_leader(cluster: &mut Cluster) {
    let leader = cluster.wait_leader().await;
    cluster.node(leader).kill();
    cluster.wait_leader().await;
    cluster.start(leader).await;
}

#[tokio::test]
async fn an_alert_and_its_end_arrive_once_although_leaders_change() {
    let mut cluster = Cluster::formed(3, 1).await;
    let receiver = Receiver::add(&cluster, "hook", ReceiverKind::Webhook, "http://HOST/").await;
    let worker = cluster.nodes()[3].name().to_owned();
    receiver.refuses.store(true, Ordering::SeqCst);
    cluster.node(3).kill();
    replace_leader(&mut cluster).await;
    cluster
        .wait_for("the alert waits", async |it| undelivered(it) > Some(0))
        .await;
    replace_leader(&mut cluster).await;
    receiver.refuses.store(false, Ordering::SeqCst);
    let is_delivered =
        |it: &Cluster, count| receiver.about(&worker).len() >= count && undelivered(it) == Some(0);
    cluster
        .wait_for("the alert arrives", async |it| is_delivered(it, 1))
        .await;
    replace_leader(&mut cluster).await;
    cluster.start(3).await;
    cluster
        .wait_for("its end arrives", async |it| is_delivered(it, 2))
        .await;
    assert_eq!(receiver.about(&worker), ["firing", "resolved"]);
}

#[tokio::test]
async fn each_kind_of_receiver_gets_its_format() {
    use ReceiverKind::{Gotify, Ntfy};
    let cluster = Cluster::formed(1, 0).await;
    let cases: [(_, _, &[&str]); 2] = [
        (
            Ntfy,
            "http://a:b%40@HOST/pis",
            &["POST /pis ", "title: [info] test", "Basic YTpiQA=="],
        ),
        (
            Gotify,
            "http://HOST/message?token=t",
            &["POST /message?token=t ", r#""priority":4"#],
        ),
    ];
    let mut control = cluster.client(0).control().await.unwrap();
    let mut test = async |name: &str| {
        let tested = control
            .test_receivers(v1::ReceiverNames {
                names: vec![name.to_owned()],
            })
            .await;
        let receiver = tested.unwrap().into_inner().receivers.remove(0);
        receiver.failure.unwrap_or_default()
    };
    for (kind, url, parts) in cases {
        let receiver = Receiver::add(&cluster, kind.as_str(), kind, url).await;
        assert_eq!(test(kind.as_str()).await, "");
        let message = &receiver.messages()[0];
        assert!(parts.iter().all(|it| message.contains(it)), "{message}");
    }
}

#[tokio::test]
async fn each_leader_requests_the_heartbeat_url_but_sends_it_no_alert() {
    let mut cluster = Cluster::formed(3, 0).await;
    let url = "http://HOST/ping?id=1";
    let receiver = Receiver::add(&cluster, "outside", ReceiverKind::Heartbeat, url).await;
    cluster
        .wait_for("a request", async |_| !receiver.messages().is_empty())
        .await;

    let leader = cluster.wait_leader().await;
    cluster.node(leader).kill();
    let before = receiver.messages().len();
    cluster
        .wait_for("the next leader", async |_| {
            receiver.messages().len() > before
        })
        .await;

    let messages = receiver.messages();
    let is_heartbeat = |it: &String| it.starts_with("GET /ping?id=1 ");
    assert!(messages.iter().all(is_heartbeat), "{messages:?}");
}
