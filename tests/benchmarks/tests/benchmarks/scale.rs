//! The short form of `deploy/dev/bench scale`, and the published results of the benchmarks.

use benchmarks::scale::{self, Setup, Workload};

/// Each phase checks that all tasks run.
#[test]
#[ignore = "needs skep's binary: run deploy/test all"]
fn tasks_run_after_a_node_loss_a_leader_change_and_an_update() {
    let mut results = benchmarks::Results::default();
    scale::run(Setup::new(Workload::LargeServices, 10, 200), &mut results).unwrap();
    assert!(results.median("10 nodes, 200 tasks", "Deploy: written per task, most") > 0.0);
}

#[test]
fn the_documents_show_the_published_results() {
    for benchmark in ["compare", "cost"] {
        let results = benchmarks::Results::read(benchmark).unwrap();
        for (path, expected) in results.documents(benchmark).unwrap() {
            let found = std::fs::read_to_string(&path).unwrap();
            assert!(
                found == expected,
                "{} differs from `deploy/dev/bench {benchmark}`",
                path.display()
            );
        }
    }
}
