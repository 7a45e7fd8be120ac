//! Tests with real processes or simulated hosts that also call skep's code, for example to read a
//! manager's database. All others are in `tests/tests/hosts/`, which an edit of skep doesn't
//! recompile.

mod deployments;
mod formats;
mod hostile;
mod power_cuts;
mod secrets;
