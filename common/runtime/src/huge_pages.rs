//! Keeps a daemon's memory independent of the machine's setting for transparent huge pages.
//!
//! Debian sets them to `always`. The kernel then backs a thread's stack or a heap with 2 MiB as
//! soon as one byte of it is used, which multiplies the memory of a small daemon.

/// Turns transparent huge pages off for this process. Call it before the first thread starts,
/// because existing huge pages stay.
///
/// Child processes inherit the setting, which covers the proxy and the other helpers. Containers
/// don't, because Docker Engine starts them. The CLI must not call this: it runs programs of the
/// user, such as the fixes of `skep doctor`, which may start Docker Engine.
pub fn disable() {
    // If a sandbox refuses the call, the daemon only needs more memory.
    #[cfg(target_os = "linux")]
    nix::sys::prctl::set_thp_disable(true).ok();
}
