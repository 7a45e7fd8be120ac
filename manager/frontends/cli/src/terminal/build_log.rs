//! Prints the progress of an image build.

use super::out;
use crate::error::CliError;
use client::build::BuildEvent;
use common::image::ImageRef;
use common::image::platform::Platform;

/// How much of a build is printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BuildDetail {
    Complete,
    ImageIds,
    Hidden,
}

pub(crate) struct BuildLog {
    detail: BuildDetail,
    /// The names of the image, if it has any.
    tags: Option<String>,
    /// The nodes that build the image, each with its platform.
    nodes: Vec<(String, Platform)>,
}

impl BuildLog {
    pub(crate) fn new(detail: BuildDetail, tags: &[ImageRef]) -> BuildLog {
        let tags: Vec<String> = tags.iter().map(ToString::to_string).collect();
        BuildLog {
            detail,
            tags: (!tags.is_empty()).then(|| tags.join(", ")),
            nodes: Vec::new(),
        }
    }

    pub(crate) fn print(&mut self, event: BuildEvent) -> Result<(), CliError> {
        match (self.detail, event) {
            (BuildDetail::Complete, event) => self.print_complete(event),
            (BuildDetail::ImageIds, BuildEvent::Built { image, .. }) => out::line(&image),
            (BuildDetail::ImageIds | BuildDetail::Hidden, _) => Ok(()),
        }
    }

    fn print_complete(&mut self, event: BuildEvent) -> Result<(), CliError> {
        match event {
            BuildEvent::Started { node, platform } => {
                let name = self.tags.as_deref().unwrap_or("an image");
                out::line(&format!("Building {name} for {platform} on {node}"))?;
                self.nodes.push((node, platform));
                Ok(())
            }
            BuildEvent::Output { node, text } if self.nodes.len() > 1 => {
                out::lines(text.lines().map(|it| format!("{node}: {it}")))
            }
            BuildEvent::Output { text, .. } => out::write(text),
            BuildEvent::Built { node, image } => {
                let name = self.tags.as_deref().unwrap_or(&image);
                let started = self.nodes.iter().find(|(it, _)| *it == node);
                let platform = started.map_or(String::new(), |(_, it)| it.to_string());
                out::line(&format!("Built {name} for {platform} on {node}"))
            }
        }
    }
}
