//! User requests: validated against the state and converted to changes.
//!
//! A request only reads the state, which may change before the commit. So changes carry the version
//! that they are based on, and `State::apply` refuses those that no longer fit.

pub mod autoscaling;
pub mod backups;
pub mod bypasses;
pub mod configs;
pub mod dashboard;
pub mod domains;
mod edit;
pub mod floating_addresses;
pub mod git;
pub mod image_versions;
pub mod images;
pub mod joining;
pub mod networks;
mod nodes;
pub mod recovery;
pub mod replications;
pub mod risks;
pub mod schedule;
mod services;
pub mod snapshots;
mod spec;
pub mod stacks;
pub mod thefts;
pub mod volume_policies;
pub mod volumes;
pub mod writers;

pub use edit::edit_service;
pub use nodes::{remove_node, update_node};
pub use services::{
    CreatedService, Rollback, create_service, remove_services, roll_back, scale, update_service,
};

use crate::state::lookup::NotFound;
use crate::state::outcome::Conflict;
use common::Name;
use common::service::STACK_LABEL;
use std::collections::BTreeMap;

/// Why a request changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    #[error(transparent)]
    NotFound(#[from] NotFound),
    /// The request is invalid in every state.
    #[error("{0}")]
    Invalid(String),
    /// The request is not possible in the current state.
    #[error("{0}")]
    Conflict(String),
}

type Answer<T> = Result<T, RequestError>;

fn invalid<T>(text: impl Into<String>) -> Answer<T> {
    Err(RequestError::Invalid(text.into()))
}

fn conflict<T>(text: impl Into<String>) -> Answer<T> {
    Err(RequestError::Conflict(text.into()))
}

impl From<Conflict> for RequestError {
    fn from(conflict: Conflict) -> RequestError {
        RequestError::Conflict(conflict.to_string())
    }
}

/// Refuses a new object whose name is in use.
fn name_exists<T>(kind: &str, name: &Name) -> Answer<T> {
    conflict(format!(
        "a {kind} named {name} already exists: choose another name, or remove that one with \
         `skep {kind} rm {name}`"
    ))
}

/// `docker stack deploy` creates its networks and configs one by one, so they have only the label
/// of their stack.
fn belongs_to(stack: &Name, owner: Option<&Name>, labels: &BTreeMap<String, String>) -> bool {
    match owner {
        Some(owner) => owner == stack,
        None => labels
            .get(STACK_LABEL)
            .is_some_and(|it| it == stack.as_str()),
    }
}

/// The error for a network, config or secret of a stack whose name is in use outside of the stack.
fn name_taken<T>(kind: &str, name: &Name, owner: Option<&Name>) -> Answer<T> {
    let owner = describe_owner(owner);
    conflict(format!(
        "a {kind} named {name} already exists and {owner}: choose another name in the file \
         (`name:`), or use the existing {kind} (`external: true`)"
    ))
}

fn describe_owner(stack: Option<&Name>) -> String {
    match stack {
        Some(stack) => format!("belongs to the stack {stack}"),
        None => "belongs to no stack".to_owned(),
    }
}
