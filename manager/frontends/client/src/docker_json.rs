//! The objects of a cluster in the JSON format of Docker's `inspect` commands.
//!
//! Each function converts one kind of object. The keys have Docker's names and order, and skep
//! adds its own for what Docker lacks.

mod config;
mod container;
mod image;
mod network;
mod node;
mod privileges;
mod service;
mod value;
mod volume;

pub use config::config;
pub use image::image;
pub use network::{NETWORK_SCOPE, network, with_prefix};
pub use node::node;
pub use privileges::{SELINUX_FIELDS, privileges};
pub use service::{Audience, service, task_spec};
pub use value::{Amount, Json, Object, ToJson};
pub use volume::{VOLUME_SCOPE, holder_state, volume, volume_driver};
