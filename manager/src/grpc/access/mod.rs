//! Access rules of all gRPC calls, in one table.

pub(crate) mod redaction;

use common::node::Role;
use common::{NodeId, OperatorId};
use manager_core::state::State;
use runtime::tls::{Caller, Member};
use tonic::Status;

pub const OPERATOR_REMOVED: &str = "this operator was removed from the cluster";

/// The callers that may make a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Callers on the daemon's Unix socket, which file permissions protect.
    Socket,
    /// Callers on the Unix socket, operators, and managers that forward a user's call.
    Users,
    /// Any node of the cluster.
    Members,
    /// Any node of the cluster, even if its certificate has expired.
    ExpiredMembers,
    /// Any node of the cluster, even a removed one. A node that was offline learns in its session
    /// that it was removed.
    RemovedMembers,
    /// Managers only.
    Managers,
    /// Any caller: the request itself contains a join token, or the answer is no secret.
    Unauthenticated,
}

/// Which manager must handle a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallTarget {
    Local,
    /// The leader. Without a leader, this manager responds from its own state.
    LeaderOrStale,
    Leader,
    /// The leader. Messages are forwarded one by one in both directions.
    LeaderStream,
}

/// Whether read-only operators may make a call, and the audit log leaves it out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Effect {
    /// The call changes nothing, returns no key, and gives no access to a task.
    OnlyReads,
    Privileged,
}

struct Rule {
    service: &'static str,
    /// Separated by spaces.
    calls: &'static str,
    access: Access,
    target: CallTarget,
    effect: Effect,
}

/// The calls of each gRPC service.
const RULES: &[Rule] = &[
    Rule {
        service: "Control",
        calls: "OpenDashboard StopDashboard",
        access: Access::Users,
        target: CallTarget::Local,
        effect: Effect::Privileged,
    },
    Rule {
        service: "Control",
        calls: "ListServices ListTasks ListStacks ListConfigs ListLogins ListVolumes \
            ListNetworks ListNodes ListImages ListEvents ListStackVersions ListOperators \
            Diagnose ListProblems ListReceivers",
        access: Access::Users,
        target: CallTarget::LeaderOrStale,
        effect: Effect::OnlyReads,
    },
    Rule {
        service: "Control",
        calls: "GetBackup",
        access: Access::Users,
        target: CallTarget::LeaderOrStale,
        effect: Effect::Privileged,
    },
    Rule {
        service: "Control",
        calls: "CheckNetworks GetCa ReadUsage ReadLoadHistory ListNewerImages ListRebalancing",
        access: Access::Users,
        target: CallTarget::Leader,
        effect: Effect::OnlyReads,
    },
    Rule {
        service: "Control",
        calls: "CreateService UpdateService RollBackService ScaleServices RemoveServices \
            DeployStack RemoveStacks CreateConfig SetConfigLabels RemoveConfigs GetSealingKey \
            RemoveVolumes CreateNetwork RemoveNetworks PruneNetworks UpdateNode RemoveNode \
            GetJoinToken RemoveImages PruneImages Login Logout RotateCa Autolock RollBackStack \
            CreateVolume UpdateVolume AddOperator RemoveOperators AddReceiver RemoveReceivers \
            TestReceivers ResumeAutoscaling RunJob PauseSchedule ResumeSchedule RebalanceService",
        access: Access::Users,
        target: CallTarget::Leader,
        effect: Effect::Privileged,
    },
    Rule {
        service: "Control",
        calls: "ServiceLogs Watch",
        access: Access::Users,
        target: CallTarget::LeaderStream,
        effect: Effect::OnlyReads,
    },
    Rule {
        service: "Control",
        calls: "PushImage BuildImage AccessTask",
        access: Access::Users,
        target: CallTarget::LeaderStream,
        effect: Effect::Privileged,
    },
    Rule {
        service: "Ca",
        calls: "Join",
        access: Access::Unauthenticated,
        target: CallTarget::Leader,
        effect: Effect::Privileged,
    },
    Rule {
        service: "Ca",
        calls: "Renew",
        access: Access::ExpiredMembers,
        target: CallTarget::Leader,
        effect: Effect::Privileged,
    },
    Rule {
        service: "Dispatcher",
        calls: "Session",
        access: Access::RemovedMembers,
        target: CallTarget::Local,
        effect: Effect::Privileged,
    },
    Rule {
        service: "Dispatcher",
        calls: "Attach",
        access: Access::Members,
        target: CallTarget::Local,
        effect: Effect::Privileged,
    },
    Rule {
        service: "Dispatcher",
        calls: "FindImage",
        access: Access::Members,
        target: CallTarget::LeaderStream,
        effect: Effect::Privileged,
    },
    Rule {
        service: "Dispatcher",
        calls: "ListUnusedImages",
        access: Access::Members,
        target: CallTarget::Leader,
        effect: Effect::OnlyReads,
    },
    Rule {
        service: "Raft",
        calls: "Append Vote InstallSnapshot Heartbeats PreVote AddLearner TransferLeadership",
        access: Access::Managers,
        target: CallTarget::Local,
        effect: Effect::Privileged,
    },
    Rule {
        service: "Raft",
        calls: "RemoveMember",
        access: Access::Managers,
        target: CallTarget::Leader,
        effect: Effect::Privileged,
    },
    Rule {
        service: "Raft",
        calls: "GetQuorum",
        access: Access::Unauthenticated,
        target: CallTarget::Local,
        effect: Effect::OnlyReads,
    },
    Rule {
        service: "Local",
        calls: "Init Join Recover Rejoin Leave Unlock CheckLogin",
        access: Access::Socket,
        target: CallTarget::Local,
        effect: Effect::Privileged,
    },
    Rule {
        service: "Local",
        calls: "Status",
        access: Access::Socket,
        target: CallTarget::Local,
        effect: Effect::OnlyReads,
    },
];

