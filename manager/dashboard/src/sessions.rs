//! Logins: a token that works once becomes a session cookie. Both are only in memory.

use crate::{Login, Role, api::Api};
use common::secret::Secret;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

const INVITATION_VALIDITY: Duration = Duration::from_secs(600);
const SESSION_VALIDITY: Duration = Duration::from_secs(7 * 24 * 3600);
/// Beyond that, the oldest login ends.
const LOGINS_MAX: usize = 64;

#[derive(Debug, Clone, Default)]
pub(crate) struct Sessions(Arc<Mutex<Vec<Entry>>>);

#[derive(Debug)]
struct Entry {
    token: Secret,
    is_invitation: bool,
    expires: Instant,
    session: Session,
}

#[derive(Debug, Clone)]
pub(crate) struct Session {
    pub(crate) role: Role,
    pub(crate) api: Api,
    /// In every form, so that no other site can send one.
    pub(crate) form_token: Secret,
}

impl Sessions {
    pub(crate) fn invite(&self, Login { role, calls }: Login) -> String {
        let form_token = Secret::new(new_token().into());
        let session = Session {
            role,
            api: Api::new(calls),
            form_token,
        };
        self.add(session, true, INVITATION_VALIDITY)
    }

    /// Returns the value of the cookie.
    pub(crate) fn log_in(&self, token: &str) -> Option<String> {
        let is_it = |it: &mut Entry| it.is_invitation && it.token.matches(token.as_bytes());
        let invitation = self.entries().extract_if(.., is_it).next()?;
        Some(self.add(invitation.session, false, SESSION_VALIDITY))
    }

    pub(crate) fn log_out(&self, cookie: &str) {
        self.entries()
            .retain(|it| !it.token.matches(cookie.as_bytes()));
    }

    pub(crate) fn find(&self, cookie: &str) -> Option<Session> {
        let is_it = |it: &&Entry| !it.is_invitation && it.token.matches(cookie.as_bytes());
        self.entries()
            .iter()
            .find(is_it)
            .map(|it| it.session.clone())
    }

    fn add(&self, session: Session, is_invitation: bool, validity: Duration) -> String {
        let (text, mut entries) = (new_token(), self.entries());
        let (token, expires) = (Secret::new(text.clone().into()), Instant::now() + validity);
        entries.push(Entry {
            token,
            is_invitation,
            expires,
            session,
        });
        let surplus = entries.len().saturating_sub(LOGINS_MAX);
        entries.drain(..surplus);
        text
    }

    /// Without those that have expired.
    fn entries(&self) -> MutexGuard<'_, Vec<Entry>> {
        // Each change of the list is complete, so the list is valid even after a panic.
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        entries.retain(|it| it.expires > Instant::now());
        entries
    }
}

pub(crate) fn new_token() -> String {
    hex(&runtime::clock::random_bytes::<16>())
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|it| format!("{it:02x}")).collect()
}
