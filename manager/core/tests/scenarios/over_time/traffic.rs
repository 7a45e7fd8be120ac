//! What the leader makes of the reports of the proxies.

use super::NAME;
use crate::world::{World, web};
use common::container::{Access, Mount, MountSource};
use common::domains::traffic::{Traffic, TrafficReport};
use common::node::load::Load;
use common::service::autoscaling::Autoscale;
use common::service::update::UpdateOrder;
use common::service::{Dependency, DependencyCondition, ServiceSpec};
use common::{NodeId, Stamp};
use manager_core::features::forecast;
use std::sync::Arc;
use std::time::Duration;

fn site(replicas: u32, autoscale: Option<Autoscale>) -> World {
    let spec = ServiceSpec {
        domains: vec!["web.example".parse().expect("a route")],
        autoscale,
        ..web(replicas)
    };
    World::with_service(spec, Stamp::default())
}

fn sleeping_site() -> World {
    let autoscale = Autoscale {
        min: 0,
        max: 1,
        ..Autoscale::default()
    };
    site(1, Some(autoscale))
}

impl World {
    /// Reports `rate` requests in each second, and returns how many tasks run afterwards.
    fn replicas_after(&mut self, seconds: u64, rate: usize) -> usize {
        for _ in 0..seconds {
            self.advance(Duration::from_secs(1));
            let tasks = self.all_running();
            for task in &tasks {
                self.reported
                    .add_task_load(task.id, Load::default(), self.now);
                self.planner.on_load_reported(task.service);
            }

            let mut traffic = Traffic::default();
            for _ in tasks.iter().cycle().take(rate) {
                traffic.count(200, 0);
            }

            if rate > 0 {
                let report = TrafficReport {
                    services: [(self.service(NAME).id, traffic)].into(),
                };
                self.reported
                    .add_traffic(&self.state, NodeId(1), &report, self.now);
                let service = Arc::clone(self.service(NAME));
                self.planner.on_traffic_reported(&service);
            }
            self.planner.mark_dirty(self.service(NAME).id);
            self.converge();
        }

        self.all_running().len()
    }

    fn edit_site(&mut self, edit: impl FnOnce(&mut ServiceSpec)) {
        let changes = self.edit(NAME, edit);
        self.propose(changes);
        self.converge();
    }
}

#[test]
fn the_replicas_follow_the_requests_of_a_domain() {
    let autoscale = Autoscale {
        max: 6,
        requests: Some(50),
        ..Autoscale::default()
    };
    let mut cluster = site(1, Some(autoscale));

    assert_eq!(cluster.replicas_after(30, 50), 1);
    assert_eq!(cluster.replicas_after(1, 900), 1, "one peak does not count");
    assert_eq!(cluster.replicas_after(30, 0), 1);
    assert_eq!(cluster.replicas_after(30, 190), 4);
    assert_eq!(cluster.replicas_after(600, 0), 1);
}

#[test]
fn a_service_sleeps_only_without_any_request() {
    let mut cluster = sleeping_site();

    for _ in 0..3 {
        assert_eq!(cluster.replicas_after(290, 0), 1);
        assert_eq!(cluster.replicas_after(1, 1), 1);
    }
    assert_eq!(cluster.replicas_after(301, 0), 0);
    assert!(cluster.service(NAME).is_asleep());

    cluster.restart_planner();
    assert_eq!(cluster.replicas_after(600, 0), 0);
    assert_eq!(cluster.replicas_after(1, 1), 1);
}

#[test]
fn an_update_wakes_a_service() {
    let mut cluster = sleeping_site();
    assert_eq!(cluster.replicas_after(301, 0), 0);

    cluster.edit_site(|it| Arc::make_mut(&mut it.task).force += 1);
    assert_eq!(cluster.replicas_after(10, 0), 1);
    assert_eq!(cluster.replicas_after(300, 0), 0);
}

#[test]
fn a_service_never_sleeps_with_data_that_it_would_lose() {
    for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
        let mut cluster = sleeping_site();
        cluster.edit_site(|it| {
            it.update.order = order;
            Arc::make_mut(&mut it.task).container.mounts.push(Mount {
                target: "/data".to_owned(),
                access: Access::ReadWrite,
                source: MountSource::Volume(Default::default()),
            });
        });
        assert_eq!(cluster.replicas_after(900, 0), 1, "{order}");
    }
}

#[test]
fn a_service_wakes_for_one_that_depends_on_it() {
    let mut cluster = sleeping_site();
    assert_eq!(cluster.replicas_after(301, 0), 0);

    let dependent = ServiceSpec {
        name: "worker".parse().expect("a name"),
        depends_on: vec![Dependency {
            service: cluster.service(NAME).spec.name.clone(),
            condition: DependencyCondition::Started,
            required: true,
        }],
        ..web(1)
    };
    let changes = cluster.creation(dependent);
    cluster.propose(changes);
    assert_eq!(cluster.replicas_after(900, 0), 2);
}

#[test]
fn a_service_wakes_when_its_autoscaling_is_removed() {
    let mut cluster = sleeping_site();
    assert_eq!(cluster.replicas_after(301, 0), 0);

    cluster.edit_site(|it| it.autoscale = None);
    assert_eq!(cluster.replicas_after(10, 0), 1);
}

#[test]
fn a_sleeping_service_has_a_forecast() {
    let mut cluster = sleeping_site();
    assert_eq!(cluster.replicas_after(301, 0), 0);

    // No node is a manager here, so no failure leaves a leader that could wake it.
    let forecast = forecast::of_cluster(&cluster.cluster_copy());
    assert_eq!(forecast.nodes.iter().flat_map(|it| &it.effects).count(), 3);
}