fn find_rule(path: &str) -> Option<&'static Rule> {
    let (service, call) = path.strip_prefix("/skep.v1.")?.split_once('/')?;
    let mut rules = RULES.iter().filter(|it| it.service == service);
    rules.find(|rule| rule.calls.split_whitespace().any(|it| it == call))
}

pub fn rule(path: &str) -> Option<(Access, CallTarget)> {
    find_rule(path).map(|it| (it.access, it.target))
}

/// Whether a user's call changes nothing, returns no key, and gives no access to a task.
pub fn only_reads(path: &str) -> bool {
    find_rule(path).is_some_and(|it| it.effect == Effect::OnlyReads)
}

/// The name of an operator that may make this call.
pub fn check_operator(state: &State, id: OperatorId, path: &str) -> Result<String, Status> {
    match state.operator(id) {
        None => Err(denied(OPERATOR_REMOVED)),
        Some((name, it)) if it.is_read_only && !only_reads(path) => {
            Err(denied(&format!("the operator {name} may only read")))
        }
        Some((name, _)) => Ok(name.to_string()),
    }
}

/// Checks whether `caller` may make a call.
///
/// The local state may lag behind the leader's. So an unknown node is accepted, and only a removed
/// or demoted node is refused. Between managers, `is_raft_peer` overrides the state.
pub fn check(
    access: Access,
    caller: &Caller,
    state: &State,
    is_raft_peer: impl FnOnce(&Member) -> bool,
) -> Result<(), Status> {
    let member = match (access, caller) {
        (Access::Unauthenticated, _) | (Access::Socket | Access::Users, Caller::Local) => {
            return Ok(());
        }
        (Access::Users, Caller::Operator(id)) if state.operator(*id).is_some() => return Ok(()),
        (Access::Socket, _) => {
            return Err(denied(
                "this command works only on the node itself, or with ssh://",
            ));
        }
        (_, Caller::Local | Caller::Operator(_)) => {
            return Err(denied("this call is allowed only for nodes of the cluster"));
        }
        (_, Caller::Unknown) => {
            return Err(Status::unauthenticated(
                "a certificate of this cluster is required",
            ));
        }
        (_, Caller::Member(member)) | (Access::ExpiredMembers, Caller::Expired(member)) => member,
        (Access::RemovedMembers, Caller::Expired(member)) if state.was_removed(member.node) => {
            member
        }
        (_, Caller::Expired(_)) => {
            return Err(Status::unauthenticated(
                "the certificate of this node has expired; the node must renew it first",
            ));
        }
    };
    check_serial(state, member.node, member.serial)?;
    let is_manager = member.role == Role::Manager;
    if access == Access::RemovedMembers
        || access == Access::Managers && is_manager && is_raft_peer(member)
    {
        return Ok(());
    }
    if state.was_removed(member.node) {
        return Err(denied(
            "this node was removed from the cluster: run `skep leave --force`, then join again",
        ));
    }
    // Managers forward the calls of users to the leader, whose state has all nodes.
    let is_demoted = state
        .node(member.node)
        .map_or(access == Access::Users, |it| it.spec.role != Role::Manager);
    if matches!(access, Access::Users | Access::Managers) && (!is_manager || is_demoted) {
        return Err(denied(
            "only managers may do this; run the command on a manager",
        ));
    }
    Ok(())
}

