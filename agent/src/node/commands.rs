//! Handles the requests of the local socket: init, join, leave and status, one at a time. A
//! registry or an engine may respond slowly, so logins and the machine are checked in the
//! background.

use super::{AddressOwner, Command, LocalNode, NodeError, Reply};
use crate::node::join::{self, JoinError};
use crate::node::manager_lifecycle::{InitParameters, InitResult, ManagerError, RaftLog};
use crate::{engine::host::hostname, network::address, node::member::MemberRecord};
use common::cluster::token::JoinToken;
use common::node::NodeKind;
use proto::v1;
use runtime::{identity::Identity, supervisor::OnFailure};
use std::net::SocketAddr;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum JoinAs {
    NewNode,
    ExistingNode,
}

impl LocalNode {
    pub(super) async fn command(&mut self, command: Command) {
        // The client may have disconnected. Its command is carried out all the same.
        match command {
            Command::Init(request, reply) => drop(reply.send(self.init(request).await)),
            Command::Join(request, reply) => {
                drop(reply.send(self.join(request, JoinAs::NewNode).await))
            }
            Command::Recover(request, reply) => drop(reply.send(self.recover(request).await)),
            Command::Rejoin(request, reply) => drop(reply.send(self.rejoin(request).await)),
            Command::Leave(request, reply) => drop(reply.send(self.leave(request).await)),
            Command::Unlock(request, reply) => drop(reply.send(self.unlock(request).await)),
            Command::Status(reply) => drop(reply.send(Ok(self.status()))),
            Command::Examine(request, reply) => self.examine((&request).into(), reply),
            Command::CheckLogin(request, reply) => self.check_login(request, reply),
        }
    }

    fn check_login(&self, request: v1::CheckLoginRequest, reply: Reply<v1::Empty>) {
        let docker = self.docker();
        let check = async move {
            let checked = match docker {
                Some(docker) => docker.check_login(request).await,
                None => Ok(()),
            };
            let response = match checked {
                Ok(()) => Ok(v1::Empty {}),
                Err(error) => Err(NodeError::Refused(error.to_string())),
            };
            drop(reply.send(response));
        };
        self.scope
            .spawn_until_cancelled("login check", OnFailure::Log, check);
    }

    async fn init(&mut self, request: v1::InitRequest) -> Result<v1::InitResponse, NodeError> {
        self.check_unlocked()?;
        if self.member.is_some() {
            return Err(NodeError::AlreadyMember);
        }

        let parameters = init_parameters(&request)?;
        self.identities.check_writable()?;
        let started = self.managers.init_cluster(parameters).await;
        self.become_first_manager(started).await
    }

    pub(super) async fn become_first_manager(
        &mut self,
        started: Result<InitResult, ManagerError>,
    ) -> Result<v1::InitResponse, NodeError> {
        let saved = match started {
            Ok(result) => {
                let identity = result.credentials.current();
                self.save_membership(&identity, &result.record)
                    .map(|()| result)
            }
            Err(error) => Err(NodeError::Failed(error.to_string())),
        };
        if saved.is_err() {
            self.managers.stop(RaftLog::Keep).await;
        }

        let InitResult {
            credentials,
            record,
            worker_token,
        } = saved?;
        let node = credentials.current().node.0;
        let name = record.name.clone();
        let address = record.address.to_string();
        self.start_agent(record, credentials);
        Ok(v1::InitResponse {
            node,
            name,
            worker_token,
            address,
        })
    }

