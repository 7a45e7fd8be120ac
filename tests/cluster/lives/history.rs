//! Users who write and read one label through all managers, and the check of what they have seen.

use crate::inprocess::Client;
use common::IdGen;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;
use todc_utils::specifications::register::{RegisterOperation, RegisterSpecification};
use todc_utils::{Action, WGLChecker};
use tokio::sync::{RwLock, RwLockWriteGuard};
use tokio::time::{Instant, sleep, timeout};

const LABEL: &str = "register";
const PAUSE: Duration = Duration::from_millis(100);
/// A user gives a call up after this time, and tries another manager.
const CALL_LIMIT: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(super) struct History {
    /// The managers that the users call now.
    pub(super) managers: RefCell<Vec<Client>>,
    calls: RefCell<Vec<Call>>,
    /// Each call holds this for reading.
    turns: RwLock<()>,
}

#[derive(Debug, Clone, Copy)]
struct Call {
    operation: RegisterOperation<usize>,
    started: Instant,
    /// A write that was not confirmed may take effect at any later time, or never.
    confirmed: Option<Instant>,
}

impl History {
    /// Never returns.
    pub(super) async fn play_user(&self, seed: u64) {
        let mut random = IdGen::from_seed(seed);

        loop {
            sleep(PAUSE).await;
            let _turn = self.turns.read().await;
            let managers = self.managers.borrow().clone();
            let Some(manager) = managers.get(random.below(managers.len() as u64) as usize) else {
                continue;
            };

            if random.below(3) == 0 {
                drop(timeout(CALL_LIMIT, self.write(manager)).await);
            } else {
                drop(timeout(CALL_LIMIT, self.read(manager)).await);
            }
        }
    }

    /// Waits for the calls that have begun. No further one begins until the result is dropped.
    pub(super) async fn pause(&self) -> RwLockWriteGuard<'_, ()> {
        self.turns.write().await
    }

    async fn write(&self, manager: &Client) {
        let position = self.calls.borrow().len();
        let value = position + 1;
        self.calls.borrow_mut().push(Call {
            operation: RegisterOperation::Write(value),
            started: Instant::now(),
            confirmed: None,
        });

        match manager.put_label("n1", LABEL, &value.to_string()).await {
            Ok(()) => self.calls.borrow_mut()[position].confirmed = Some(Instant::now()),
            // No disk breaks in a life, and a user would replace a card for this message.
            Err(error) => assert!(!error.message().contains("storage failed"), "{error}"),
        }
    }

    /// An answer with the warning that it may be out of date promises nothing.
    async fn read(&self, manager: &Client) {
        let started = Instant::now();
        let Some(nodes) = manager.nodes().await.ok().filter(|it| it.stale.is_none()) else {
            return;
        };

        let label = nodes
            .rows
            .into_iter()
            .find_map(|it| it.node?.spec?.labels.remove(LABEL));
        let value = label.map_or(0, |it| it.parse().expect("only numbers are written"));
        self.calls.borrow_mut().push(Call {
            operation: RegisterOperation::Read(Some(value)),
            started,
            confirmed: Some(Instant::now()),
        });
    }

    pub(super) fn is_linearizable(&self) -> bool {
        let calls = self.calls.borrow();
        let mut values_read = BTreeSet::new();
        for call in calls.iter() {
            if let RegisterOperation::Read(value) = call.operation {
                values_read.extend(value);
            }
        }

        let mut actions = Vec::new();
        for (number, call) in calls.iter().enumerate() {
            // Such a write fits at the end of any order, and would only make the search long.
            let is_unread = matches!(call.operation, RegisterOperation::Write(it) if !values_read.contains(&it));
            if is_unread && call.confirmed.is_none() {
                continue;
            }

            let ended = call.confirmed.unwrap_or_else(Instant::now);
            actions.push((call.started, (number, Action::Call(call.operation))));
            actions.push((ended, (number, Action::Response(call.operation))));
        }
        if actions.is_empty() {
            return true;
        }

        actions.sort_by_key(|(time, _)| *time);
        let in_order = actions.into_iter().map(|(_, action)| action).collect();
        WGLChecker::<RegisterSpecification<usize>>::is_linearizable(
            todc_utils::History::from_actions(in_order),
        )
    }
}

#[test]
fn a_read_must_have_the_last_confirmed_write() {
    use RegisterOperation::{Read, Write};

    for (value, expected) in [(1, false), (2, true)] {
        let history = History::default();
        for operation in [Write(1), Write(2), Read(Some(value))] {
            history.calls.borrow_mut().push(Call {
                operation,
                started: Instant::now(),
                confirmed: Some(Instant::now()),
            });
        }
        assert_eq!(history.is_linearizable(), expected, "{value}");
    }
}
