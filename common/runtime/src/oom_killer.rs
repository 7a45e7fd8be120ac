//! Which process the kernel ends when memory runs out.

/// Makes a helper process go before a database. It has inherited the protection of the daemon.
pub fn prefer(process: u32) {
    // The helper can do its work without this.
    drop(std::fs::write(
        format!("/proc/{process}/oom_score_adj"),
        "500",
    ));
}
