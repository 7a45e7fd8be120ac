//! The process behind a Docker socket of skep.
//!
//! Each node has such a socket for its users, and one for each task that mounts
//! `/var/run/docker.sock`. The daemon only listens. For the first client it starts this process,
//! which ends after a minute without one.
//!
//! A request passes these steps:
//!
//! 1. `server` accepts it, and limits the rate of a task's requests.
//! 2. `read_only` refuses it, or later removes secrets from its answer, if the mount is read-only.
//! 3. `routes` decides who answers. On a manager, the part of the API for Docker Swarm goes to a
//!    [`ClusterHandler`]. Everything else goes to the local `engine`.

mod answer;
mod attachments;
mod call;
mod engine;
mod membership;
pub mod process;
mod read_only;
mod routes;
mod server;
mod settings;

pub use answer::{Answer, ApiError, empty, json, json_lines, read_json, stream, stream_of_json};
pub use attachments::Bridges;
pub use call::{ApiVersion, Call, Query};
pub use engine::Engine;
pub use membership::{Member, Membership};
pub use routes::{ClusterHandler, info};
pub use settings::{Settings, TaskClient};
