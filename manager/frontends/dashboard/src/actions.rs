//! What the buttons do.
//!
//! A form has the field `action`, and for most actions a `subject`, which names a service, stack,
//! node, volume or snapshot. Some have a `value` too.

use crate::error::PageError;
use crate::fields::Fields;
use client::{Client, PrunedImages, Risks};
use common::cluster::alert::ReceiverKind;
use common::command::{Command, NodeUpdate, Replicas, VolumeRestore};
use common::formats::units::display_bytes;
use common::image::ResolveImage;
use common::node::Availability;
use common::secret::Secret;
use common::volume::standby::StandbyPolicyUpdate;
use std::sync::Arc;

/// With this field, a form accepts the risks that the visitor has seen. It has one in each line.
pub(crate) const ACCEPTS_RISKS: &str = "accepts-risks";

/// Defines the actions, each with its name in a form.
macro_rules! actions {
    ($($variant:ident = $name:literal,)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(crate) enum Action {
            $($variant,)*
        }

        impl Action {
            const VALUES: &[(&str, Action)] = &[$(($name, Action::$variant),)*];

            pub(crate) fn name(self) -> &'static str {
                match self {
                    $(Action::$variant => $name,)*
                }
            }
        }
    };
}

actions! {
    Scale = "scale",
    Restart = "restart",
    RollBack = "rollback",
    LimitMemory = "limit-memory",
    ResumeAutoscaling = "autoscale",
    RemoveService = "remove-service",
    RunJob = "run",
    PauseSchedule = "pause",
    ResumeSchedule = "resume",
    RollBackStack = "rollback-stack",
    StopStack = "stop-stack",
    StartStack = "start-stack",
    RemoveStack = "remove-stack",
    Drain = "drain",
    MoveDataAndDrain = "empty",
    Activate = "activate",
    MoveVolume = "move",
    CancelMove = "cancel-move",
    FailOver = "failover",
    AcceptLoss = "accept-loss",
    AddStandby = "add-standby",
    RestoreSnapshot = "restore-snapshot",
    RemoveSnapshot = "remove-snapshot",
    Restore = "restore",
    BackUp = "backup",
    PruneImages = "prune",
    AddReceiver = "add-receiver",
    TestReceiver = "test-receiver",
    RemoveReceiver = "remove-receiver",
}

/// What the visitor sees after an action.
pub(crate) enum Next {
    SamePage,
    /// The page no longer exists.
    Overview,
    /// No page shows the result.
    Report {
        title: &'static str,
        lines: Vec<String>,
    },
}

pub(crate) fn risks(form: &Fields) -> Risks {
    if form.has(ACCEPTS_RISKS) {
        let lines = form.text(ACCEPTS_RISKS).lines();
        Risks::Accept(lines.map(str::to_owned).collect())
    } else {
        Risks::Refuse
    }
}

pub(crate) async fn run(client: &Client, form: &Fields) -> Result<Next, PageError> {
    let action = form
        .choice("action", Action::VALUES)
        .ok_or(PageError::NoSuchAction)?;
    let subject = form.text("subject");
    let risks = risks(form);
    let name = subject.to_owned();
    let version = || form.has("value").then(|| form.parse("value")).transpose();

    let command = match action {
        Action::Scale => Command::ScaleServices {
            replicas: vec![Replicas {
                service: name,
                count: form.parse("value")?,
            }],
        },
        Action::Restart => return Box::pin(restart(client, subject, risks)).await,
        Action::RollBack => Command::RollBackService {
            service: name,
            to: version()?,
        },
        Action::LimitMemory => {
            return Box::pin(limit_memory(client, subject, form.parse("value")?, risks)).await;
        }
        Action::ResumeAutoscaling => Command::ResumeAutoscaling { service: name },
        Action::RemoveService => Command::RemoveServices {
            services: vec![name],
        },

        Action::RunJob => Command::RunJob { job: name },
        Action::PauseSchedule => Command::PauseSchedule { job: name },
        Action::ResumeSchedule => Command::ResumeSchedule { job: name },

        Action::RollBackStack => Command::RollBackStack {
            stack: form.parse("subject")?,
            to: version()?,
        },
        Action::StopStack => Command::StopStack {
            services: Vec::new(),
            stack: form.parse("subject")?,
        },
        Action::StartStack => Command::StartStack {
            services: Vec::new(),
            stack: form.parse("subject")?,
        },
        Action::RemoveStack => Command::RemoveStacks { stacks: vec![name] },

        Action::Drain => set_availability(name, Availability::Drain),
        Action::Activate => set_availability(name, Availability::Active),
        Action::MoveDataAndDrain => Command::EmptyNode { node: name },

        Action::MoveVolume => Command::MoveVolume {
            volume: name,
            node: form.text("value").to_owned(),
        },
        Action::CancelMove => Command::CancelVolumeMove { volume: name },
        Action::FailOver => return fail_over(client, subject, risks).await,
        Action::AcceptLoss => Command::AcceptLostWrites { volume: name },
        Action::AddStandby => Command::SetStandbyPolicy {
            volume: Some(name),
            update: Some(StandbyPolicyUpdate {
                copies: Some(1),
                ..StandbyPolicyUpdate::default()
            }),
        },
        Action::RestoreSnapshot => Command::RestoreVolume {
            restore: VolumeRestore {
                volume: name,
                snapshot: Some(form.parse("value")?),
                ..VolumeRestore::default()
            },
        },
        Action::RemoveSnapshot => Command::RemoveSnapshot { id: name },
        Action::Restore => Command::RestoreVolume {
            restore: VolumeRestore {
                volume: name,
                snapshot: Some(form.parse("snapshot")?),
                node: Some(form.parse("node")?),
                ..VolumeRestore::default()
            },
        },
        Action::BackUp => {
            client.start_backup().await?;
            return Ok(Next::SamePage);
        }
        Action::PruneImages => return prune_images(client).await,

        Action::AddReceiver => add_receiver(form)?,
        Action::TestReceiver => return test_receivers(client, &[name]).await,
        Action::RemoveReceiver => Command::RemoveReceivers {
            names: vec![form.parse("subject")?],
        },
    };
    client.execute(&command, risks).await?;

    // The page of a removed object no longer exists.
    if matches!(action, Action::RemoveService | Action::RemoveStack) {
        return Ok(Next::Overview);
    }
    Ok(Next::SamePage)
}

