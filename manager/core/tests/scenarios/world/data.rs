//! The commands of scenarios that concern data.
//!
//! ```text
//! files a /srv/db /dev/ttyUSB0   the node has content at these paths, and at no others
//! files a /srv/db:empty          it has an empty folder there
//! deploy a db replicas=1 volume=./db + web replicas=2
//!                                deploys services as the stack `app`, on this node
//! set-primary data b
//! remove-volume data b           only the copy on this node
//! asks drain a                   prints what a user has to confirm for the command, and runs it,
//!                                unless it lacks a volume policy
//! locations db                   prints where the service's data is
//! writers db                     prints the other services that write to its data
//! copies                         prints all volumes with their nodes
//! ```

use super::World;
use common::NodeId;
use common::command::VolumeRemoval;
use common::stack::StackSpec;
use common::volume::{PathState, VolumeName};
use manager_core::requests::volumes;
use manager_core::requests::{RequestError, risks, stacks, volume_policies, writers};
use manager_core::state::State;
use manager_core::state::change::Change;
use manager_core::status;
use std::collections::{BTreeMap, BTreeSet};

impl World {
    /// Returns whether it is one of these commands.
    pub(super) fn data_step(&mut self, words: &[&str]) -> bool {
        match words {
            ["files", node, paths @ ..] => {
                let paths = paths.iter().map(|it| (*it).to_owned()).collect();
                self.files.insert(self.node(node).id, paths);
            }
            ["deploy", node, services @ ..] => self.deploy_stack(node, services),
            ["set-primary", volume, node] => {
                match volumes::set_primary(&self.state, volume, node) {
                    Ok(changes) => self.commit(changes),
                    Err(refusal) => self.show(&[format!("refuses: {refusal}")]),
                }
            }
            ["remove-volume", volume, node] => self.remove_copy(volume, node),
            ["asks", command @ ..] => {
                self.shows_risks = true;
                self.step(&command.join(" "));
                self.shows_risks = false;
            }
            ["locations", name] => {
                let service = self.state.service_named(name).expect("a service");
                let locations = status::volume_locations(self.view(), service);
                self.show(
                    &locations
                        .iter()
                        .map(ToString::to_string)
                        .collect::<Vec<_>>(),
                );
            }
            ["stack", action, names @ ..] => {
                let request = match *action {
                    "stop" => stacks::stop_services,
                    _ => stacks::start_services,
                };
                let names = Vec::from_iter(names.iter().map(|it| it.parse().expect("a name")));
                let changes = request(&self.state, &"app".parse().expect("a name"), &names);
                self.commit(changes.expect("the stack exists"));
            }
            ["writers", name] => self.show_second_writers(name),
            ["copies"] => self.show_copies(),
            _ => return false,
        }
        true
    }

    pub(super) fn refusal_for_policy(&self, changes: &[Change]) -> Option<RequestError> {
        let after = self.state.dry_run(changes.to_vec()).ok()?;
        volume_policies::check(&self.state, &after).err()
    }

    pub(super) fn show_risks(&mut self, changes: &[Change]) {
        let mut risks = risks::of_changes(&self.state, changes);
        risks.extend(risks::of_unused_snapshots(
            &self.state,
            &self.reported,
            changes,
        ));

        let mut lines: Vec<String> = risks.iter().map(|it| format!("asks: {it}")).collect();
        if lines.is_empty() {
            lines.push("asks nothing".to_owned());
        }
        self.show(&lines);
    }

    /// Returns whether a node has reported something new.
    pub(super) fn inspect_paths(&mut self, volumes: BTreeSet<VolumeName>) -> bool {
        let before = format!("{:?}", self.reported);
        self.reported.inspect(volumes, self.now);

        let requested = self.reported.inspected_paths();
        if requested.is_empty() {
            return false;
        }
        let nodes = self
            .state
            .nodes()
            .map(|it| it.id)
            .filter(|it| self.state.is_up(*it));
        for node in nodes.collect::<Vec<NodeId>>() {
            let state = |path: &String| match self.files.get(&node) {
                Some(files) if files.contains(path) => PathState::Content,
                Some(files) if files.contains(&format!("{path}:empty")) => PathState::Empty,
                Some(_) | None => PathState::Missing,
            };
            self.reported.set_paths(
                node,
                requested.iter().map(|it| (it.clone(), state(it))).collect(),
            );
            self.planner.on_volumes_reported(node);
        }
        format!("{:?}", self.reported) != before
    }

    fn deploy_stack(&mut self, node: &str, words: &[&str]) {
        let service = |words: &[&str]| {
            let settings = [&words[1..], &["stack=app"]].concat();
            super::service_spec(words[0], &settings)
        };
        let stack = StackSpec {
            name: "app".parse().expect("a name"),
            services: words.split(|it| *it == "+").map(service).collect(),
            configs: Vec::new(),
            networks: Vec::new(),
            migrations: Default::default(),
            prune: false,
            is_partial: false,
            file: Default::default(),
            node: Some(self.node(node).id),
        };

        let deployment = match stacks::deploy(&self.state, stack, false, &mut self.ids) {
            Ok(deployment) => deployment,
            Err(refusal) if self.shows_risks => return self.show(&[format!("refuses: {refusal}")]),
            Err(refusal) => panic!("{refusal}"),
        };
        if !deployment.warnings.is_empty() {
            self.show(&deployment.warnings);
        }
        self.commit(deployment.changes);
    }

    fn remove_copy(&mut self, volume: &str, node: &str) {
        let removal = VolumeRemoval {
            volumes: vec![volume.to_owned()],
            nodes: vec![node.to_owned()],
            forget: false,
        };
        self.remove_volume(&removal);
    }

    pub(super) fn remove_volume(&mut self, removal: &VolumeRemoval) {
        match volumes::remove(&self.state, removal) {
            Ok(changes) => {
                let view = self.view();
                for risk in view.with_draft(|it| volumes::risks_of_removal(it, removal, &changes)) {
                    self.show(&[format!("asks: {risk}")]);
                }
                self.commit(changes);
            }
            Err(refused) => self.show(&[refused.to_string()]),
        }
    }

    fn show_second_writers(&mut self, name: &str) {
        let request = writers::Request {
            before: &State::default(),
            after: &self.state,
            declared: &[name.parse().expect("a name")].into(),
        };
        let found = request.second_writers(&BTreeMap::new());
        self.show(&Vec::from_iter(found.iter().map(ToString::to_string)));
    }

    fn show_copies(&mut self) {
        let mut lines = Vec::new();
        for volume in self.state.volumes() {
            for (node, holder) in &volume.holders {
                let role = match volume.primary_node() {
                    Some(primary) if primary == *node => "primary",
                    _ if self.state.is_unused_beside_primary(volume, *node) => "unused",
                    _ => "copy",
                };
                let name = self.state.holder_name(&volume.name, *node);
                let removed = if holder.removed_node.is_some() {
                    ", removed"
                } else {
                    ""
                };
                lines.push(format!("{}: {role} on {name}{removed}", volume.name));
            }
        }
        self.show(&lines);
    }
}
