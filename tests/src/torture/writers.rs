//! Threads that continuously write through random managers: they create, scale and remove services
//! and set node labels. The ledger records each result.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use common::IdGen;

use super::client::{Client, RequestError};
use super::ledger::{Kind, Ledger, REMOVED};

const REPLICAS_MAX: u32 = 5;
/// How many services each writer has at the same time.
const SERVICES_AT_ONCE: u64 = 4;
/// One of this many writes sets a label.
const WRITES_PER_LABEL: u64 = 8;

#[derive(Debug, Clone, Copy)]
pub struct Pace {
    pub writers: usize,
    pub pause: Duration,
}

#[derive(Debug)]
pub struct Writers {
    is_stopping: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
    errors: Errors,
}

/// The errors of unacknowledged writes, with their counts.
type Errors = Arc<Mutex<BTreeMap<String, u64>>>;

impl Writers {
    /// Use a new ledger for each call: object names are numbered from 1 again.
    pub fn start(sockets: &[PathBuf], ledger: &Arc<Ledger>, pace: Pace, seed: u64) -> Writers {
        let is_stopping = Arc::new(AtomicBool::new(false));
        let errors = Errors::default();
        let mut rng = IdGen::from_seed(seed);
        let threads = (1..=pace.writers).map(|number| {
            let writer = Writer {
                number,
                clients: sockets.iter().map(|it| Client::of(it)).collect(),
                ledger: Arc::clone(ledger),
                errors: Arc::clone(&errors),
                rng: IdGen::from_seed(rng.next_u64()),
                services: vec![String::new(); SERVICES_AT_ONCE as usize],
                label: String::new(),
                created: 0,
            };
            let is_stopping = Arc::clone(&is_stopping);
            std::thread::spawn(move || writer.run(pace.pause, &is_stopping))
        });
        let threads = threads.collect();
        Writers {
            is_stopping,
            threads,
            errors,
        }
    }

    /// Waits for the last answers. Returns the errors of unacknowledged writes.
    pub fn stop(mut self) -> BTreeMap<String, u64> {
        self.is_stopping.store(true, Ordering::Release);
        for thread in self.threads.drain(..) {
            thread.join().expect("a writer does not panic");
        }
        self.errors
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        self.is_stopping.store(true, Ordering::Release);
    }
}

struct Writer {
    number: usize,
    clients: Vec<Client>,
    ledger: Arc<Ledger>,
    errors: Errors,
    rng: IdGen,
    /// The names of the services. An empty one: create a new service here.
    services: Vec<String>,
    label: String,
    created: u64,
}

impl Writer {
    fn run(mut self, pause: Duration, is_stopping: &AtomicBool) {
        while !is_stopping.load(Ordering::Acquire) {
            if self.rng.below(WRITES_PER_LABEL) == 0 {
                self.put_label();
            } else {
                let position = self.rng.below(SERVICES_AT_ONCE) as usize;
                self.write_service(position);
            }
            std::thread::sleep(pause);
        }
    }

    fn write_service(&mut self, position: usize) {
        if self.services[position].is_empty() {
            self.services[position] = self.new_name("s");
        }
        let name = self.services[position].clone();
        let expected = self.ledger.expected_stage(Kind::Service, &name);
        // A write with an unknown result may still be made later, and would then undo a newer one.
        // After a removal it fails, because the service does not exist any more.
        let is_unknown = expected.attempted != expected.acknowledged;
        let stage = match expected.acknowledged {
            _ if is_unknown => REMOVED,
            0 => 1,
            REPLICAS_MAX => REMOVED,
            replicas => replicas + 1,
        };
        let was_removing = expected.attempted == REMOVED;
        self.ledger.attempt(Kind::Service, &name, stage);
        let client = self.client();
        let answer = match stage {
            REMOVED => client.remove(&name),
            1 => client.create(&name),
            replicas => client.scale(&name, replicas),
        };
        let is_gone = match answer {
            Ok(()) => {
                self.ledger.acknowledge(Kind::Service, &name, stage);
                stage == REMOVED
            }
            Err(RequestError::NotFound(text)) => {
                let may_be_missing = was_removing || expected.acknowledged == 0;
                assert!(
                    may_be_missing && stage == REMOVED,
                    "{name} was lost: {text}"
                );
                self.record(&text);
                true
            }
            Err(RequestError::Other(text)) => {
                self.record(&text);
                false
            }
        };
        if is_gone {
            self.services[position].clear();
        }
    }

    /// Uses a new label if the result of the last write is unknown.
    fn put_label(&mut self) {
        let expected = self.ledger.expected_stage(Kind::Label, &self.label);
        if self.label.is_empty() || expected.attempted != expected.acknowledged {
            self.label = self.new_name("l");
        }
        let name = self.label.clone();
        let stage = self.ledger.expected_stage(Kind::Label, &name).acknowledged + 1;
        self.ledger.attempt(Kind::Label, &name, stage);
        match self
            .client()
            .put_label(super::loopback::LABELLED, &name, stage)
        {
            Ok(()) => self.ledger.acknowledge(Kind::Label, &name, stage),
            Err(RequestError::NotFound(text) | RequestError::Other(text)) => self.record(&text),
        }
    }

    fn client(&mut self) -> &Client {
        let position = self.rng.below(self.clients.len() as u64) as usize;
        &self.clients[position]
    }

    fn new_name(&mut self, kind: &str) -> String {
        self.created += 1;
        format!("{kind}{}-{}", self.number, self.created)
    }

    /// Counts errors by their first words, without names and paths.
    fn record(&self, error: &str) {
        self.ledger.record_unknown();
        let begin = error
            .split([':', '('])
            .next()
            .unwrap_or_default()
            .trim_end();
        let mut errors = self.errors.lock().unwrap_or_else(PoisonError::into_inner);
        *errors.entry(begin.to_owned()).or_default() += 1;
    }
}
