//! Detects services that have had no serving task for so long that clients should get an error.

use super::LocalView;
use crate::lease::BootTime;
use common::ServiceId;
use common::network::map::MappedService;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Connections are dropped for this long, so that clients retry: a new task may start soon, as
/// after a failure or during an update.
const UNAVAILABLE_AFTER: Duration = Duration::from_secs(10);

/// Tracks since when each service has had no serving task, so that its clients get an error after a
/// while.
#[derive(Debug, Clone, Default)]
pub struct ServiceAvailability {
    empty_since: BTreeMap<ServiceId, BootTime>,
}

impl ServiceAvailability {
    /// Returns the unavailable services, and when the next one may become unavailable.
    pub fn update(
        &mut self,
        view: &LocalView,
        now: BootTime,
    ) -> (BTreeSet<ServiceId>, Option<BootTime>) {
        // A service that has a serving task again, or was removed, loses its entry.
        let previous = std::mem::take(&mut self.empty_since);
        for (id, service) in &view.map.services {
            if has_frontend(service) && view.serving(service).next().is_none() {
                let since = previous.get(id).copied().unwrap_or(now);
                self.empty_since.insert(*id, since);
            }
        }

        let mut unavailable = BTreeSet::new();
        let mut next_check = None;
        for (id, since) in &self.empty_since {
            let deadline = *since + UNAVAILABLE_AFTER;
            if deadline <= now {
                unavailable.insert(*id);
            } else if next_check.is_none_or(|next| deadline < next) {
                next_check = Some(deadline);
            }
        }
        (unavailable, next_check)
    }
}

/// A service with neither ports nor a virtual IP has no frontend: DNS returns its tasks' addresses.
fn has_frontend(service: &MappedService) -> bool {
    !service.ports.is_empty() || service.endpoints.values().any(|it| it.virtual_ip.is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use common::network::map::{MappedEndpoint, MappedTask, NetworkMap};
    use common::task::Slot;
    use common::{NetworkId, NodeId, TaskId};
    use std::sync::Arc;

    const SERVICE: ServiceId = ServiceId(1);

    fn view(serves: bool) -> LocalView {
        let task = MappedTask {
            id: TaskId(1),
            slot: Slot::Replica(1),
            node: NodeId(1),
            serves,
            addresses: BTreeMap::new(),
        };
        let endpoint = MappedEndpoint {
            virtual_ip: Some([10, 0, 0, 1].into()),
            ..MappedEndpoint::default()
        };
        let service = MappedService {
            name: "web".parse().expect("a name"),
            endpoints: [(NetworkId(1), endpoint)].into(),
            ports: Vec::new(),
            routes: Vec::new(),
            listening_ports: None,
            name_servers: Vec::new(),
            tasks: vec![task],
        };
        let services = [(SERVICE, Arc::new(service))].into();
        LocalView {
            map: NetworkMap {
                services,
                ..NetworkMap::default()
            },
            ..LocalView::default()
        }
    }

    #[test]
    fn services_become_unavailable_after_ten_seconds() {
        let seconds = |it: u64| BootTime(it * 1_000_000_000);
        let mut availability = ServiceAvailability::default();
        // (second, whether a task serves, whether the service is unavailable, when to check again)
        for (second, serves, is_unavailable, next_check) in [
            (1, true, false, None),
            (2, false, false, Some(12)),
            (11, false, false, Some(12)),
            (12, false, true, None),
            (20, false, true, None),
            (21, true, false, None),
            (22, false, false, Some(32)),
        ] {
            let (unavailable, next) = availability.update(&view(serves), seconds(second));
            assert_eq!(
                unavailable.contains(&SERVICE),
                is_unavailable,
                "second {second}"
            );
            assert_eq!(next, next_check.map(seconds), "second {second}");
        }
    }
}
