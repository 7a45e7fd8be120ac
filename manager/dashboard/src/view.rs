//! The pages that exist, and their paths.

use common::Name;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum View {
    Now,
    Events,
    Service(Name),
    /// The last lines of a service, for browsers without JavaScript.
    Logs(Name),
    Node(Name),
    Stack(Name),
}

impl View {
    pub(crate) fn of(path: &str) -> Option<View> {
        let view = match path.split('/').collect::<Vec<_>>()[..] {
            ["", ""] => View::Now,
            ["", "events"] => View::Events,
            ["", "services", name] => View::Service(name.parse().ok()?),
            ["", "logs", name] => View::Logs(name.parse().ok()?),
            ["", "nodes", name] => View::Node(name.parse().ok()?),
            ["", "stacks", name] => View::Stack(name.parse().ok()?),
            _ => return None,
        };
        Some(view)
    }

    pub(crate) fn path(&self) -> String {
        match self {
            View::Now => "/".to_owned(),
            View::Events => "/events".to_owned(),
            View::Service(name) => format!("/services/{name}"),
            View::Logs(name) => format!("/logs/{name}"),
            View::Node(name) => format!("/nodes/{name}"),
            View::Stack(name) => format!("/stacks/{name}"),
        }
    }

    pub(crate) fn title(&self) -> &str {
        match self {
            View::Now => "Now",
            View::Events => "Events",
            View::Service(name) | View::Logs(name) | View::Node(name) | View::Stack(name) => {
                name.as_str()
            }
        }
    }
}
