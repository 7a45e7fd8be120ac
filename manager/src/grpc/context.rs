//! What a handler gets besides its request: the local manager, and who makes the call.

use super::errors::Reply;
use super::headers::{AUTHOR, CONTACTED_NODE, ON_BEHALF, READ_ONLY};
use super::local_role::{Backend, LocalRole};
use crate::cluster::ClusterHandle;
use common::NodeId;
use common::command::Risks;
use manager_core::commands::{self, Caller};
use runtime::net::Client;
use std::str::FromStr;
use tokio::sync::watch;
use tonic::metadata::MetadataMap;
use tonic::{Extensions, Request, Status};

/// Implements all gRPC services. The table in `calls` generates the implementations.
#[derive(Debug, Clone)]
pub(super) struct Services {
    pub(super) roles: watch::Receiver<LocalRole>,
}

impl Services {
    /// Returns the local manager. It may have lost its role after the middleware accepted the call.
    pub(super) fn backend(&self) -> Reply<Backend> {
        let LocalRole::Manager(backend) = &*self.roles.borrow() else {
            return Err(Status::unavailable(
                "this node is no longer a manager; try another manager",
            ));
        };
        Ok(Backend::clone(backend))
    }

    /// Splits a request into its context and its message.
    pub(super) fn accept<T>(&self, request: Request<T>) -> Reply<(Context, T)> {
        let (metadata, extensions, message) = request.into_parts();
        let author = metadata.get(AUTHOR).and_then(|it| it.to_str().ok());

        let mut backend = self.backend()?;
        backend.cluster = backend.cluster.on_behalf_of(author.unwrap_or_default());

        let context = Context {
            backend,
            services: self.clone(),
            metadata,
            extensions,
        };
        Ok((context, message))
    }
}

/// The context of one call.
#[derive(Debug)]
pub(super) struct Context {
    pub(super) backend: Backend,
    /// For handlers whose work may outlive the local manager.
    pub(super) services: Services,
    metadata: MetadataMap,
    pub(super) extensions: Extensions,
}

impl Context {
    /// Returns the cluster. Its commits name the user that makes the call.
    pub(super) fn cluster(&self) -> &ClusterHandle {
        &self.backend.cluster
    }

    /// Returns the other end of the connection. For a forwarded call, that is a manager.
    pub(super) fn client(&self) -> &Client {
        Client::of(&self.extensions)
    }

    /// Returns the node that makes the call. A forwarded call names it in a header.
    pub(super) fn calling_node(&self) -> Reply<NodeId> {
        if let Some(node) = self.header(ON_BEHALF) {
            return Ok(node);
        }

        match self.client().caller.member() {
            Some(member) => Ok(member.node),
            None => Err(Status::unauthenticated("only nodes may do this")),
        }
    }

    /// Returns the node on which the user ran the command.
    pub(super) fn contacted_node(&self) -> Option<NodeId> {
        self.header(CONTACTED_NODE)
    }

    pub(super) fn caller<'a>(&self, risks: &'a Risks) -> Caller<'a> {
        let node = self.contacted_node();
        Caller { node, risks }
    }

    pub(super) fn resolve_node(&self, given: &str) -> String {
        commands::resolve_node(self.contacted_node(), given)
    }

    /// Whether the caller is a read-only login to the dashboard.
    pub(super) fn is_read_only(&self) -> bool {
        self.metadata.contains_key(READ_ONLY)
    }

    /// Returns `None` if the header is missing or invalid.
    pub(super) fn header<T: FromStr>(&self, name: &str) -> Option<T> {
        self.metadata.get(name)?.to_str().ok()?.parse().ok()
    }
}
