//! The forecast: what would happen if one node lost its power now.
//!
//! `manager_core::features::forecast` computes it. Its texts are here, so that all front ends and
//! the warnings of the managers say the same.

use crate::domains::DomainName;
use crate::name::Name;
use crate::status::Remedy;
use crate::status::problem::Problem;
use crate::time::millis;
use crate::volume::VolumeName;
use std::fmt;
use std::net::Ipv4Addr;
use std::time::Duration;

/// A summary has at most so many lines about services and addresses.
const SUMMARY_EFFECTS_MAX: usize = 3;
/// A summary does not name what is back within this time, unless it has a caveat.
const SHORT_OUTAGE: Duration = Duration::from_secs(60);

/// The forecasts for the nodes that are up.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Forecast {
    /// The nodes whose failures are the worst, ordered by name.
    pub nodes: Vec<NodeForecast>,
    /// The number of further nodes whose failures are no worse.
    pub omitted: u64,
    /// The number of nodes without a forecast, because the work for a request is limited.
    pub unexamined: u64,
}

/// What the failure of one node would cause.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeForecast {
    pub node: Name,
    pub quorum: QuorumOutcome,
    /// The worst effect comes first. What the failure does not affect is left out.
    pub effects: Vec<Effect>,
    /// The commands that would improve the forecast.
    pub remedies: Vec<Remedy>,
}

string_enum! {
    /// Whether the other managers can still make decisions.
    pub enum QuorumOutcome {
        Kept = "kept",
        /// The other one of two managers can continue alone, on a user's command.
        LostUntilRecovery = "lost-until-recovery",
        Lost = "lost",
    }
}

/// What a failure means for one service or address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Effect {
    pub subject: Affected,
    /// The first domain of a service, by which its users know it.
    pub domain: Option<DomainName>,
    pub outcome: Outcome,
    pub caveats: Vec<Caveat>,
}

/// The service or floating address that a failure affects.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Affected {
    Service(Name),
    Address(Ipv4Addr),
}

/// Whether a service or an address stays available when a node fails, and when it is back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The service loses tasks, but has others.
    Continues,
    /// The time is an upper bound, and counts from the failure.
    BackWithin(Duration),
    /// It is down until the node returns, or a user acts.
    StaysDown(Box<Problem>),
}

/// A loss that comes with an outcome, or a condition that the managers cannot check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Caveat {
    /// A standby takes over, which lacks the changes of at most this time.
    LosesChanges(Duration),
    /// Anonymous volumes stay on the failed node.
    LeavesData,
    /// The new node must first copy or pull the image.
    ImageTransfer,
    /// No node has the image for the new node's platform.
    ImageForPlatform(String),
    /// The task reads a path or uses a device, of which each node has its own.
    NeedsPath(VolumeName),
    /// The task uses ports of its node, and only Docker can tell whether another program has them.
    NeedsFreePorts(Name),
    LowMemory(Name),
}

/// How bad an effect is. The greater one is worse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Harm {
    stays_down: bool,
    loses_data: bool,
    downtime: Duration,
}

impl Forecast {
    /// Returns a sentence about the nodes that are not listed, if there are any.
    pub fn remark(&self) -> Option<String> {
        let omitted = format!("Other nodes with a smaller impact: {}.", self.omitted);
        let unexamined = format!("Nodes that were not examined: {}.", self.unexamined);

        match (self.omitted, self.unexamined) {
            (0, 0) => None,
            (_, 0) => Some(omitted),
            (0, _) => Some(unexamined),
            (_, _) => Some(format!("{omitted} {unexamined}")),
        }
    }
}

