//! What the leader makes of the reports of the proxies.

use super::NAME;
use crate::world::{World, web};
use common::domains::traffic::{Traffic, TrafficReport};
use common::node::load::Load;
use common::service::ServiceSpec;
use common::service::autoscaling::Autoscale;
use common::{NodeId, Stamp};
use std::time::Duration;

fn site(replicas: u32, autoscale: Option<Autoscale>) -> World {
    let spec = ServiceSpec {
        domains: vec!["web.example".parse().expect("a route")],
        autoscale,
        ..web(replicas)
    };
    World::with_service(spec, Stamp::default())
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
            }
            self.planner.mark_dirty(self.service(NAME).id);
            self.converge();
        }

        self.all_running().len()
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