/// Handlers that give out certificates or secrets check this again after they have read the
/// request: a caller can delay it until its certificate is revoked.
pub fn check_serial(state: &State, node: NodeId, serial: u64) -> Result<(), Status> {
    if serial < state.certificate_serial_min(node) {
        return Err(denied(
            "the certificate of this node was replaced by a newer one: run `skep rejoin \
             --manager-token TOKEN MANAGER`",
        ));
    }
    Ok(())
}

fn denied(text: &str) -> Status {
    Status::permission_denied(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use common::ClusterId;
    use common::node::{Node, NodeKind, NodeSpec};
    use manager_core::state::change::Change;

    #[test]
    fn callers_have_access_by_the_table() {
        let member = |role| {
            Caller::Member(Member {
                node: NodeId(1),
                cluster: ClusterId(1),
                role,
                serial: 0,
            })
        };
        let (worker, manager) = (member(Role::Worker), member(Role::Manager));
        let cluster = ClusterId(1);
        let expired = Caller::Expired(Member {
            node: NodeId(1),
            cluster,
            role: Role::Manager,
            serial: 0,
        });
        let unknown = check(Access::Users, &manager, &State::default(), |_| false);
        assert!(unknown.is_err(), "a manager that has never joined");
        let state = with_node(Role::Manager);
        let callers = [Caller::Local, Caller::Unknown, worker, manager, expired];
        let expected = [
            (
                "/skep.v1.Control/CreateService",
                [true, false, false, true, false],
            ),
            (
                "/skep.v1.Control/ListNodes",
                [true, false, false, true, false],
            ),
            (
                "/skep.v1.Control/GetJoinToken",
                [true, false, false, true, false],
            ),
            (
                "/skep.v1.Control/CreateConfig",
                [true, false, false, true, false],
            ),
            (
                "/skep.v1.Control/ListConfigs",
                [true, false, false, true, false],
            ),
            (
                "/skep.v1.Control/GetSealingKey",
                [true, false, false, true, false],
            ),
            (
                "/skep.v1.Control/PruneNetworks",
                [true, false, false, true, false],
            ),
            (
                "/skep.v1.Control/ListNetworks",
                [true, false, false, true, false],
            ),
            ("/skep.v1.Ca/Join", [true, true, true, true, true]),
            ("/skep.v1.Ca/Renew", [false, false, true, true, true]),
            (
                "/skep.v1.Dispatcher/Session",
                [false, false, true, true, false],
            ),
            (
                "/skep.v1.Dispatcher/Attach",
                [false, false, true, true, false],
            ),
            ("/skep.v1.Raft/Append", [false, false, false, true, false]),
            (
                "/skep.v1.Raft/AddLearner",
                [false, false, false, true, false],
            ),
            ("/skep.v1.Local/Init", [true, false, false, false, false]),
        ];
        for (path, allowed) in expected {
            let (access, _) = rule(path).expect("the path is in the table");
            let found = callers
                .clone()
                .map(|it| check(access, &it, &state, |_| false).is_ok());
            assert_eq!(found, allowed, "{path}");
        }
    }

    #[test]
    fn only_the_table_makes_a_call_harmless() {
        for (call, expected) in [
            ("Control/ListServices", true),
            ("Control/ReadUsage", true),
            ("Control/ServiceLogs", true),
            ("Local/Status", true),
            ("Control/GetBackup", false),
            ("Control/AccessTask", false),
            ("Control/ListKeys", false),
            ("Control/ReadSecret", false),
        ] {
            assert_eq!(only_reads(&format!("/skep.v1.{call}")), expected, "{call}");
        }
    }

    /// A demoted leader must replicate the log until another manager leads.
    #[test]
    fn a_demoted_manager_that_still_votes_may_call_raft_only() {
        let state = with_node(Role::Worker);
        let member = |role| {
            Caller::Member(Member {
                node: NodeId(1),
                cluster: ClusterId(1),
                role,
                serial: 0,
            })
        };
        let cases = [
            (Access::Managers, Role::Manager, true, true),
            (Access::Managers, Role::Manager, false, false),
            (Access::Managers, Role::Worker, true, false),
            (Access::Users, Role::Manager, true, false),
        ];
        for (access, role, votes, expected) in cases {
            let checked = check(access, &member(role), &state, |_| votes);
            assert_eq!(
                checked.is_ok(),
                expected,
                "{access:?} {role:?}, votes: {votes}"
            );
        }
    }

    fn with_node(role: Role) -> State {
        let spec = NodeSpec::of_role(role);
        let address_and_kind = (([127, 0, 0, 1], 7373).into(), NodeKind::Full);
        let node = Node::joining(NodeId(1), "n1".parse().unwrap(), spec, address_and_kind);
        State::default()
            .dry_run(vec![Change::AddNode(Box::new(node))])
            .unwrap()
    }
}