impl NodeForecast {
    /// Returns a few lines for a table. There is at least one.
    pub fn summary(&self) -> Vec<String> {
        let (notable, minor): (Vec<&Effect>, Vec<&Effect>) =
            self.effects.iter().partition(|it| it.is_notable());

        let named = notable.iter().take(SUMMARY_EFFECTS_MAX);
        let mut lines: Vec<String> = named.map(ToString::to_string).collect();

        let downtime = minor.iter().map(|it| it.outcome.downtime()).max();
        let downtime = downtime.filter(|it| !it.is_zero()).map(rounded_up);
        match (notable.len(), downtime) {
            (0, None) => lines.push("no running service is affected".to_owned()),
            (0, Some(time)) => lines.push(format!("everything is back within {time}")),
            (1..=SUMMARY_EFFECTS_MAX, None) => {}
            (1..=SUMMARY_EFFECTS_MAX, Some(time)) => {
                lines.push(format!("the rest is back within {time}"));
            }
            (count, _) => {
                let more = count - SUMMARY_EFFECTS_MAX;
                lines.push(format!("and {more} more (see `skep why {}`)", self.node));
            }
        }

        lines.extend(self.quorum.consequence().map(str::to_owned));
        lines
    }
}

impl QuorumOutcome {
    pub fn consequence(self) -> Option<&'static str> {
        match self {
            QuorumOutcome::Kept => None,
            QuorumOutcome::LostUntilRecovery => {
                Some("nothing can be deployed or moved until you run `skep recover`")
            }
            QuorumOutcome::Lost => Some("nothing can be deployed or moved until it is back"),
        }
    }
}

impl Effect {
    pub fn harm(&self) -> Harm {
        let is_loss = |it: &Caveat| matches!(it, Caveat::LosesChanges(_) | Caveat::LeavesData);
        Harm {
            stays_down: self.outcome.cause().is_some(),
            loses_data: self.caveats.iter().any(is_loss),
            downtime: self.outcome.downtime(),
        }
    }

    fn is_notable(&self) -> bool {
        self.outcome.downtime() > SHORT_OUTAGE || !self.caveats.is_empty()
    }
}

impl Outcome {
    /// Returns the longest time without service, which is `Duration::MAX` if it stays down.
    pub fn downtime(&self) -> Duration {
        match self {
            Outcome::Continues => Duration::ZERO,
            Outcome::BackWithin(time) => *time,
            Outcome::StaysDown(_) => Duration::MAX,
        }
    }

    /// Returns why it stays down, if it does.
    pub fn cause(&self) -> Option<&Problem> {
        match self {
            Outcome::Continues | Outcome::BackWithin(_) => None,
            Outcome::StaysDown(cause) => Some(cause),
        }
    }
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.domain {
            Some(domain) => write!(f, "{domain} ({})", self.subject)?,
            None => write!(f, "{}", self.subject)?,
        }

        match &self.outcome {
            Outcome::Continues => f.write_str(" keeps running on other nodes")?,
            Outcome::BackWithin(time) => write!(f, " is back within {}", rounded_up(*time))?,
            Outcome::StaysDown(cause) => write!(f, " stays down, because {}", cause.text())?,
        }

        self.caveats.iter().try_for_each(|it| write!(f, ", {it}"))
    }
}

impl fmt::Display for Affected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Affected::Service(name) => write!(f, "{name}"),
            Affected::Address(address) => write!(f, "address {address}"),
        }
    }
}

impl fmt::Display for Caveat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Caveat::LosesChanges(time) => {
                write!(f, "and loses up to {} of changes", rounded_up(*time))
            }
            Caveat::LeavesData => f.write_str("without the data on that node"),
            Caveat::ImageTransfer => f.write_str("plus the time to get an image"),
            Caveat::ImageForPlatform(platform) => {
                write!(f, "if the registry has the image for {platform}")
            }
            Caveat::NeedsPath(path) => write!(f, "if the new node has {}", path.source()),
            Caveat::NeedsFreePorts(node) => write!(f, "if its ports are free on {node}"),
            Caveat::LowMemory(node) => write!(f, "unless {node} runs out of memory"),
        }
    }
}

/// Formats an upper bound, which must not get shorter by rounding.
fn rounded_up(time: Duration) -> String {
    let seconds = millis(time).div_ceil(5_000) * 5;
    if seconds <= 90 {
        format!("{seconds} seconds")
    } else {
        format!("{} minutes", seconds.div_ceil(60))
    }
}
