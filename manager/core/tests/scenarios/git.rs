//! Which commits of a followed repository are deployed without a user, and when the leader looks.

use crate::world::{World, spec};
use common::config::Digest;
use common::node::Role;
use common::secret::Secret;
use common::service::Mode;
use common::stack::StackSpec;
use common::stack::git::{GitDeployment, GitKeys, GitOrigin, GitSource, RepositoryCheck};
use common::{IdGen, Name};
use manager_core::features::git::{Look, Polling};
use manager_core::requests::thefts;
use manager_core::requests::{RequestError, git, stacks};
use manager_core::state::change::Change;
use std::time::Duration;

fn source() -> GitSource {
    "git@nas:blog.git".parse().expect("a source")
}

fn blog() -> Name {
    "blog".parse().expect("a name")
}

/// Returns a cluster that follows the repository, and has deployed its first two commits.
fn following() -> World {
    let mut world = World::with_leader(1, 0);
    let keys = GitKeys {
        age: Some(Secret::new(vec![1])),
        ssh: None,
    };
    let follow = git::follow(&world.state, source(), keys).expect("it is the only one");
    world.commit(vec![follow]);

    for number in [1, 2] {
        let changes = deploy(&world, "blog", &commit(number));
        world.commit(changes.expect("nothing is in its way"));
    }
    world
}

fn commit(number: u8) -> GitDeployment {
    GitDeployment {
        origin: GitOrigin {
            source: source(),
            commit: number.to_string(),
            inputs: Digest([number; 32]),
            initial_data: [("./conf".to_owned(), Digest([0; 32]))].into(),
        },
        is_automatic: true,
        previous_commit: (number > 1).then(|| (number - 1).to_string()),
    }
}

fn deploy(world: &World, name: &str, commit: &GitDeployment) -> Result<Vec<Change>, RequestError> {
    let name: Name = name.parse().expect("a name");
    let replicas = commit.origin.commit.parse().expect("a number");
    let mut service = spec(&format!("{name}_web"), Mode::Replicated { replicas });
    service.stack = Some(name.clone());

    let record = git::record_commit(&world.state, &name, commit)?;
    let stack = StackSpec {
        name,
        services: vec![service],
        migrations: Default::default(),
        configs: Vec::new(),
        networks: Vec::new(),
        prune: true,
        is_partial: false,
        node: None,
        file: Default::default(),
    };

    let mut ids = IdGen::from_seed(replicas.into());
    let mut changes = stacks::deploy(&world.state, stack, false, &mut ids)?.changes;
    changes.push(record);
    Ok(changes)
}

#[test]
fn two_leaders_cannot_both_deploy_a_commit() {
    let mut world = following();
    let of_former_leader = deploy(&world, "blog", &commit(3)).unwrap();
    world.commit(deploy(&world, "blog", &commit(3)).unwrap());

    assert!(world.state.dry_run(of_former_leader).is_err());
    assert!(deploy(&world, "blog", &commit(3)).is_err());
    assert!(deploy(&world, "blog", &commit(2)).is_err());
}

#[test]
fn a_user_who_intervenes_pauses_the_stack_until_they_deploy_from_git() {
    let state = following().state;
    let rollback = stacks::roll_back(&state, &blog(), None, &mut IdGen::from_seed(0));

    for intervention in [
        rollback.unwrap().changes,
        stacks::stop_services(&state, &blog(), &[]).unwrap(),
        stacks::remove(&state, &["blog".to_owned()]).unwrap(),
    ] {
        let mut world = following();
        world.commit(intervention);
        assert!(deploy(&world, "blog", &commit(3)).is_err());

        let by_hand = GitDeployment {
            is_automatic: false,
            ..commit(3)
        };
        world.commit(deploy(&world, "blog", &by_hand).unwrap());
        deploy(&world, "blog", &commit(4)).unwrap();
    }
}

#[test]
fn a_commit_that_would_not_do_what_it_says_needs_a_user() {
    let world = following();

    let renamed = deploy(&world, "journal", &commit(1)).unwrap_err();
    assert!(renamed.to_string().contains("without its data"));

    let mut edit = commit(3);
    edit.origin.initial_data = [("./conf".to_owned(), Digest([1; 32]))].into();
    let ignored = deploy(&world, "blog", &edit).unwrap_err();
    assert!(ignored.to_string().contains("lacks `:ro`"));
}

/// Returns how often the leader clones and writes in a day in which each look has this result.
fn clones_and_writes(result: impl Fn(u32) -> Result<RepositoryCheck, String>) -> (usize, usize) {
    let mut world = following();
    let mut polling = Polling::default();
    let mut clones = 0;
    let mut writes = 0;

    for minute in 0..24 * 60 {
        let now = world.now + Duration::from_secs(60) * minute;
        let before = world.state.git().repositories[&source()].clone();
        let Some(look) = polling.due(&before, now) else {
            continue;
        };
        clones += usize::from(look == Look::AtAllFolders);

        let check = polling.finish(&before, look, result(minute), now);
        if let Some(change) = git::record_check(&source(), &before, check) {
            world.state = world.state.dry_run(vec![change]).expect("it is current");
            writes += 1;
        }
    }
    (clones, writes)
}

#[test]
fn an_unchanged_repository_causes_no_writes_even_if_it_fails() {
    let mut check = RepositoryCheck {
        commit: Some("2".to_owned()),
        ..RepositoryCheck::default()
    };
    assert_eq!(clones_and_writes(|_| Ok(check.clone())), (1, 1));
    assert_eq!(
        clones_and_writes(|it| Err(format!("after {it} ms"))),
        (1, 1)
    );

    check.refused.insert(source(), "it is broken".to_owned());
    assert_eq!(clones_and_writes(|_| Ok(check.clone())), (29, 1));
}

#[test]
fn the_theft_of_a_manager_lists_the_keys_of_the_repository() {
    let steps = thefts::owner_steps(&following().state, Role::Manager);
    assert!(steps.iter().any(|it| it.contains("git@nas:blog.git")));
}
