//! Sends requests to services with the program of the test images, and reads its results.

use crate::cluster::{WAIT_LIMIT, containers};
use crate::hosts::{Lab, Output, binary};
use std::sync::mpsc::{TryRecvError, sync_channel};

/// The results of `testbox call`.
#[derive(Debug)]
pub struct Calls {
    pub failed: usize,
    /// Each replica that answered, with its number of answers.
    pub answers: Vec<(usize, String)>,
    pub output: String,
}

impl Calls {
    pub fn read(output: &Output) -> Calls {
        let lines = output.clone().lines();
        let first = lines
            .first()
            .unwrap_or_else(|| panic!("no output: {output:?}"));
        let failed = first.split(' ').nth(3).and_then(|it| it.parse().ok());
        let answer = |line: &String| {
            let (count, replica) = line.split_once(' ')?;
            Some((count.parse().ok()?, replica.to_owned()))
        };
        Calls {
            failed: failed.unwrap_or_else(|| panic!("no number of failed requests: {output:?}")),
            answers: lines[1..].iter().filter_map(answer).collect(),
            output: lines.join("\n"),
        }
    }

    pub fn sum(all: impl Iterator<Item = Calls>) -> Calls {
        let mut sum = Calls {
            failed: 0,
            answers: Vec::new(),
            output: String::new(),
        };
        let mut answers = std::collections::BTreeMap::new();
        for calls in all {
            sum.failed += calls.failed;
            sum.output += &format!("{}\n", calls.output);
            for (count, replica) in calls.answers {
                *answers.entry(replica).or_insert(0) += count;
            }
        }
        sum.answers = answers
            .into_iter()
            .map(|(replica, count)| (count, replica))
            .collect();
        sum
    }

    pub fn answered(&self) -> usize {
        self.answers.iter().map(|(count, _)| count).sum()
    }

    /// Asserts that each task answered about the same number of requests.
    #[track_caller]
    pub fn expect_equal_shares(&self, tasks: usize) {
        assert_eq!(
            (self.failed, self.answers.len()),
            (0, tasks),
            "{}",
            self.output
        );
        let share = self.answered() / tasks;
        for (count, _) in &self.answers {
            assert!(
                count.abs_diff(share) <= share / 2,
                "unequal shares: {}",
                self.output
            );
        }
    }
}

/// Requests per second and caller.
const PER_SECOND: usize = 100;

/// Sends requests from outside the cluster to a published port of a host.
pub fn call_host(lab: &Lab, host: usize, port: u16, count: usize, per_second: usize) -> Calls {
    let testbox = binary("testbox").display().to_string();
    let address = format!("{}:{port}", lab.host(host).current_address());
    let count = count.to_string();
    let per_second = per_second.to_string();
    Calls::read(&lab.run_outside(&[&testbox, "call", &address, &count, &per_second]))
}

/// Sends requests from outside the cluster to a published port while `during` runs: `each` requests
/// to each of these hosts at the same time.
pub fn call_published_port(
    lab: &Lab,
    hosts: &[usize],
    port: u16,
    each: usize,
    during: impl FnOnce(),
) -> Calls {
    std::thread::scope(|scope| {
        let call =
            |&host: &usize| scope.spawn(move || call_host(lab, host, port, each, PER_SECOND));
        let callers: Vec<_> = hosts.iter().map(call).collect();
        during();
        Calls::sum(
            callers
                .into_iter()
                .map(|it| it.join().expect("the caller does not panic")),
        )
    })
}

/// Sends requests to each of the hosts until `during` returns or panics.
pub fn under_load<T>(
    lab: &Lab,
    hosts: &[usize],
    port: u16,
    per_second: usize,
    during: impl FnOnce() -> T,
) -> (Calls, T) {
    std::thread::scope(|scope| {
        let start = |&host: &usize| {
            let (running, ended) = sync_channel::<()>(0);
            let client = scope.spawn(move || {
                let next = || call_host(lab, host, port, 5 * per_second, per_second);
                let is_running = || ended.try_recv() == Err(TryRecvError::Empty);
                Calls::sum(std::iter::from_fn(|| is_running().then(next)))
            });
            (running, client)
        };
        let (running, clients): (Vec<_>, Vec<_>) = hosts.iter().map(start).unzip();
        let result = during();
        drop(running);
        let calls = clients
            .into_iter()
            .map(|it| it.join().expect("the client does not panic"));
        (Calls::sum(calls), result)
    })
}

/// Runs the test program in a container of a service.
pub fn exec_in_service(lab: &Lab, service: &str, command: &[&str]) -> Output {
    let found = lab
        .hosts()
        .find_map(|host| Some((host, containers(host, service).pop()?)));
    let (host, container) = found.unwrap_or_else(|| panic!("{service} has no running container"));
    host.docker(&[&["exec", &container, "/testbox"][..], command].concat())
}

/// The number of tasks to which a published port of this host leads. `None` if a request fails.
pub fn answering(lab: &Lab, host: usize, port: u16) -> Option<usize> {
    let testbox = binary("testbox").display().to_string();
    let address = format!("127.0.0.1:{port}");
    let output = lab
        .host(host)
        .run(&["timeout", "1", &testbox, "call", &address, "50", "200"]);
    let calls = output.is_ok().then(|| Calls::read(&output))?;
    (calls.failed == 0).then_some(calls.answers.len())
}

#[track_caller]
pub fn wait_answering(lab: &Lab, host: usize, port: u16, tasks: usize) {
    let what = format!("{tasks} tasks answer");
    lab.wait_for(&what, 2 * WAIT_LIMIT, || {
        answering(lab, host, port) == Some(tasks)
    });
}