async fn restart(client: &Client, name: &str, risks: Risks) -> Result<Next, PageError> {
    let service = client.service(name).await?.value.service;

    client.restart_service(&service, risks).await?;
    Ok(Next::SamePage)
}

async fn limit_memory(
    client: &Client,
    name: &str,
    mebibytes: u32,
    risks: Risks,
) -> Result<Next, PageError> {
    let service = client.service(name).await?.value.service;

    let mut spec = service.spec.clone();
    Arc::make_mut(&mut spec.task).limits.memory_bytes = u64::from(mebibytes) << 20;

    client
        .update_service(&service, &spec, ResolveImage::Never, risks)
        .await?;
    Ok(Next::SamePage)
}

fn set_availability(node: String, availability: Availability) -> Command {
    let update = NodeUpdate {
        availability: Some(availability),
        ..NodeUpdate::default()
    };
    Command::UpdateNode { node, update }
}

fn add_receiver(form: &Fields) -> Result<Command, PageError> {
    let kind = form.choice("kind", ReceiverKind::VALUES);
    let kind = kind.ok_or(PageError::NoSuchAction)?;
    let name = if form.has("name") {
        form.parse("name")?
    } else {
        kind.default_name()
    };

    let url = Secret::new(form.text("value").trim().into());
    Ok(Command::AddReceiver { name, kind, url })
}

/// Starts the failover of the volume in each line. The managers ask before each failover, so the
/// visitor sees the risks of all before the first one starts.
async fn fail_over(client: &Client, volumes: &str, risks: Risks) -> Result<Next, PageError> {
    let mut all_risks = Vec::new();
    let mut started = Vec::new();
    let mut failures = Vec::new();

    for volume in volumes.lines() {
        let command = Command::FailOverVolume {
            volume: volume.to_owned(),
            node: None,
        };

        match client.execute(&command, risks.clone()).await {
            Ok(_) => started.push(format!("The failover of {volume} has started.")),
            Err(client::Error::Unconfirmed { risks: new }) if risks.is_confirmation() => {
                failures.push(format!(
                    "{volume} has not failed over, because the risks have changed:"
                ));
                failures.extend(new);
            }
            Err(client::Error::Unconfirmed { risks }) => all_risks.extend(risks),
            Err(error) if risks.is_confirmation() => failures.push(format!("{volume}: {error}")),
            Err(error) => return Err(error.into()),
        }
    }

    if !all_risks.is_empty() {
        return Err(PageError::Risks(all_risks));
    }
    if failures.is_empty() {
        return Ok(Next::SamePage);
    }
    Ok(Next::Report {
        title: "The failover is incomplete",
        lines: [failures, started].concat(),
    })
}

async fn prune_images(client: &Client) -> Result<Next, PageError> {
    let mut lines = Vec::new();
    for node in client.prune_images(PrunedImages::FromSkep).await? {
        let name = node.node_name;
        lines.push(format!(
            "{name} has freed {}",
            display_bytes(node.freed_bytes)
        ));
        lines.extend(node.failures.iter().map(|it| format!("{name}: {it}")));
    }

    if lines.is_empty() {
        lines.push("No node had any.".to_owned());
    }
    Ok(Next::Report {
        title: "Unused images",
        lines,
    })
}

async fn test_receivers(client: &Client, names: &[String]) -> Result<Next, PageError> {
    let tested = client.test_receivers(names).await?;

    let lines = tested.iter().map(|it| match &it.failure {
        None => format!("{} accepted the message.", it.host),
        Some(failure) => format!("{} didn't receive the message: {failure}", it.host),
    });
    Ok(Next::Report {
        title: "Test",
        lines: lines.collect(),
    })
}
