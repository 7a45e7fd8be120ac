//! Alerts: their receivers, which are firing, and the notifications that wait for delivery. All of
//! it is replicated, so a new leader neither repeats nor loses an alert.

use super::State;
use super::change::{Conflict, Event, Outcome};
use common::Name;
use common::cluster::alert::{AlertStatus, Notification, ProblemKind, Receiver};
use common::service::Service;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// Beyond that, a receiver that is unreachable loses the oldest notifications.
const OUTBOX_MAX: usize = 200;

/// The kind of a problem, and its subject.
pub type Cause = (ProblemKind, String);

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Alerts {
    pub receivers: BTreeMap<Name, Receiver>,
    /// With the text of their notification.
    pub firing: BTreeMap<Cause, String>,
    /// Oldest first.
    pub outbox: VecDeque<Notification>,
    last_number: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlertChange {
    /// `None` removes the receiver.
    SetReceiver {
        name: Name,
        receiver: Option<Receiver>,
    },
    Fire {
        cause: Cause,
        text: String,
        command: String,
    },
    Resolve {
        cause: Cause,
    },
    Delivered {
        number: u64,
        receiver: Name,
    },
}

impl State {
    pub fn alerts(&self) -> &Alerts {
        &self.tables.alerts
    }

    pub(super) fn change_alerts(&mut self, change: &AlertChange) -> Outcome {
        let alerts = Arc::make_mut(&mut self.tables.alerts);
        match change {
            AlertChange::SetReceiver {
                name,
                receiver: Some(receiver),
            } => {
                if alerts.receivers.contains_key(name) {
                    return Err(Conflict::NameTaken {
                        kind: "alert receiver",
                        name: name.clone(),
                    });
                }
                alerts.receivers.insert(name.clone(), receiver.clone());
            }
            AlertChange::SetReceiver {
                name,
                receiver: None,
            } => {
                let removed = alerts.receivers.remove(name);
                removed.ok_or_else(|| Conflict::not_found("alert receiver", name))?;
                alerts.acknowledge(name, |_| true);
                alerts.firing.retain(|_, _| !alerts.receivers.is_empty());
            }
            AlertChange::Fire {
                cause,
                text,
                command,
            } => {
                if alerts.firing.contains_key(cause) {
                    return Err(Conflict::Outdated);
                }
                alerts.firing.insert(cause.clone(), text.clone());
                self.notify(
                    AlertStatus::Firing,
                    [cause.0.as_str(), &cause.1, text, command],
                );
            }
            AlertChange::Resolve { cause } => {
                let text = alerts.firing.remove(cause).ok_or(Conflict::Outdated)?;
                let text = format!("no longer true: {text}");
                self.notify(
                    AlertStatus::Resolved,
                    [cause.0.as_str(), &cause.1, &text, ""],
                );
            }
            AlertChange::Delivered { number, receiver } => {
                alerts.acknowledge(receiver, |it| it.number == *number);
            }
        }
        Ok(Event::AlertsChanged)
    }

    pub(super) fn notify_of_image_update(&mut self, service: &Service) {
        let (name, image) = (
            service.spec.name.as_str(),
            &service.spec.task.container.image,
        );
        let text = format!("service {name} was updated to {image}");
        let command = format!("skep service history {name}");
        self.notify(AlertStatus::Info, ["image-updated", name, &text, &command]);
    }

    /// The texts are the cause, the subject, the message and the command.
    fn notify(&mut self, status: AlertStatus, texts: [&str; 4]) {
        let (stamp, alerts) = (self.clock(), Arc::make_mut(&mut self.tables.alerts));
        if alerts.receivers.is_empty() {
            return;
        }
        alerts.last_number += 1;
        let (number, pending) = (
            alerts.last_number,
            alerts.receivers.keys().cloned().collect(),
        );
        let [cause, subject, text, command] = texts.map(str::to_owned);
        let new = Notification {
            number,
            stamp,
            status,
            cause,
            subject,
            text,
            command,
            pending,
        };
        alerts.outbox.push_back(new);
        alerts
            .outbox
            .drain(..alerts.outbox.len().saturating_sub(OUTBOX_MAX));
    }
}

impl Alerts {
    /// The notifications that a receiver has not accepted yet, oldest first.
    pub fn pending<'a>(&'a self, receiver: &'a Name) -> impl Iterator<Item = &'a Notification> {
        self.outbox
            .iter()
            .filter(|it| it.pending.contains(receiver))
    }

    fn acknowledge(&mut self, receiver: &Name, which: impl Fn(&Notification) -> bool) {
        for notification in self.outbox.iter_mut().filter(|it| which(it)) {
            notification.pending.remove(receiver);
        }
        self.outbox.retain(|it| !it.pending.is_empty());
    }
}
