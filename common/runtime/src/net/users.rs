//! The users of processes on the daemon's Unix socket.

use nix::unistd::{Uid, User};
use tokio::net::unix::UCred;

/// After `sudo`, this is the user that has logged in, if the kernel has recorded it.
pub(super) fn login_user(peer: UCred) -> u32 {
    let read = |process| std::fs::read_to_string(format!("/proc/{process}/loginuid")).ok();
    let login = peer.pid().filter(|_| peer.uid() == 0).and_then(read);
    login
        .and_then(|it| it.parse().ok())
        .filter(|it| *it != u32::MAX)
        .unwrap_or(peer.uid())
}

/// The number, if the user has no name.
pub fn user_name(user: u32) -> String {
    let found = User::from_uid(Uid::from_raw(user)).ok().flatten();
    found.map_or_else(|| user.to_string(), |it| it.name)
}
