//! `skep doctor` for this machine alone: in the daemon, or without it if that does not run.

use crate::doctor::{Doctor, Member};
use crate::engine::docker::Docker;
use crate::node::member::{self, MemberFile};
use crate::node::{LocalNode, Reply};
use agent_core::doctor::facts::Daemon;
use command_line::{DEFAULT_DATA_DIR, DEFAULT_DOCKER};
use common::doctor::{Depth, MachineReport};
use common::node::NodeKind;
use futures_util::future::BoxFuture;
use proto::v1;
use runtime::supervisor::OnFailure;
use std::path::Path;

/// Examines this machine in the calling process, which assumes the daemon's default options.
pub fn examine_without_daemon(kind: NodeKind) -> BoxFuture<'static, MachineReport> {
    let doctor = Doctor {
        kind,
        daemon: Daemon::Stopped,
        docker: Some(Docker::new(DEFAULT_DOCKER)),
        data_dir: DEFAULT_DATA_DIR.into(),
    };

    let member = stored_member(&doctor.data_dir);
    Box::pin(async move {
        doctor
            .examine(member.as_ref(), Depth::WithLinks, None)
            .await
    })
}

impl LocalNode {
    pub(super) fn examine(&self, depth: Depth, reply: Reply<v1::MachineReport>) {
        let daemon = if self.options.keys.is_locked() {
            Daemon::Locked
        } else {
            Daemon::Running
        };
        let doctor = Doctor {
            kind: self.managers.kind(),
            daemon,
            docker: self.docker(),
            data_dir: self.options.data_dir.clone(),
        };

        let member = match &self.member {
            // The agent has no name until it has reached a leader.
            Some(member) => Some(Member {
                name: member.record.name.clone(),
                refusal: member
                    .agent
                    .offline
                    .borrow()
                    .as_ref()
                    .and_then(|it| it.refusal.clone()),
                ..Member::new(&member.agent.membership.borrow(), &member.agent.networks)
            }),
            None => stored_member(&doctor.data_dir),
        };

        let examine = async move {
            let report = Box::pin(doctor.examine(member.as_ref(), depth, None)).await;
            // The client may have disconnected.
            drop(reply.send(Ok((&report).into())));
        };
        self.scope
            .spawn_until_cancelled("doctor", OnFailure::Log, examine);
    }
}

/// A record that cannot be read counts as none, so that the rest is still checked.
fn stored_member(data_dir: &Path) -> Option<Member> {
    let file = MemberFile::at(data_dir.join(member::FILE_NAME));
    let record = file.load().ok()??;

    Some(Member {
        name: record.name,
        address: record.address,
        managers: record.managers,
        refusal: None,
        networks: None,
    })
}
