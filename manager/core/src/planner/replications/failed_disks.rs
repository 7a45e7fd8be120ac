//! A primary has also failed if it is up, but its tasks cannot use their data. A worn card usually
//! ends like that: it turns read-only, and the board goes on answering.

use super::is_up;
use crate::planner::draft::Draft;
use crate::state::primaries;
use crate::state::volume_groups::VolumeGroup;
use common::ServiceId;
use common::task::DesiredState;
use common::volume::VolumeName;
use common::volume::primary_report::DiskFailure;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FailedDisk<'a> {
    #[error("{0} is {1}")]
    OfVolume(&'a VolumeName, DiskFailure),
    #[error("the disk of skep or Docker is {0}")]
    OfSystem(DiskFailure),
}

/// Returns `None` if the primary works, or if it is down.
pub(crate) fn of_group<'a>(draft: &Draft<'_>, group: &'a VolumeGroup) -> Option<FailedDisk<'a>> {
    if !is_up(draft, group.primary) {
        return None;
    }

    for volume in &group.volumes {
        // A disk with films may be mounted read-only on purpose.
        let is_written = group
            .written
            .iter()
            .any(|it| it == volume || primaries::contains_path(volume, it));

        if let Some(failure) = draft.reported.volume_failure(group.primary, volume)
            && (is_written || failure != DiskFailure::ReadOnly)
        {
            return Some(FailedDisk::OfVolume(volume, failure));
        }
    }

    // A task with its data on another disk works until it has to start again.
    let failure = draft.reported.system_disk_failure(group.primary)?;
    let is_affected = group
        .services
        .iter()
        .any(|it| lacks_healthy_task(draft, *it));
    is_affected.then_some(FailedDisk::OfSystem(failure))
}

fn lacks_healthy_task(draft: &Draft<'_>, service: ServiceId) -> bool {
    let is_job = draft
        .service(service)
        .is_none_or(|it| it.spec.mode.is_job());
    let wanted = || {
        draft
            .tasks_of(service)
            .filter(|it| it.desired <= DesiredState::Running)
    };

    !is_job && wanted().next().is_some() && wanted().all(|it| !it.is_healthy())
}
