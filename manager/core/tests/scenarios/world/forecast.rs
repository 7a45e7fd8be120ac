//! The commands of scenarios that concern the forecast. Each drops the output so far.
//!
//! ```text
//! forecast                       prints the summary of each node
//! forecast a                     prints the effects and the remedies for one node
//! forecast drain a               prints the warnings about a change, without making it
//! forecast update web replicas=1
//! forecast create db replicas=1 volume=data
//! ```

use super::{World, configure, service_spec};
use common::node::{Availability, Role};
use manager_core::features::forecast::{self, ClusterCopy, Managers};
use manager_core::state::change::Change;

impl World {
    pub(super) fn forecast_step(&mut self, words: &[&str]) {
        let cluster = self.cluster_copy();
        let mut lines = Vec::new();

        match words {
            [] => {
                let forecast = forecast::of_cluster(&cluster);
                for node in &forecast.nodes {
                    lines.extend(
                        node.summary()
                            .iter()
                            .map(|it| format!("{}: {it}", node.node)),
                    );
                }
                lines.extend(forecast.remark());
            }
            [name] => {
                let node = forecast::of_node(&cluster, self.node(name).id)
                    .nodes
                    .remove(0);
                lines.extend(node.effects.iter().map(ToString::to_string));
                lines.extend(node.remedies.into_iter().map(|it| it.command));
            }
            _ => lines = forecast::warnings(&cluster, self.changes_of(words)),
        }

        self.out.clear();
        self.show(&lines);
    }

    pub(crate) fn cluster_copy(&self) -> ClusterCopy {
        let voters = || {
            let managers = self
                .state
                .nodes()
                .filter(|it| it.spec.role == Role::Manager);
            managers.map(|it| it.id)
        };
        let managers = Managers {
            voters: voters().collect(),
            responding: voters().filter(|it| self.state.is_up(*it)).collect(),
        };
        ClusterCopy::new(self.view(), managers)
    }

    fn changes_of(&mut self, words: &[&str]) -> Vec<Change> {
        match words {
            ["drain", name] => self.edit_node(name, |it| it.availability = Availability::Drain),
            ["create", name, settings @ ..] => self.creation(service_spec(name, settings)),
            ["update", name, settings @ ..] => {
                let service = self.service(name);
                let mut spec = service.spec.clone();
                configure(&mut spec, settings);
                vec![Change::SetServiceSpec {
                    service: service.id,
                    base: service.version,
                    spec: Box::new(spec),
                }]
            }
            other => panic!("no such change: {other:?}"),
        }
    }
}
