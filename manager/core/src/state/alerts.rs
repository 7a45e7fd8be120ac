//! Alerts: their receivers, which are firing, and the notifications that wait for delivery. All of
//! it is replicated, so a new leader neither repeats nor loses an alert.

use super::State;
use super::outcome::{Conflict, Event, Outcome};
use common::cluster::alert::{AlertStatus, Notification, Receiver, ReceiverKind};
use common::image::ImageRef;
use common::status::problem::ProblemKind;
use common::{Name, Stamp, WallTime};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// The number of notifications that can wait. An unreachable receiver loses the oldest ones.
const OUTBOX_MAX: usize = 200;

/// The kind of a problem, and its subject.
pub type Cause = (ProblemKind, String);

/// The receivers of alerts, the alerts that fire, and the notifications that wait for delivery.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Alerts {
    pub receivers: BTreeMap<Name, Receiver>,
    pub firing: BTreeMap<Cause, FiringAlert>,
    /// The notifications that a receiver has not accepted yet, oldest first.
    pub outbox: VecDeque<Notification>,
    last_number: u64,
    /// It is set while the daily check for newer images is on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub update_check: Option<UpdateCheck>,
}

/// The result of the last check for newer images.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateCheck {
    pub checked_at: WallTime,
    /// The newest image of each outdated service, which needs no second notification.
    pub announced: BTreeMap<Name, ImageRef>,
}

/// A newer image for a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageUpdate {
    pub newest: ImageRef,
    pub stack: Option<Name>,
}

/// What the receivers have got about a cause.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FiringAlert {
    pub summary: String,
    /// The problems that the notification has named as effects. They need no alerts of their own.
    pub effects: BTreeSet<Cause>,
}

/// A change to the alerts, their receivers or their deliveries.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlertChange {
    /// `None` removes the receiver.
    SetReceiver {
        name: Name,
        receiver: Option<Receiver>,
    },
    Fire {
        cause: Cause,
        alert: FiringAlert,
        /// The summaries of the cause and of its effects.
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
    SetUpdateCheck {
        is_on: bool,
    },
    /// Has the services that are outdated now.
    UpdatesChecked {
        updates: BTreeMap<Name, ImageUpdate>,
    },
}

/// What a notification says.
struct Message<'a> {
    status: AlertStatus,
    /// The kind of the problem or event, such as `newer-image`.
    cause: &'a str,
    /// The object that it is about, such as the name of a service.
    subject: &'a str,
    text: &'a str,
    /// A command that shows more, or an empty text.
    command: &'a str,
}

impl State {
    pub fn alerts(&self) -> &Alerts {
        &self.tables.alerts
    }

    pub(super) fn change_alerts(&mut self, change: &AlertChange) -> Outcome {
        let now = self.clock();
        let alerts = Arc::make_mut(&mut self.tables.alerts);

        match change {
            AlertChange::SetReceiver { name, receiver } => match receiver {
                Some(receiver) => alerts.add_receiver(name, receiver)?,
                None => alerts.remove_receiver(name)?,
            },
            AlertChange::Fire {
                cause,
                alert,
                text,
                command,
            } => alerts.fire(cause, alert, text, command, now)?,
            AlertChange::Resolve { cause } => alerts.resolve(cause, now)?,
            AlertChange::Delivered { number, receiver } => {
                alerts.acknowledge(receiver, |it| it.number == *number);
            }
            AlertChange::SetUpdateCheck { is_on } => {
                alerts.update_check = is_on.then(UpdateCheck::default);
            }
            AlertChange::UpdatesChecked { updates } => alerts.announce(updates, now)?,
        }
        Ok(Event::AlertsChanged)
    }
}

impl ImageUpdate {
    /// Returns the command that applies the update.
    fn command(&self, service: &Name) -> String {
        match &self.stack {
            Some(stack) => format!("skep up --pull    # in the directory of {stack}"),
            None => format!("skep service update --pull always {service}"),
        }
    }
}

impl Alerts {
    /// The names of the receivers that get notifications, which are all but heartbeats.
    pub fn recipients(&self) -> impl Iterator<Item = &Name> {
        let all = self.receivers.iter();
        all.filter(|(_, it)| it.kind != ReceiverKind::Heartbeat)
            .map(|(name, _)| name)
    }

    pub fn has_recipients(&self) -> bool {
        self.recipients().next().is_some()
    }

