//! The gRPC services of a manager.
//!
//! `calls` declares each call once, with its handler and its rule. The `middleware` applies the
//! rule: it checks `access`, and forwards the call to the leader if needed. One of the `handlers`
//! then converts the request, calls a feature, and converts the result. `errors` maps the errors of
//! the features to statuses.

mod access;
mod calls;
mod context;
mod dashboard_access;
mod errors;
mod handlers;
mod headers;
pub mod local_role;
mod middleware;
mod rate_limits;
mod server;

pub use dashboard_access::{DashboardAccess, DashboardLogin};
pub use middleware::{Middleware, MiddlewareLayer};
pub use server::{cluster_routes, middleware, user_routes};
