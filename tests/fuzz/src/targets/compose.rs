//! A Compose file, on its whole way: the loader, the message to the managers, and the planner.

use crate::Verdict;
use crate::cluster::Cluster;
use crate::stacks;

pub(crate) fn run(input: &[u8]) -> Verdict {
    let loaded = match stacks::load(input) {
        Ok(loaded) => loaded,
        Err(problems) => {
            assert!(!problems.to_string().is_empty(), "a refusal has a reason");
            return Verdict::Refused;
        }
    };

    let printed = loaded.render();
    match stacks::load(printed.as_bytes()) {
        Ok(again) => assert_eq!(again.project, loaded.project, "printed:\n{printed}"),
        Err(problems) => panic!("cannot load the printed file: {problems}\n{printed}"),
    }

    if let Some(stack) = stacks::message(&loaded).and_then(|it| it.try_into().ok()) {
        let mut cluster = Cluster::without_services();
        cluster.deploy(stack);
        cluster.read_everything();
    }
    Verdict::Accepted
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    stacks::FILES.map(|it| it.as_bytes().to_vec()).into()
}
