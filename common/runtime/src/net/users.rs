//! The users of processes on the daemon's Unix socket.

use nix::unistd::{Uid, User};
use tokio::net::unix::UCred;

/// The `loginuid` of a process that does not descend from a login.
const NO_LOGIN: u32 = u32::MAX;

/// Returns the user of the process. After `sudo`, this is the user that has logged in, if the
/// kernel has recorded it.
pub fn login_user(peer: UCred) -> u32 {
    if peer.uid() == 0
        && let Some(process) = peer.pid()
        && let Ok(text) = std::fs::read_to_string(format!("/proc/{process}/loginuid"))
        && let Ok(login) = text.parse::<u32>()
        && login != NO_LOGIN
    {
        return login;
    }
    peer.uid()
}

/// Returns the name of the user, or the number if the user has no name.
pub fn user_name(user: u32) -> String {
    let found = User::from_uid(Uid::from_raw(user)).ok().flatten();
    found.map_or_else(|| user.to_string(), |it| it.name)
}
