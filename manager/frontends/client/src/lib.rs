//! A library for programs that use a cluster, such as the command line and the dashboard.
//!
//! Everything starts with a [`Client`]. It never prints and never asks:
//!
//! - Warnings and other remarks are [`Event`]s, for the handler of [`Client::on_event`].
//! - Whatever takes a while has a method `next` that returns its next step, such as a [`Build`], a
//!   [`Watch`], [`Logs`] and an [`access::Process`].
//! - If sudo needs a password on another machine, it calls the handler of [`Client::on_password`].
//! - Only the programs that it starts may use the terminal, such as `ssh` to ask for a passphrase.
//! - A change that puts data at risk fails with [`Error::Unconfirmed`]. If the user agrees, the
//!   caller repeats it with [`Risks::Accept`].
//!
//! ```no_run
//! use client::stack::{ComposeFiles, DeployOptions, Purpose, StackBuildOptions};
//! use client::{Address, Client, Error, Risks};
//!
//! async fn deploy(files: &ComposeFiles) -> Result<(), Error> {
//!     let client = Client::new(Address::default()).on_event(|event| eprintln!("{event:?}"));
//!     let loaded = client.load_compose_files(files)?;
//!
//!     for image in client.due_builds(&loaded, &StackBuildOptions::default()).await? {
//!         client.build_image(image).await?.finish().await?;
//!     }
//!
//!     let options = DeployOptions::default();
//!     let stack = client.prepare_stack(&loaded, options, Purpose::Deploy).await?;
//!     let accepted = stack.deploy(Risks::Refuse).await?;
//!
//!     client.finish_deployment(&accepted.deployment).await
//! }
//! ```
//!
//! [`Client::execute`] sends a command, and each other call is a method of the client, so callers
//! need no gRPC. Arguments and results are types of `common` or of this crate.

pub mod access;
mod addresses;
mod alerts;
mod autolock;
mod backups;
pub mod build;
mod ca;
mod commands;
pub mod configs;
mod connection;
mod dashboard;
pub mod docker_json;
mod domains;
mod error;
mod event;
mod forecast;
mod images;
pub mod logins;
mod logs;
mod membership;
mod monitoring;
mod networks;
mod nodes;
mod recovery;
mod services;
pub mod spec_diff;
pub mod stack;
pub mod views;
pub mod volume_summary;
mod volumes;
mod watch;

pub use autolock::Autolock;
pub use build::Build;
pub use ca::{CaStatus, RotationStep};
pub use common::command::Risks;
pub use connection::address::{Address, BadAddress, DEFAULT_SOCKET, Destination};
pub use connection::passwords::{AskPassword, PasswordQuestion};
pub use connection::ssh;
pub use connection::{Answer, Calls, Client, Force};
pub use dashboard::{Access, DashboardInvitation, DashboardOptions};
pub use domains::{RequestLog, ServedRequest};
pub use error::{Error, ErrorKind};
pub use event::Event;
pub use images::PrunedImages;
pub use logs::{LastLines, LogLine, LogOptions, LogSource, Logs};
pub use membership::{DaemonStatus, Initialized, Invitation, Joined, LeaveReport, Membership};
pub use monitoring::{Events, LoadOf, Measure};
pub use recovery::{Backup, Recovery, RecoverySource, Rejoin};
pub use services::RolledBack;
pub use watch::{POLL_INTERVAL, UNAVAILABLE_LIMIT, Watch, WatchStatus, Watched};
