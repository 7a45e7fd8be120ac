//! Finds out whether the kernel has killed a container because it was out of memory.
//!
//! Docker Engine learns that from the container's control group. On a slow board, systemd may
//! remove the group before the engine has read it, and `OOMKilled` then stays false. The kernel's
//! log has a record from before the kill.

use bollard::models::ContainerState;
use rustix::fs::{Mode, OFlags};
use std::fs::File;
use std::io::{self, BufRead, BufReader};

const KERNEL_LOG: &str = "/dev/kmsg";

pub(super) async fn was_killed(id: &str, state: Option<ContainerState>) -> bool {
    if state.and_then(|it| it.oom_killed) == Some(true) {
        return true;
    }

    let id = id.to_owned();
    let search = tokio::task::spawn_blocking(move || is_in_kernel_log(&id));
    let found = search.await.unwrap_or_else(|it| Err(it.into()));

    found.unwrap_or_else(|error| {
        tracing::debug!(%error, "cannot read {KERNEL_LOG}");
        false
    })
}

fn is_in_kernel_log(id: &str) -> io::Result<bool> {
    // After the last record, a read then fails instead of waiting for the next one.
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let log = File::from(rustix::fs::open(KERNEL_LOG, flags, Mode::empty())?);

    let mut records = BufReader::new(log).lines().map_while(Result::ok);
    Ok(records.any(|it| reports_kill_in(&it, id)))
}

/// The name of a container's control group contains its ID, with both of Docker's cgroup drivers.
fn reports_kill_in(record: &str, id: &str) -> bool {
    let Some((_, report)) = record.split_once(";oom-kill:") else {
        return false;
    };

    let mut fields = report.split(',');
    let group = fields.find_map(|it| it.strip_prefix("task_memcg="));
    group.is_some_and(|it| it.contains(id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_kill_in_the_group_of_the_container_counts() {
        let at_the_limit = "6,912,517832316,-;oom-kill:constraint=CONSTRAINT_MEMCG,\
            nodemask=(null),oom_memcg=/system.slice/docker-fbf5ee18.scope,\
            task_memcg=/system.slice/docker-fbf5ee18.scope,task=dd,pid=1625,uid=0";
        assert!(reports_kill_in(at_the_limit, "fbf5ee18"));
        assert!(!reports_kill_in(at_the_limit, "820ad811"));

        // The whole machine is out of memory. `cpuset` is the group that has asked for more.
        let for_another = "6,913,517832316,-;oom-kill:constraint=CONSTRAINT_NONE,\
            cpuset=820ad811,global_oom,task_memcg=/docker/fbf5ee18,task=dd,pid=1625,uid=0";
        assert!(reports_kill_in(for_another, "fbf5ee18"));
        assert!(!reports_kill_in(for_another, "820ad811"));

        let unrelated = "6,914,517832316,-;systemd[1]: Started docker-fbf5ee18.scope";
        assert!(!reports_kill_in(unrelated, "fbf5ee18"));
    }
}
