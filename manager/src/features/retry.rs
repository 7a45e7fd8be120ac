//! Repeats an operation that has lost a race: another change came between its check and its
//! commit.

use super::error::{OperationError, OperationResult};
use crate::cluster::ClusterError;
use manager_core::state::outcome::Conflict;

const ATTEMPTS_MAX: u32 = 5;

/// Each attempt must read the state again.
pub(super) async fn retry_on_conflict<T, F>(attempt: impl Fn() -> F) -> OperationResult<T>
where
    F: Future<Output = OperationResult<T>>,
{
    let mut number = 1;
    loop {
        match attempt().await {
            Err(OperationError::Cluster(error)) if may_retry(&error, number) => number += 1,
            result => return result,
        }
    }
}

/// Whether another attempt should follow the one with this number, which counts from 1.
pub(super) fn may_retry(error: &ClusterError, attempt: u32) -> bool {
    attempt < ATTEMPTS_MAX && matches!(error, ClusterError::Refused(it) if can_pass(it))
}

/// Whether the changes refer to objects as they no longer are, so that changes derived from a newer
/// state can succeed. All other conflicts refuse what the user has asked for.
fn can_pass(conflict: &Conflict) -> bool {
    matches!(
        conflict,
        Conflict::Outdated
            | Conflict::NotFound { .. }
            | Conflict::NoSuchNode { .. }
            | Conflict::MissingConfig { .. }
            | Conflict::IdTaken { .. }
            | Conflict::NameTaken { .. }
            | Conflict::InUse { .. }
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use manager_core::state::feature_level::NodesTooOld;
    use std::cell::Cell;

    #[tokio::test]
    async fn only_a_lost_race_is_tried_again() {
        let too_old = ClusterError::NodesTooOld(NodesTooOld {
            nodes: "rasp1".to_owned(),
        });
        let cases = [
            (ClusterError::Refused(Conflict::Outdated), ATTEMPTS_MAX),
            (ClusterError::Refused(Conflict::LastManager), 1),
            (too_old, 1),
            (ClusterError::QuorumLost, 1),
        ];

        for (error, expected) in cases {
            let attempts = Cell::new(0);
            let result: OperationResult = retry_on_conflict(|| async {
                attempts.set(attempts.get() + 1);
                Err(error.clone().into())
            })
            .await;

            assert!(result.is_err(), "{error}");
            assert_eq!(attempts.get(), expected, "{error}");
        }
    }
}
