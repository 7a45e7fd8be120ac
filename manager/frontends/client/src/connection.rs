//! The [`Client`], and its connection to a daemon.
//!
//! Each call connects again, so a client survives a restart of the daemon. Only an SSH tunnel is
//! kept. The other modules of this crate add their calls to the client.

pub(crate) mod address;
pub(crate) mod passwords;
pub mod ssh;

use crate::error::Error;
use crate::event::Event;
use crate::stack::ComposeFiles;
use crate::views::convert_all;
use address::{Address, Destination};
use common::Stamp;
use http::{HeaderValue, Request};
use passwords::{AskPassword, Passwords};
use proto::convert::Malformed;
use proto::metadata::{CALLER, STALE};
use proto::v1::{self, control_client::ControlClient, local_client::LocalClient};
use ssh::Tunnel;
use std::fmt;
use std::sync::Arc;
use tokio::sync::Mutex;
use tonic::Response;
use tonic::body::Body;
use tonic::transport::{self, Channel};
use tower::ServiceExt as _;
use tower::util::BoxCloneSyncService;

/// This is enough for a list of all tasks of a large cluster.
const RESPONSE_BYTES_MAX: usize = 256 << 20;
/// A client in the process of a manager uses the manager's memory.
const IN_PROCESS_RESPONSE_BYTES_MAX: usize = 64 << 20;

/// The gRPC services of a manager in this process.
pub type Calls = BoxCloneSyncService<Request<Body>, http::Response<Body>, !>;

/// Carries gRPC calls, over a connection or within the process.
pub(crate) type Transport =
    BoxCloneSyncService<Request<Body>, http::Response<Body>, transport::Error>;

/// Makes calls to a cluster. Clones share their SSH tunnel.
#[derive(Clone)]
pub struct Client {
    route: Arc<Route>,
    on_event: Option<Arc<dyn Fn(Event) + Send + Sync>>,
    passwords: Arc<Passwords>,
    caller: Option<HeaderValue>,
    project: Arc<ComposeFiles>,
}

/// How calls reach the daemon.
struct Route {
    address: Address,
    /// If this is set, the client does not connect to the address.
    in_process: Option<Transport>,
    /// A client logs in only once, because that is slow and may need a password.
    tunnel: Mutex<Option<Tunnel>>,
}

/// Objects that a manager has returned.
#[derive(Debug, Clone)]
pub struct Answer<T> {
    pub value: T,
    /// The time of the cluster, from which the ages of the objects follow.
    pub now: Stamp,
    /// The objects may be out of date. [`Event::Stale`] has the reason.
    pub is_stale: bool,
}

/// Whether a call skips a safeguard, as with `--force`. Each call describes which one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Force {
    No,
    Yes,
}

impl From<bool> for Force {
    fn from(is_forced: bool) -> Force {
        if is_forced { Force::Yes } else { Force::No }
    }
}

impl Client {
    /// Creates a client. It does not connect before its first call.
    pub fn new(address: Address) -> Client {
        Client::with_route(address, None)
    }

    /// Creates a client of the manager in this process. It has the default address, which stands
    /// for the daemon of this machine.
    pub fn in_process(calls: Calls) -> Client {
        let transport = Transport::new(calls.map_err(|never| match never {}));
        Client::with_route(Address::default(), Some(transport))
    }

    fn with_route(address: Address, in_process: Option<Transport>) -> Client {
        let route = Route {
            address,
            in_process,
            tunnel: Mutex::default(),
        };
        Client {
            route: Arc::new(route),
            on_event: None,
            passwords: Arc::new(Passwords::new(|_, _| None)),
            caller: None,
            project: Arc::default(),
        }
    }

    /// Passes the events of all later calls to `handler`. Without a handler, they are dropped.
    #[must_use]
    pub fn on_event(mut self, handler: impl Fn(Event) + Send + Sync + 'static) -> Client {
        self.on_event = Some(Arc::new(handler));
        self
    }

    /// Calls `ask` if sudo needs a password on another machine. Without it, such a login fails.
    #[must_use]
    pub fn on_password(mut self, ask: AskPassword) -> Client {
        self.passwords = Arc::new(Passwords::new(ask));
        self
    }

