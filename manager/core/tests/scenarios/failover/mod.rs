//! Network outages, pauses and returning nodes, with the real leader. The agents obey at once.

mod jobs;
mod outages;
mod overload;
mod rebalancing;
