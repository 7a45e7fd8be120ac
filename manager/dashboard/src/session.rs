//! Logins: a token that works once becomes a session cookie. Both are only in memory.

use client::{Calls, Client};
use common::secret::Secret;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

const INVITATION_VALIDITY: Duration = Duration::from_secs(600);
const SESSION_VALIDITY: Duration = Duration::from_secs(7 * 24 * 3600);
/// Beyond that, the oldest login ends.
const LOGINS_MAX: usize = 64;

/// The rights of a visitor.
#[derive(Debug, Clone)]
pub struct Login {
    pub role: Role,
    /// These calls have the name and the rights of the user that has created the login.
    pub calls: Calls,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Viewer,
    Admin,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Sessions(Arc<Mutex<Vec<Entry>>>);

#[derive(Debug, Clone)]
pub(crate) struct Session {
    pub(crate) role: Role,
    pub(crate) client: Client,
    /// Every form contains this token, so that no other site can send one.
    pub(crate) form_token: Secret,
}

#[derive(Debug)]
struct Entry {
    kind: TokenKind,
    token: Secret,
    expires: Instant,
    session: Session,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TokenKind {
    /// The token is part of an address that works once.
    Invitation,
    Cookie,
}

impl Sessions {
    /// Returns a token with which a visitor can log in once.
    pub(crate) fn invite(&self, login: Login) -> String {
        let session = Session {
            role: login.role,
            client: Client::in_process(login.calls),
            form_token: Secret::new(new_token().into()),
        };
        self.add(TokenKind::Invitation, session)
    }

    /// Uses up an invitation, and returns the value of the cookie.
    pub(crate) fn log_in(&self, token: &str) -> Option<String> {
        let is_it = |entry: &mut Entry| entry.matches(TokenKind::Invitation, token);
        let invitation = self.entries().extract_if(.., is_it).next()?;

        Some(self.add(TokenKind::Cookie, invitation.session))
    }

    pub(crate) fn log_out(&self, cookie: &str) {
        self.entries()
            .retain(|it| !it.matches(TokenKind::Cookie, cookie));
    }

    pub(crate) fn find(&self, cookie: &str) -> Option<Session> {
        let entries = self.entries();
        let entry = entries
            .iter()
            .find(|it| it.matches(TokenKind::Cookie, cookie))?;
        Some(entry.session.clone())
    }

    /// Stores a session, and returns its new token.
    fn add(&self, kind: TokenKind, session: Session) -> String {
        let token = new_token();
        let validity = match kind {
            TokenKind::Invitation => INVITATION_VALIDITY,
            TokenKind::Cookie => SESSION_VALIDITY,
        };

        let mut entries = self.entries();
        entries.push(Entry {
            kind,
            token: Secret::new(token.clone().into()),
            expires: Instant::now() + validity,
            session,
        });

        let surplus = entries.len().saturating_sub(LOGINS_MAX);
        entries.drain(..surplus);
        token
    }

    /// Returns the entries that have not expired, the oldest first.
    fn entries(&self) -> MutexGuard<'_, Vec<Entry>> {
        // Each change of the list is complete, so the list is valid even after a panic.
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        entries.retain(|it| it.expires > Instant::now());
        entries
    }
}

impl Entry {
    fn matches(&self, kind: TokenKind, token: &str) -> bool {
        self.kind == kind && self.token.matches(token.as_bytes())
    }
}

pub(crate) fn new_token() -> String {
    hex::encode(runtime::clock::random_bytes::<16>())
}