    /// The event log names this task or user too, beside the user of this process.
    #[must_use]
    pub fn on_behalf_of(mut self, caller: &str) -> Client {
        self.caller = HeaderValue::from_str(caller).ok();
        self
    }

    /// Sets the Compose project that the user works on.
    #[must_use]
    pub fn in_project(mut self, project: ComposeFiles) -> Client {
        self.project = Arc::new(project);
        self
    }

    pub fn project(&self) -> &ComposeFiles {
        &self.project
    }

    /// Returns a clone that reports no events. A loop that polls would repeat them.
    #[must_use]
    pub fn silent(&self) -> Client {
        Client {
            on_event: None,
            ..self.clone()
        }
    }

    pub fn address(&self) -> &Address {
        &self.route.address
    }

    pub(crate) fn is_in_process(&self) -> bool {
        self.route.in_process.is_some()
    }

    /// Connects to the API of the managers.
    pub(crate) async fn control(&self) -> Result<ControlClient<Transport>, Error> {
        let bytes_max = match self.route.in_process {
            Some(_) => IN_PROCESS_RESPONSE_BYTES_MAX,
            None => RESPONSE_BYTES_MAX,
        };

        let mut transport = Box::pin(self.route.connect(&self.passwords)).await?;
        if let Some(caller) = self.caller.clone() {
            transport = Transport::new(transport.map_request(move |mut request: Request<Body>| {
                request.headers_mut().insert(CALLER, caller.clone());
                request
            }));
        }
        Ok(ControlClient::new(transport).max_decoding_message_size(bytes_max))
    }

    /// Connects to the API of the daemon itself, which also answers outside a cluster.
    pub(crate) async fn local(&self) -> Result<LocalClient<Transport>, Error> {
        let transport = Box::pin(self.route.connect(&self.passwords)).await?;
        Ok(LocalClient::new(transport))
    }

    /// Returns the message of a response, and reports if it may be out of date.
    pub(crate) fn read<T>(&self, response: Response<T>) -> T {
        let stale = response.metadata().get(STALE);
        if let Some(reason) = stale.and_then(|it| it.to_str().ok()) {
            let reason = reason.to_owned();
            self.report(Event::Stale { reason });
        }
        response.into_inner()
    }

    /// Reads a response that lists objects. `split` takes the objects and the time out of it.
    pub(crate) fn read_list<M, W, T>(
        &self,
        response: Response<M>,
        split: impl FnOnce(M) -> (Vec<W>, Option<v1::Stamp>),
    ) -> Result<Answer<Vec<T>>, Error>
    where
        T: TryFrom<W, Error = Malformed>,
    {
        let is_stale = response.metadata().contains_key(STALE);
        let (objects, now) = split(self.read(response));

        Ok(Answer {
            value: convert_all(objects)?,
            now: now.map(Stamp::from).unwrap_or_default(),
            is_stale,
        })
    }

    pub(crate) fn report(&self, event: Event) {
        if let Some(handler) = &self.on_event {
            handler(event);
        }
    }

    pub(crate) fn report_warnings(&self, warnings: Vec<String>) {
        for warning in warnings {
            self.report(Event::Warning(warning));
        }
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_tuple("Client").field(self.address()).finish()
    }
}

impl Route {
    async fn connect(&self, passwords: &Passwords) -> Result<Transport, Error> {
        if let Some(transport) = &self.in_process {
            return Ok(transport.clone());
        }

        let channel = match &self.address {
            Address::Socket(path) => runtime::net::connect_local(path).await?,
            Address::Ssh(destination) => self.connect_through_ssh(destination, passwords).await?,
        };
        Ok(Transport::new(channel))
    }

    async fn connect_through_ssh(
        &self,
        destination: &Destination,
        passwords: &Passwords,
    ) -> Result<Channel, Error> {
        // The lock is held during the login, so that concurrent calls ask for one password only.
        let mut tunnel = self.tunnel.lock().await;
        if let Some(channel) = tunnel.as_mut().and_then(Tunnel::channel_if_open) {
            return Ok(channel);
        }

        let opened = Box::pin(Tunnel::open(destination, passwords)).await?;
        let channel = opened.channel.clone();
        *tunnel = Some(opened);
        Ok(channel)
    }
}
