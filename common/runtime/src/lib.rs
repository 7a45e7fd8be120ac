//! Runtime helpers for both daemons: async tasks, clocks, TLS, connections and key files.

pub mod autolock;
pub mod backup_file;
pub mod child_process;
pub mod clock;
pub mod codec;
pub mod file_tree;
pub mod files;
pub mod huge_pages;
pub mod identity;
pub mod lego;
pub mod manager_files;
pub mod memory;
pub mod net;
pub mod oom_killer;
pub mod sealing;
pub mod supervisor;
pub mod telemetry;
pub mod threads;
pub mod time_zone;
pub mod tls;
