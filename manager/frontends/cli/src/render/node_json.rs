//! Output of `node inspect`: Docker's JSON format, with additional keys of skep.

use super::output::Inspected;
use client::docker_json;
use client::views::NodeView;

pub(crate) fn inspect(nodes: &[NodeView]) -> Inspected {
    Inspected::new(&nodes.iter().map(docker_json::node).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::samples::nodes;
    use expect_test::expect_file;

    #[test]
    fn inspect_format() {
        expect_file!["expected/node_inspect.json"].assert_eq(&inspect(&nodes()).json());
    }
}
