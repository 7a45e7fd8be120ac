//! Decides which managers `skep add` proposes, so that the cluster outlasts a machine.

use common::network::Subnet;
use common::node::Role;
use std::net::IpAddr;

/// The smallest number of managers that keeps a quorum without one of them.
const MANAGERS: usize = 3;
/// A board with 512 MB has this much, whatever its GPU takes by default.
const MANAGER_MEMORY_BYTES_MIN: u64 = 256 << 20;

/// A node that the cluster has already.
#[derive(Debug)]
pub(super) struct Member {
    pub(super) role: Role,
    pub(super) address: Option<IpAddr>,
    pub(super) memory_bytes: u64,
    /// It is healthy, and runs `skep` instead of `skep-agent`.
    pub(super) can_manage: bool,
}

/// A machine that is about to join.
#[derive(Debug)]
pub(super) struct Newcomer {
    pub(super) lans: Vec<Subnet>,
    pub(super) memory_bytes: u64,
    /// It gets `skep` instead of `skep-agent`.
    pub(super) can_manage: bool,
}

/// Whether a user answers questions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Attendance {
    Interactive,
    /// Only the named machines may change. A worker may lack the cluster's keys on purpose, and two
    /// managers have drawbacks that a user must accept.
    Unattended,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    ThreeManagers,
    /// Both boards are managers, and all data has a standby.
    TwoBoards,
}

/// A machine, by its position in the list of members or of newcomers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Candidate {
    Member(usize),
    Newcomer(usize),
}

#[derive(Debug)]
pub(super) struct Proposal {
    pub(super) layout: Layout,
    /// The network that all managers share.
    pub(super) lan: Subnet,
    pub(super) promoted: Vec<Candidate>,
}

/// Returns the best layout that the machines allow. `None` means that they just join as workers.
pub(super) fn propose(
    members: &[Member],
    newcomers: &[Newcomer],
    attendance: Attendance,
) -> Option<Proposal> {
    let managers = Vec::from_iter(members.iter().filter(|it| it.role == Role::Manager));
    if managers.len() >= MANAGERS || managers.iter().any(|it| !it.can_manage) {
        return None;
    }

    let mut lans = newcomers.iter().flat_map(|it| &it.lans).copied();
    let lan = lans.find(|lan| managers.iter().all(|it| it.is_in(*lan)))?;

    let mut promoted = Vec::new();
    for (position, newcomer) in newcomers.iter().enumerate() {
        if newcomer.is_suitable(lan) {
            promoted.push(Candidate::Newcomer(position));
        }
    }

    let is_interactive = attendance == Attendance::Interactive;
    for (position, member) in members.iter().enumerate() {
        if is_interactive && member.role == Role::Worker && member.is_suitable(lan) {
            promoted.push(Candidate::Member(position));
        }
    }
    promoted.truncate(MANAGERS - managers.len());

    let boards = members.len() + newcomers.len();
    let layout = match managers.len() + promoted.len() {
        MANAGERS => Layout::ThreeManagers,
        2 if boards == 2 && is_interactive => Layout::TwoBoards,
        _ => return None,
    };
    Some(Proposal {
        layout,
        lan,
        promoted,
    })
}

impl Member {
    fn is_in(&self, lan: Subnet) -> bool {
        self.address.is_some_and(|it| lan.contains(it))
    }

    fn is_suitable(&self, lan: Subnet) -> bool {
        self.can_manage && self.memory_bytes >= MANAGER_MEMORY_BYTES_MIN && self.is_in(lan)
    }
}

impl Newcomer {
    fn is_suitable(&self, lan: Subnet) -> bool {
        self.can_manage && self.memory_bytes >= MANAGER_MEMORY_BYTES_MIN && self.lans.contains(&lan)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(traits: &str) -> Member {
        let network = if traits.contains("far") { 2 } else { 1 };
        Member {
            role: if traits.contains("manager") {
                Role::Manager
            } else {
                Role::Worker
            },
            address: Some([192, 168, network, 7].into()),
            memory_bytes: if traits == "small" {
                200 << 20
            } else {
                1 << 30
            },
            can_manage: !traits.contains("unable"),
        }
    }

    fn newcomer(traits: &str) -> Newcomer {
        let machine = member(traits);
        let of_docker = "172.17.0.0/16".parse().unwrap();
        Newcomer {
            lans: vec![
                of_docker,
                Subnet::new(machine.address.unwrap(), 24).unwrap(),
            ],
            memory_bytes: machine.memory_bytes,
            can_manage: machine.can_manage,
        }
    }

    fn proposed(members: &str, newcomers: &str, attendance: Attendance) -> String {
        let members = Vec::from_iter(members.split(' ').map(member));
        let newcomers = Vec::from_iter(newcomers.split(' ').map(newcomer));

        let proposal = propose(&members, &newcomers, attendance);
        proposal.map_or_else(String::new, |it| {
            format!("{:?} {:?}", it.layout, it.promoted)
        })
    }

    #[test]
    fn suitable_newcomers_complete_three_managers() {
        for (members, newcomers, expected) in [
            (
                "manager",
                "good good",
                "ThreeManagers [Newcomer(0), Newcomer(1)]",
            ),
            (
                "manager good",
                "far good good good",
                "ThreeManagers [Newcomer(1), Newcomer(2)]",
            ),
            ("manager manager", "good", "ThreeManagers [Newcomer(0)]"),
            ("manager manager manager", "good", ""),
            ("manager far-manager", "good", ""),
            ("manager unable-manager", "good", ""),
            ("manager", "good small unable far", ""),
            ("manager small unable far", "good", ""),
            ("manager", "far far", ""),
            ("manager", "small", ""),
        ] {
            for attendance in [Attendance::Interactive, Attendance::Unattended] {
                let found = proposed(members, newcomers, attendance);
                assert_eq!(found, expected, "{members} + {newcomers}");
            }
        }
    }

    #[test]
    fn two_managers_and_the_promotion_of_a_member_need_a_user() {
        for (members, expected) in [
            ("manager", "TwoBoards [Newcomer(0)]"),
            ("manager good", "ThreeManagers [Newcomer(0), Member(1)]"),
        ] {
            assert_eq!(proposed(members, "good", Attendance::Interactive), expected);
            assert_eq!(proposed(members, "good", Attendance::Unattended), "");
        }
    }
}
