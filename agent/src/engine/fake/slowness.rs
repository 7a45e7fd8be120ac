//! A slow fake engine: each call takes long, and takes effect even if its caller has given up.

use super::{Call, FakeEngine};
use crate::engine::{OperationResult, Owner};
use agent_core::container::{ContainerId, OperationFailure};
use common::task::assignment::Assignment;
use std::time::Duration;
use tokio::time::Instant;

/// How long the calls take, one after the other. The count is odd, so that calls that alternate get
/// each of the times.
const CALL_SECONDS: [u64; 7] = [5, 40, 12, 33, 25, 8, 40];

/// How quickly the fake engine answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Speed {
    #[default]
    Quick,
    /// Each call takes 5 to 40 s, even a ping.
    Slow,
    /// As `Slow`, and the caller gives up a change of a container after this time.
    SlowerThanLimit(Duration),
}

/// A change of a container.
#[derive(Debug, Clone)]
pub(super) enum Request {
    Create(Owner, Box<Assignment>),
    Start(ContainerId),
    Stop(ContainerId),
    Remove(ContainerId),
}

/// A request that the engine carries out although its caller has given up.
#[derive(Debug)]
pub(super) struct LateRequest {
    at: Instant,
    request: Request,
}

impl FakeEngine {
    pub fn set_speed(&self, speed: Speed) {
        self.change(|state| state.speed = speed);
    }

    /// Returns how long the next call takes.
    pub(super) fn next_call_time(&self) -> Duration {
        let mut state = self.state();
        if state.speed == Speed::Quick {
            return Duration::ZERO;
        }

        state.slow_calls += 1;
        Duration::from_secs(CALL_SECONDS[state.slow_calls % CALL_SECONDS.len()])
    }

    /// Returns when the request is due. If the caller gives up before, it fails, and the request is
    /// carried out later.
    pub(super) async fn wait_for_turn(&self, request: Request) -> OperationResult {
        let delays = self.state().delays;
        let (call, name, delay) = match &request {
            Request::Create(_, it) => (Call::Create, it.task_name(), delays.create),
            Request::Start(id) => (Call::Start, self.name_of(id), delays.start),
            Request::Stop(id) => (Call::Stop, self.name_of(id), delays.stop),
            Request::Remove(id) => (Call::Remove, self.name_of(id), Duration::ZERO),
        };
        if call == Call::Create && self.is_being_created(&name) {
            return Err(OperationFailure::NameTaken);
        }

        // Docker locks a container during its start, and the client's inspection before another
        // start waits for that lock. So a second start is never sent while the first is pending.
        if let Request::Start(id) = &request
            && let Some(at) = self.late_start_at(id)
        {
            tokio::time::sleep_until(at).await;
            return Err(given_up());
        }

        let takes = delay + self.next_call_time();
        let speed = self.state().speed;
        if let Speed::SlowerThanLimit(limit) = speed
            && takes > limit
        {
            let at = Instant::now() + takes;
            self.change(|state| state.late_requests.push(LateRequest { at, request }));
            self.record_call(call, name, limit).await?;
            return Err(given_up());
        }

        self.record_call(call, name, takes).await
    }

    /// Like Docker, the engine reserves the name of a container long before it lists the container.
    fn is_being_created(&self, name: &str) -> bool {
        self.state()
            .late_requests
            .iter()
            .any(|late| matches!(&late.request, Request::Create(_, it) if it.task_name() == name))
    }

    fn late_start_at(&self, id: &ContainerId) -> Option<Instant> {
        let is_start =
            |late: &&LateRequest| matches!(&late.request, Request::Start(it) if it == id);
        let state = self.state();
        state.late_requests.iter().find(is_start).map(|it| it.at)
    }

    pub(super) fn next_late_request_at(&self) -> Option<Instant> {
        self.state().late_requests.iter().map(|it| it.at).min()
    }

    pub(super) fn run_late_requests(&self) {
        let now = Instant::now();
        let due: Vec<LateRequest> = self.change(|state| {
            let due = state.late_requests.extract_if(.., |it| it.at <= now);
            due.collect()
        });

        // No caller waits for the results.
        for late in due {
            match late.request {
                Request::Create(owner, assignment) => drop(self.create_now(owner, &assignment)),
                Request::Start(id) => drop(self.start_now(&id)),
                Request::Stop(id) => drop(self.stop_now(&id)),
                Request::Remove(id) => drop(self.remove_now(&id)),
            }
        }
    }
}

fn given_up() -> OperationFailure {
    OperationFailure::EngineUnreachable {
        detail: "no answer in time".to_owned(),
    }
}