    pub(super) async fn join(
        &mut self,
        request: v1::LocalJoinRequest,
        join_as: JoinAs,
    ) -> Result<v1::LocalJoinResponse, NodeError> {
        self.check_unlocked()?;
        if self.member.is_some() {
            return Err(NodeError::AlreadyMember);
        }

        let token: JoinToken = request.token.parse().map_err(JoinError::from)?;
        let manager = address::with_port(&request.manager);
        let advertise = address::advertised_towards(&request.advertise_addr, &manager);
        let advertise = advertise.await?;
        let listen = listen_address(&request.listen_addr, advertise)?;

        let details = v1::JoinRequest {
            name: request.name.clone(),
            hostname: hostname(),
            address: advertise.to_string(),
            kind: v1::NodeKind::from(self.managers.kind()).into(),
            availability: request.availability().into(),
            program_version: env!("CARGO_PKG_VERSION").to_owned(),
            is_rejoin: join_as == JoinAs::ExistingNode,
            is_address_detected: request.advertise_addr.is_empty(),
            ..v1::JoinRequest::default()
        };

        if self.managers.kind() == NodeKind::Full {
            self.managers
                .check(listen)
                .await
                .map_err(|error| NodeError::Refused(error.to_string()))?;
        }
        self.identities.check_writable()?;

        let joined = join::join(&token, manager, details).await?;
        let record = MemberRecord {
            address: advertise,
            address_owner: AddressOwner::of(advertise),
            listen,
            name: joined.name.clone(),
            managers: joined.managers,
            membership_version: None,
            milestone: None,
        };
        let node = joined.identity.node.0;
        let role = joined.identity.role;

        self.managers.stop(RaftLog::SetAside).await;
        self.forget_network_keys();
        // The keys of a manager must not reach the disk unencrypted.
        let saved = self
            .lock_keys(joined.unlock_key.as_ref())
            .and_then(|()| self.save_membership(&joined.identity, &record));
        saved.map_err(|error| joined_but_failed(&joined.name, &error))?;

        self.resume().await?;
        Ok(v1::LocalJoinResponse {
            node,
            name: joined.name,
            role: v1::Role::from(role).into(),
        })
    }

    fn lock_keys(&self, unlock_key: Option<&common::secret::Secret>) -> Result<(), NodeError> {
        if unlock_key.is_none() {
            return Ok(());
        }

        self.set_unlock_key(unlock_key)
            .map_err(|error| NodeError::Failed(format!("cannot turn autolock on: {error}")))
    }

    /// Saves both the identity and the record, or neither.
    fn save_membership(&self, identity: &Identity, record: &MemberRecord) -> Result<(), NodeError> {
        let saved = self.record.save(record).map_err(NodeError::from);
        let saved = saved.and_then(|()| Ok(self.identities.save(identity)?));
        if saved.is_err() {
            // Erasing may fail too, if the disk is broken. A record without an identity is ignored.
            drop(self.identities.erase());
            drop(self.record.erase());
        }
        saved
    }

    fn forget_network_keys(&self) {
        if let Err(error) = crate::network::keys(&self.options.run_dir).forget() {
            tracing::warn!(%error, "cannot erase the old WireGuard key; a reboot removes it");
        }
    }

    fn status(&self) -> v1::StatusResponse {
        let program_version = env!("CARGO_PKG_VERSION").to_owned();
        let Some(member) = &self.member else {
            let locked = self.options.keys.is_locked();
            return v1::StatusResponse {
                program_version,
                locked,
                ..v1::StatusResponse::default()
            };
        };

        let identity = member.credentials.current();
        v1::StatusResponse {
            member: true,
            node: identity.node.0,
            name: member.record.name.clone(),
            role: v1::Role::from(identity.role).into(),
            managers: member.record.managers.clone(),
            engine_failure: member.agent.engine.borrow().to_string(),
            program_version,
            locked: false,
            cluster: identity.cluster.0,
            address: member.record.address.ip().to_string(),
            offline: member.agent.offline.borrow().clone(),
        }
    }
}

fn joined_but_failed(name: &str, error: &NodeError) -> NodeError {
    NodeError::Failed(format!(
        "{error}. The cluster already lists this node as {name}: remove it there with \
         `skep node rm --force {name}`, and join again"
    ))
}

pub(super) fn init_parameters(request: &v1::InitRequest) -> Result<InitParameters, NodeError> {
    let advertise = address::advertised(&request.advertise_addr)?;
    let listen = listen_address(&request.listen_addr, advertise)?;
    let availability = proto::convert::availability(request.availability());
    Ok(InitParameters {
        advertise,
        listen,
        name: node_name(&request.name)?,
        availability,
    })
}

pub(super) fn listen_address(given: &str, advertise: SocketAddr) -> Result<SocketAddr, NodeError> {
    match address::parse(given)? {
        Some(address) => Ok(address),
        None if advertise.ip().is_loopback() => Ok(advertise),
        None => Ok(SocketAddr::new([0; 4].into(), advertise.port())),
    }
}

fn node_name(given: &str) -> Result<String, NodeError> {
    if given.is_empty() {
        return Ok(hostname());
    }
    let name = given.parse::<common::Name>().map(|it| it.to_string());
    name.map_err(|error| NodeError::Refused(error.to_string()))
}
