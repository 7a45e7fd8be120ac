//! Lets the requests of a connection take turns while the budget is under pressure.
//!
//! A request that waits needs only its head, and one that runs needs about 100 KiB. Without turns,
//! a visitor who loads many pictures would be more expensive than each attacker, and be evicted.

use crate::server::Client;
use futures_util::future::{Either, select};
use runtime::net::budget::Budget;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};

/// So many requests fit into the share of a client, beside those that wait.
const TURNS: usize = 2;
/// The local network has a reserve. It takes turns only to leave room for the shares of others.
const LOCAL_TURNS: usize = 12;
/// An event stream or a long download must not hold up the other requests. It goes on without its
/// turn after so long.
const TURN_LIMIT: Duration = Duration::from_secs(2);

/// The turns of one connection.
#[derive(Debug)]
pub(super) struct Turns {
    budget: Arc<Budget>,
    free: Semaphore,
}

#[derive(Debug)]
pub(super) struct Turn<'a>(SemaphorePermit<'a>);

impl Turns {
    pub(super) fn new(client: &Client) -> Turns {
        let count = if client.is_local() {
            LOCAL_TURNS
        } else {
            TURNS
        };

        Turns {
            budget: Arc::clone(&client.shared.budget),
            free: Semaphore::new(count),
        }
    }

    /// Returns `None` if the request needs no turn.
    pub(super) async fn wait(&self) -> Option<Turn<'_>> {
        if !self.budget.is_under_pressure() {
            return None;
        }
        let permit = self.free.acquire().await.expect("it is never closed");

        // If the pressure has ended meanwhile, the next request starts at once too.
        self.budget.is_under_pressure().then_some(Turn(permit))
    }
}

impl Turn<'_> {
    pub(super) async fn hold_during<F: Future + Unpin>(self, answering: F) -> F::Output {
        let limit = Box::pin(tokio::time::sleep(TURN_LIMIT));

        match select(answering, limit).await {
            Either::Left((answered, _)) => answered,
            Either::Right(((), unfinished)) => {
                drop(self.0);
                unfinished.await
            }
        }
    }
}
