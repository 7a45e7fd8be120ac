//! The short form of `deploy/bench scale`. Each phase checks that all tasks run.

#[test]
fn tasks_run_after_a_node_loss_a_leader_change_and_an_update() {
    let mut phases = Vec::new();
    tests::bench::scale::run(10, 200, |it| phases.push(it["phase"].clone())).unwrap();
    assert_eq!(phases, ["join", "deploy", "node loss", "leader change", "update"]);
}
