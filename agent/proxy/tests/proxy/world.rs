//! A proxy with the site `a.example` and two tasks.

use crate::task::Task;
use agent_core::proxy::{ProxyTable, Site, SiteRoute, Target, TargetState};
use common::domains::{
    AllowedClients, Auth, ForwardAuth, ProxyConfig, Route, RouteProtocol, TlsMode,
};
use common::{ServiceId, TaskId};
use proxy::limits::Limits;
use proxy::server::Server;
use runtime::supervisor::Scope;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

pub(crate) const NAME: &str = "a.example";
pub(crate) const SERVICE: ServiceId = ServiceId(1);

pub(crate) struct World {
    pub(crate) scope: Scope,
    pub(crate) server: Server,
    pub(crate) http: SocketAddr,
    pub(crate) https: SocketAddr,
    pub(crate) tasks: Vec<Task>,
    table: ProxyTable,
}

/// A client that writes and reads bytes.
pub(crate) struct Client(TcpStream);

pub(crate) async fn soon<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(60), future)
        .await
        .expect("it happens in time")
}

impl World {
    pub(crate) async fn start() -> World {
        World::with_protocol(RouteProtocol::Http).await
    }

    pub(crate) async fn with_protocol(protocol: RouteProtocol) -> World {
        World::new(protocol, Limits::for_machine(4 << 30)).await
    }

    pub(crate) async fn with_limits(limits: Limits) -> World {
        World::new(RouteProtocol::Http, limits).await
    }

    async fn new(protocol: RouteProtocol, limits: Limits) -> World {
        let scope = Scope::root("test");
        let mut tasks = Vec::new();
        let mut targets = Vec::new();
        for number in 0..2 {
            let task = Task::start(&scope, number, protocol == RouteProtocol::H2c).await;
            targets.push(Target {
                source: None,
                task: TaskId(number as u64),
                address: task.address,
                state: TargetState::Serving,
                is_distant: false,
            });
            tasks.push(task);
        }

        let route = Route {
            protocol,
            ..NAME.parse().expect("a route")
        };
        let name = route.name.clone();
        let site = Site {
            tls: TlsMode::Off,
            allowed: vec![AllowedClients::All],
            redirect_to: None,
            routes: vec![SiteRoute {
                route,
                service: SERVICE,
                targets,
            }],
        };
        let table = ProxyTable {
            sites: [(name, site)].into(),
            ..ProxyTable::default()
        };

        let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").expect("a port is free"));
        let [http, https] = listeners
            .each_ref()
            .map(|it| it.local_addr().expect("it is bound"));
        let [of_http, of_https] = listeners;

        let server = Server::new(&scope, limits);
        server.set_table(Arc::new(table.clone()));
        server
            .accept(of_http, of_https)
            .expect("the listeners work");
        World {
            scope,
            server,
            http,
            https,
            tasks,
            table,
        }
    }

    pub(crate) fn edit_site(&mut self, edit: impl FnOnce(&mut Site)) {
        edit(self.table.sites.get_mut(NAME).expect("the site exists"));
        self.server.set_table(Arc::new(self.table.clone()));
    }

    /// Replaces the routes of the site, and keeps its tasks. The longest path must come first.
    pub(crate) fn set_routes(&mut self, routes: &[Route]) {
        self.edit_site(|site| {
            let with_tasks = |route: &Route| SiteRoute {
                route: route.clone(),
                ..site.routes[0].clone()
            };
            site.routes = routes.iter().map(with_tasks).collect();
        });
    }

    pub(crate) fn add_name(&mut self, name: &str) {
        let site = self.table.sites[NAME].clone();
        self.table.sites.insert(name.parse().expect("a name"), site);
        self.edit_site(|_| {});
    }

    /// Lets a test name its client in `X-Forwarded-For`. A trusted proxy is not local itself.
    pub(crate) fn trust_loopback(&mut self) {
        let loopback = "127.0.0.0/8".parse().expect("it is a subnet");
        self.edit_config(|it| it.settings.trusted_proxies.push(loopback));
    }

    pub(crate) fn edit_config(&mut self, edit: impl FnOnce(&mut ProxyConfig)) {
        edit(Arc::make_mut(&mut self.table.config));
        self.edit_site(|_| {});
    }

    /// The second task stops serving the site, and checks its logins.
    pub(crate) fn use_forward_auth(&mut self, forward: ForwardAuth) {
        let route = &mut self
            .table
            .sites
            .get_mut(NAME)
            .expect("the site exists")
            .routes[0];
        let auth_route = SiteRoute {
            targets: route.targets.split_off(1),
            ..route.clone()
        };
        route.route.auth = Some(Auth::Forward(forward.clone()));

        let site = Site {
            routes: vec![auth_route.clone()],
            ..self.table.sites[NAME].clone()
        };
        self.table
            .sites
            .insert("login.example".parse().expect("a name"), site);
        self.table.auth_routes.insert(forward, auth_route);
        self.edit_site(|_| {});
    }

    pub(crate) fn set_state(&mut self, task: usize, state: TargetState) {
        self.edit_site(|it| it.routes[0].targets[task].state = state);
    }

    pub(crate) async fn send(&self, text: &str) -> Client {
        let mut client = Client(
            TcpStream::connect(self.http)
                .await
                .expect("the proxy listens"),
        );
        client.write(text).await;
        client
    }

    /// Sends a request with the line, such as `GET /`, and further headers.
    pub(crate) async fn begin(&self, line: &str, headers: &str) -> Client {
        self.send(&format!(
            "{line} HTTP/1.1\nHost: {NAME}\nConnection: close\n{headers}\n"
        ))
        .await
    }

    pub(crate) async fn request(&self, line: &str, headers: &str) -> String {
        self.begin(line, headers).await.read_all().await
    }

    pub(crate) fn all_requests(&self) -> Vec<String> {
        self.tasks
            .iter()
            .flat_map(|it| it.seen.borrow().requests.clone())
            .collect()
    }
}

impl Client {
    /// Ends each line as HTTP does.
    pub(crate) async fn write(&mut self, text: &str) {
        self.write_bytes(text.replace('\n', "\r\n").as_bytes())
            .await;
    }

    pub(crate) async fn write_bytes(&mut self, bytes: &[u8]) {
        // The proxy may have closed the connection, which its answer then explains.
        drop(self.0.write_all(bytes).await);
    }

    pub(crate) async fn read_until(&mut self, end: &str) -> String {
        let mut text = String::new();
        while !text.ends_with(end) {
            let byte = soon(self.0.read_u8()).await;
            text.push(
                byte.unwrap_or_else(|error| panic!("{error} after {text}"))
                    .into(),
            );
        }
        text
    }

    pub(crate) async fn read_all(&mut self) -> String {
        let mut bytes = Vec::new();
        drop(soon(self.0.read_to_end(&mut bytes)).await);
        String::from_utf8_lossy(&bytes).replace('\r', "")
    }
}

#[track_caller]
pub(crate) fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "`{part}` is missing in:\n{text}");
}
