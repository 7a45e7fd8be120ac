//! The pages that exist, and their paths.

use crate::logs::LogSubject;
use common::Name;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum View {
    Overview,
    Data,
    Domains,
    Images,
    Schedules,
    Alerts,
    Events,
    Service(Name),
    /// A search in a log.
    Logs(LogSubject),
    Node(Name),
    Stack(Name),
    /// The editor for a new stack, or for the file of an existing one.
    Deploy(Option<Name>),
}

impl View {
    pub(crate) const TABS: [View; 7] = [
        View::Overview,
        View::Data,
        View::Domains,
        View::Images,
        View::Schedules,
        View::Alerts,
        View::Events,
    ];

    pub(crate) fn of(path: &str) -> Option<View> {
        let view = match path.split('/').collect::<Vec<_>>()[..] {
            ["", "services", name] => View::Service(name.parse().ok()?),
            ["", "logs", name] => View::Logs(LogSubject::Service(name.parse().ok()?)),
            ["", "stack-logs", name] => View::Logs(LogSubject::Stack(name.parse().ok()?)),
            ["", "nodes", name] => View::Node(name.parse().ok()?),
            ["", "stacks", name] => View::Stack(name.parse().ok()?),
            ["", "deploy"] => View::Deploy(None),
            ["", "deploy", name] => View::Deploy(Some(name.parse().ok()?)),
            _ => return View::TABS.into_iter().find(|it| it.path() == path),
        };
        Some(view)
    }

    pub(crate) fn path(&self) -> String {
        match self {
            View::Overview => "/".to_owned(),
            View::Data
            | View::Domains
            | View::Images
            | View::Schedules
            | View::Alerts
            | View::Events => {
                format!("/{}", self.title().to_lowercase())
            }
            View::Service(name) => format!("/services/{name}"),
            View::Logs(LogSubject::Service(name)) => format!("/logs/{name}"),
            View::Logs(LogSubject::Stack(name)) => format!("/stack-logs/{name}"),
            View::Node(name) => format!("/nodes/{name}"),
            View::Stack(name) => format!("/stacks/{name}"),
            View::Deploy(None) => "/deploy".to_owned(),
            View::Deploy(Some(name)) => format!("/deploy/{name}"),
        }
    }

    pub(crate) fn title(&self) -> &str {
        match self {
            View::Overview => "Overview",
            View::Data => "Data",
            View::Domains => "Domains",
            View::Images => "Images",
            View::Schedules => "Schedules",
            View::Alerts => "Alerts",
            View::Events => "Events",
            View::Deploy(_) => "Deploy",
            View::Logs(subject) => subject.name().as_str(),
            View::Service(name) | View::Node(name) | View::Stack(name) => name.as_str(),
        }
    }

    /// Returns the log that the page follows.
    pub(crate) fn live_log(&self) -> Option<LogSubject> {
        if let View::Service(name) = self {
            Some(LogSubject::Service(name.clone()))
        } else if let View::Stack(name) = self {
            Some(LogSubject::Stack(name.clone()))
        } else {
            None
        }
    }

    /// Whether the page updates itself.
    pub(crate) fn is_live(&self) -> bool {
        !matches!(self, View::Logs(_) | View::Deploy(_))
    }
}
