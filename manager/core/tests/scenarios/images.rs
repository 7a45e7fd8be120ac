//! Placement when nodes do not have the image.

use expect_test::expect;
use manager_core::status::diagnose;

use crate::world::{after, check};

#[test]
fn a_node_that_cannot_pull_the_image_is_tried_once() {
    check(
        "node rasp10
         node rasp11
         images rasp10 web:1
         images rasp11
         service consumer replicas=2
         plan
         consumer.1 running
         consumer.2 no-image
         plan
         scale consumer 4
         plan
         images rasp11 web:1
         scale consumer 6
         plan",
        expect![[r#"
            consumer.1 on rasp10 new
            consumer.2 on rasp11 new
            --
            consumer.2 on rasp10 new
            --
            consumer.3 on rasp10 new
            consumer.4 on rasp10 new
            --
            consumer.5 on rasp11 new
            consumer.6 on rasp11 new
        "#]],
    );
}

#[test]
fn a_login_is_advised_only_for_a_service_that_pulls() {
    for (setting, expected) in [("", true), ("pull=never", false), ("share=only", false)] {
        let world = after(&format!(
            "node a
             images a
             service web replicas=1 {setting}
             plan
             web.1 no-image
             plan"
        ));

        let findings = diagnose(world.view(), world.service("web"), None).findings;
        let remedies = Vec::from_iter(findings.into_iter().flat_map(|it| it.problem.remedies));
        let advises = |command: &str| remedies.iter().any(|it| it.command.starts_with(command));

        assert!(advises("skep image build"), "{setting}");
        assert_eq!(advises("skep login"), expected, "{setting}");
    }
}

#[test]
fn nothing_is_advised_once_the_task_runs_on_another_node() {
    let world = after(
        "node a
         node b
         service web replicas=1
         plan
         web.1 no-image
         plan
         web.1 running
         plan",
    );

    let findings = diagnose(world.view(), world.service("web"), None).findings;
    assert!(
        findings[0].problem.summary.starts_with("runs, but"),
        "{findings:?}"
    );
    assert!(findings[0].problem.remedies.is_empty(), "{findings:?}");
}

#[test]
fn only_one_task_pulls_the_image() {
    check(
        "node a
         images a
         service web replicas=3
         plan
         web.1 no-image
         plan
         images a web:1
         plan",
        expect![[r#"
            web.1 on a new
            web.2 new
            web.2 waits: no suitable node: 1 pulling the image
            web.3 new
            web.3 waits: no suitable node: 1 pulling the image
            --
            web.1 new
            web.1 waits: no suitable node: 1 without the image
            web.2 waits: no suitable node: 1 without the image
            web.3 waits: no suitable node: 1 without the image
            --
            web.1 on a placed
            web.2 on a placed
            web.3 on a placed
        "#]],
    );
}

#[test]
fn a_login_lets_nodes_try_again() {
    check(
        "node a
         images a
         service web replicas=1
         plan
         web.1 no-image
         login ghcr.io
         plan
         login docker.io
         plan",
        expect![[r#"
            web.1 on a new
            --
            web.1 new
            web.1 waits: no suitable node: 1 without the image
            --
            web.1 on a placed
        "#]],
    );
}

/// The delay must increase although only a few failed tasks are kept.
#[test]
fn an_unreachable_registry_is_retried_with_increasing_delays() {
    let mut scenario = "node a
        images a
        service web replicas=1
        plan"
        .to_owned();
    for pause in [10, 20, 40, 80, 160, 300, 300, 300] {
        scenario += &format!("\nweb.1 no-registry\nplan\nadvance {pause}s\nplan");
    }
    let output = crate::world::play(&scenario);
    let pauses: Vec<&str> = output
        .lines()
        .filter(|it| it.starts_with("next plan"))
        .collect();
    let expected = [
        9_999, 19_999, 39_999, 79_999, 159_999, 299_999, 299_999, 299_999,
    ];
    assert_eq!(
        pauses,
        expected.map(|it| format!("next plan in {it} ms")),
        "{output}"
    );
}

#[test]
fn a_node_with_the_image_also_waits_if_it_must_always_pull() {
    let output = crate::world::play(
        "node a
         images a nginx
         service web replicas=1 image=nginx pull=always
         plan
         web.1 no-registry
         plan",
    );
    assert!(output.contains("web.1 waits"), "{output}");
    assert!(output.contains("next plan in 9999 ms"), "{output}");
}

#[test]
fn an_unreachable_registry_is_retried() {
    check(
        "node a
         images a
         service web replicas=1
         plan
         web.1 no-registry
         plan
         advance 10s
         plan
         web.1 no-registry
         plan",
        expect![[r#"
            web.1 on a new
            --
            next plan in 9999 ms
            web.1 new
            web.1 waits: no suitable node: 1 without the image
            --
            web.1 on a placed
            --
            next plan in 19999 ms
            web.1 new
            web.1 waits: no suitable node: 1 without the image
        "#]],
    );
}

#[test]
fn a_node_copies_the_image_from_another_one() {
    check(
        "node a
         node b
         images a web:1
         images b
         service web replicas=2 max-per-node=1
         plan
         web.1 running
         web.2 no-copy
         plan
         advance 10s
         plan
         web.2 no-copy
         plan",
        expect![[r#"
            web.1 on a new
            web.2 on b new
            --
            next plan in 9999 ms
            web.2 new
            web.2 waits: no suitable node: 1 at max replicas per node (1), 1 without the image
            --
            web.2 on b placed
            --
            next plan in 19999 ms
            web.2 new
            web.2 waits: no suitable node: 1 at max replicas per node (1), 1 without the image
        "#]],
    );
}

/// A registry could have the image for both platforms. So the second node may try to pull it, but
/// only if the first one cannot run the task.
#[test]
fn a_node_of_another_platform_is_the_last_choice() {
    let nodes = "node a
        node b machine=armv7l
        images a web:1
        images b
        service web replicas=2";
    check(
        &format!("{nodes}\nplan"),
        expect![[r#"
            web.1 on a new
            web.2 on a new
        "#]],
    );
    check(
        &format!(
            "{nodes} max-per-node=1
             plan
             web.1 running
             web.2 no-image
             plan
             images b web:1
             plan"
        ),
        expect![[r#"
            web.1 on a new
            web.2 on b new
            --
            web.2 new
            web.2 waits: no suitable node: 1 at max replicas per node (1), 1 without the image for linux/arm/v7
            --
            web.2 on b placed
        "#]],
    );
}

#[test]
fn a_node_gets_no_task_if_the_image_must_be_copied_and_exists_only_for_another_platform() {
    check(
        "node a
         node b machine=aarch64
         images a web:1
         images b
         service web replicas=2 max-per-node=1 share=only
         plan
         images b web:1
         plan",
        expect![[r#"
            web.1 on a new
            web.2 new
            web.2 waits: no suitable node: 1 at max replicas per node (1), 1 without the image for linux/arm64/v8
            --
            web.2 on b placed
        "#]],
    );
}

const IMAGE_APPEARS_ON_ANOTHER_NODE: &str = "
    plan
    web.1 no-image
    plan
    images b web:1
    plan
    advance 10s
    plan";

#[test]
fn a_node_copies_an_image_that_appears_after_a_rejection() {
    let nodes = "node a label=zone=west
        node b
        images a
        images b
        service web replicas=1 constraint=node.labels.zone==west";
    check(
        &format!("{nodes}{IMAGE_APPEARS_ON_ANOTHER_NODE}"),
        expect![[r#"
            web.1 on a new
            --
            web.1 new
            web.1 waits: no suitable node: 1 not matching node.labels.zone==west, 1 without the image
            --
            next plan in 9999 ms
            web.1 waits: no suitable node: 1 not matching node.labels.zone==west, 1 without the image
            --
            web.1 on a placed
        "#]],
    );
    // Without sharing, an image on another node does not help.
    check(
        &format!("{nodes} share=never{IMAGE_APPEARS_ON_ANOTHER_NODE}"),
        expect![[r#"
            web.1 on a new
            --
            web.1 new
            web.1 waits: no suitable node: 1 not matching node.labels.zone==west, 1 without the image
            --
            web.1 waits: no suitable node: 1 not matching node.labels.zone==west, 1 without the image
            --
            web.1 waits: no suitable node: 1 not matching node.labels.zone==west, 1 without the image
        "#]],
    );
}
