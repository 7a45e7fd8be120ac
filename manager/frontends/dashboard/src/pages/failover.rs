//! The one button with which the standbys take over from a failed node.

use super::forms::Button;
use super::widgets::counted;
use crate::actions::Action;
use common::formats::units::display_duration;
use common::status::{Remedy, RemedyAction};
use std::time::Duration;

/// The failovers that a card offers.
pub(super) struct Failover<'a> {
    /// One volume of each group.
    volumes: Vec<&'a str>,
    loss_max: Duration,
}

impl<'a> Failover<'a> {
    /// Returns `None` if none of the remedies is a failover.
    pub(super) fn of(remedies: impl IntoIterator<Item = &'a Remedy>) -> Option<Failover<'a>> {
        let mut volumes = Vec::new();
        let mut loss_max = Duration::ZERO;

        for remedy in remedies {
            if let Some(RemedyAction::FailOver { volume, loss }) = &remedy.action {
                volumes.push(volume.as_str());
                loss_max = loss_max.max(*loss);
            }
        }
        (!volumes.is_empty()).then_some(Failover { volumes, loss_max })
    }

    /// Returns a plain button. It loses data, so it must not look like the obvious choice.
    pub(super) fn button(&self) -> Button {
        let standbys = match self.volumes[..] {
            [only] => format!("the standby of {only}"),
            _ => counted(self.volumes.len(), "standby"),
        };
        let loss = display_duration(self.loss_max.max(Duration::from_secs(1)));

        let label = format!("Use {standbys}, and lose up to {loss} of changes");
        Button::new(Action::FailOver, self.volumes.join("\n"), &label)
    }
}
