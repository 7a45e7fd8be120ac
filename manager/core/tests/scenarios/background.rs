//! The rules that the driver has for all background work.

use crate::world::{self, World};
use common::backup::{BackupRepository, BackupSettings};
use common::cluster::alert::{Receiver, ReceiverKind};
use common::status::image::NewerImage;
use common::{IdGen, NodeId};
use manager_core::background::{Action, Context, Driver, Event, Job, JobResult, Lane};
use manager_core::state::alerts::AlertChange;
use manager_core::state::backups::BackupChange;
use manager_core::state::change::Change;
use manager_core::status::Quorum;
use std::time::Duration;

struct Case {
    world: World,
    driver: Driver,
    reachable_managers: usize,
}

impl Case {
    fn new() -> Case {
        Case::of(World::with_leader(3, 0))
    }

    fn of(world: World) -> Case {
        Case {
            driver: Driver::new(world.view().now.at),
            world,
            reachable_managers: 3,
        }
    }

    fn add_heartbeat(&mut self, name: &str) -> Lane {
        self.add_receiver(name, ReceiverKind::Heartbeat)
    }

    fn add_receiver(&mut self, name: &str, kind: ReceiverKind) -> Lane {
        let receiver = Receiver {
            kind,
            url: Default::default(),
            host: String::new(),
        };
        let name: common::Name = name.parse().expect("a name");

        self.world
            .commit(vec![Change::Alert(AlertChange::SetReceiver {
                name: name.clone(),
                receiver: Some(receiver),
            })]);
        Lane::Receiver(name)
    }

    fn start_backup(&mut self, location: &str) {
        let repository = BackupRepository {
            location: location.parse().expect("a folder"),
            password: Default::default(),
            environment: Default::default(),
            ssh: None,
        };
        let settings = Box::new(BackupSettings::new(repository, Default::default()));

        for change in [BackupChange::Configure(settings), BackupChange::Start] {
            self.world.commit(vec![Change::Backup(change)]);
        }
    }

    /// Lets time pass, and returns what the driver then wants done.
    fn after(&mut self, seconds: u64) -> Vec<Action> {
        self.world.advance(Duration::from_secs(seconds));
        let view = self.world.view();
        let quorum = Quorum {
            reachable: self.reachable_managers,
            voters: 3,
            has_leader: true,
        };
        let context = Context {
            view,
            leader: NodeId(1),
            quorum,
        };

        let mut actions = self.driver.update(view.state, view.now);
        for lane in self.driver.due(view.state, view.now.at) {
            actions.extend(self.driver.step(lane, context, &mut IdGen::from_seed(0)));
        }
        actions
    }

    /// Returns the lanes that start a job after this time.
    fn started_after(&mut self, seconds: u64) -> Vec<Lane> {
        let mut lanes = Vec::new();
        for action in self.after(seconds) {
            if let Action::Start { lane, .. } = action {
                lanes.push(lane);
            }
        }
        lanes
    }

    /// Ends a job, and commits what follows from its result.
    fn finish(&mut self, lane: &Lane, result: JobResult) {
        let view = self.world.view();
        let ended = Event::JobEnded(result);
        let action = self
            .driver
            .handle(lane.clone(), ended, view.state, view.now);
        let Some(Action::Commit { changes, .. }) = action else {
            panic!("there is nothing to commit: {action:?}");
        };

        self.world.commit(changes);
        self.end(lane, Event::Committed);
    }

    fn end(&mut self, lane: &Lane, event: Event) {
        let view = self.world.view();
        self.driver
            .handle(lane.clone(), event, view.state, view.now);
    }
}

#[test]
fn a_cluster_that_uses_no_feature_never_wakes_up() {
    let mut case = Case::new();

    assert!(case.after(0).is_empty());
    assert_eq!(case.driver.wake_at(&case.world.state), None);
}

#[test]
fn a_leader_without_a_quorum_takes_no_step() {
    let mut case = Case::new();
    let heartbeat = case.add_heartbeat("monitor");

    case.reachable_managers = 1;
    assert!(case.after(0).is_empty());

    case.reachable_managers = 2;
    assert_eq!(case.started_after(1), [heartbeat]);
}

#[test]
fn a_lane_runs_one_job_at_a_time_and_holds_up_no_other() {
    let mut case = Case::new();
    let hanging = case.add_heartbeat("hanging");
    let working = case.add_heartbeat("working");
    assert_eq!(case.started_after(0), [hanging, working.clone()]);

    case.end(&working, Event::JobEnded(JobResult::Answer(Ok(()))));
    assert_eq!(case.started_after(29), []);
    assert_eq!(case.started_after(1), [working]);
}

#[test]
fn a_failed_step_is_repeated_after_a_pause() {
    let mut case = Case::new();
    case.start_backup("/backups");
    assert_eq!(case.started_after(0), [Lane::Backups]);

    case.end(&Lane::Backups, Event::Failed);
    assert_eq!(case.started_after(0), []);
    assert_eq!(case.started_after(1), [Lane::Backups]);
}

#[test]
fn a_job_that_the_state_has_overtaken_is_replaced() {
    let mut case = Case::new();
    case.start_backup("/old");
    assert_eq!(case.started_after(0), [Lane::Backups]);

    case.start_backup("/new");
    let actions = case.after(0);
    let [
        Action::Cancel {
            lane: Lane::Backups,
        },
        Action::Start {
            job: Job::Backup(part),
            ..
        },
    ] = &actions[..]
    else {
        panic!("{actions:?}");
    };
    assert_eq!(part.job.repository.location.to_string(), "/new");
}

#[test]
fn each_newer_image_is_announced_once() {
    const DAY: u64 = 86_400;
    let mut case = Case::of(world::after("node a\nservice web replicas=1"));
    // A clock that is still on the first day of 1970 makes no check due.
    case.world.advance(Duration::from_secs(DAY));
    case.add_receiver("phone", ReceiverKind::Ntfy);
    let turn_on = AlertChange::SetUpdateCheck { is_on: true };
    case.world.commit(vec![Change::Alert(turn_on)]);
    case.after(0);

    // `None` means that the registry doesn't answer.
    for (newest, announcements) in [
        (Some("a"), 1),
        (Some("a"), 1),
        (None, 1),
        (Some("a"), 1),
        (Some("b"), 2),
    ] {
        assert!(case.started_after(120).contains(&Lane::UpdateCheck));

        let image = |digit: &str| format!("web:1@sha256:{}", digit.repeat(64)).parse();
        let found = NewerImage {
            service: "web".parse().expect("a name"),
            current: image("0").expect("an image"),
            newest: newest.map(|it| image(it).expect("an image")),
            remark: None,
        };
        case.finish(&Lane::UpdateCheck, JobResult::NewerImages(vec![found]));

        let outbox = case.world.state.alerts().outbox.iter();
        assert_eq!(
            outbox.filter(|it| it.cause == "newer-image").count(),
            announcements
        );
        assert!(!case.started_after(DAY - 60).contains(&Lane::UpdateCheck));
    }
}