    /// The notifications that a receiver has not accepted yet, oldest first.
    pub fn pending<'a>(&'a self, receiver: &'a Name) -> impl Iterator<Item = &'a Notification> {
        self.outbox
            .iter()
            .filter(|it| it.pending.contains(receiver))
    }

    fn add_receiver(&mut self, name: &Name, receiver: &Receiver) -> Result<(), Conflict> {
        if self.receivers.contains_key(name) {
            return Err(Conflict::NameTaken {
                kind: "alert receiver",
                name: name.clone(),
            });
        }

        self.receivers.insert(name.clone(), receiver.clone());
        Ok(())
    }

    fn remove_receiver(&mut self, name: &Name) -> Result<(), Conflict> {
        if self.receivers.remove(name).is_none() {
            return Err(Conflict::not_found("alert receiver", name));
        }

        self.acknowledge(name, |_| true);
        if !self.has_recipients() {
            self.firing.clear();
        }
        Ok(())
    }

    fn fire(
        &mut self,
        cause: &Cause,
        alert: &FiringAlert,
        text: &str,
        command: &str,
        now: Stamp,
    ) -> Result<(), Conflict> {
        if self.firing.contains_key(cause) {
            return Err(Conflict::Outdated);
        }
        self.firing.insert(cause.clone(), alert.clone());

        let (kind, subject) = cause;
        let message = Message {
            status: AlertStatus::Firing,
            cause: kind.as_str(),
            subject,
            text,
            command,
        };
        self.notify(&message, now);
        Ok(())
    }

    fn resolve(&mut self, cause: &Cause, now: Stamp) -> Result<(), Conflict> {
        let alert = self.firing.remove(cause).ok_or(Conflict::Outdated)?;

        let (kind, subject) = cause;
        let text = if *kind == ProblemKind::NodeDown {
            // The first message has said for how long, which is outdated.
            format!("node {subject} is no longer down")
        } else {
            format!("resolved: {}", alert.summary)
        };

        let message = Message {
            status: AlertStatus::Resolved,
            cause: kind.as_str(),
            subject,
            text: &text,
            command: "",
        };
        self.notify(&message, now);
        Ok(())
    }

    /// Sends one notification about all images that the last check didn't find.
    fn announce(
        &mut self,
        updates: &BTreeMap<Name, ImageUpdate>,
        now: Stamp,
    ) -> Result<(), Conflict> {
        let check = self.update_check.as_mut().ok_or(Conflict::Outdated)?;

        let mut news = Vec::new();
        let mut commands = BTreeSet::new();
        for (service, update) in updates {
            if check.announced.get(service) != Some(&update.newest) {
                news.push(format!("{service} ({})", update.newest.name()));
                commands.insert(update.command(service));
            }
        }

        let newest = updates
            .iter()
            .map(|(name, it)| (name.clone(), it.newest.clone()));
        *check = UpdateCheck {
            checked_at: now.wall,
            announced: newest.collect(),
        };

        if !news.is_empty() {
            let message = Message {
                status: AlertStatus::Info,
                cause: "newer-image",
                subject: "",
                text: &format!("a newer image is available for {}", news.join(", ")),
                command: &Vec::from_iter(commands).join("\n"),
            };
            self.notify(&message, now);
        }
        Ok(())
    }

    /// Queues a notification for all current receivers.
    fn notify(&mut self, message: &Message<'_>, now: Stamp) {
        if !self.has_recipients() {
            return;
        }

        self.last_number += 1;
        self.outbox.push_back(Notification {
            number: self.last_number,
            stamp: now,
            status: message.status,
            cause: message.cause.to_owned(),
            subject: message.subject.to_owned(),
            text: message.text.to_owned(),
            command: message.command.to_owned(),
            pending: self.recipients().cloned().collect(),
        });

        let surplus = self.outbox.len().saturating_sub(OUTBOX_MAX);
        self.outbox.drain(..surplus);
    }

    /// Ends the receiver's wait for these notifications, and drops those that all receivers have.
    fn acknowledge(&mut self, receiver: &Name, which: impl Fn(&Notification) -> bool) {
        for notification in self.outbox.iter_mut().filter(|it| which(it)) {
            notification.pending.remove(receiver);
        }
        self.outbox.retain(|it| !it.pending.is_empty());
    }
}
