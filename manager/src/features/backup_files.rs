//! Backups of the cluster state, and the daily ones that every manager keeps.

use crate::raft::Feed;
use common::secret::Secret;
use common::time::calendar::rfc3339;
use manager_core::state::{State, Tables};
use runtime::autolock::KeyFiles;
use runtime::codec::{self, CodecError};
use runtime::{backup_file, files, threads::run_blocking};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

const KEPT: usize = 7;
/// Some machines never run for a whole day.
const FIRST_AFTER: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(24 * 3_600);

pub fn encode(state: &State) -> Result<Vec<u8>, CodecError> {
    run_blocking(|| codec::encode(state.tables()))
}

pub fn decode(bytes: &[u8]) -> Result<State, CodecError> {
    run_blocking(|| codec::decode::<Tables>(bytes).map(State::from))
}

/// Writes a backup every day. Its passphrase is the unlock key. Without autolock it has none, like
/// the database.
pub async fn write_daily(feed: Feed, folder: PathBuf, keys: KeyFiles) {
    tokio::time::sleep(FIRST_AFTER).await;

    loop {
        let state = feed.state();
        if state.cluster().is_some()
            && let Err(error) = write(&state, &folder, keys.unlock_key().as_ref())
        {
            tracing::warn!(%error, folder = %folder.display(), "cannot write the daily backup");
        }

        // An old state must not stay in memory for a day.
        drop(state);
        tokio::time::sleep(DAY).await;
    }
}

/// Names the file after the time of the last change, so that an idle cluster writes nothing.
fn write(state: &State, folder: &Path, passphrase: Option<&Secret>) -> io::Result<()> {
    let time = rfc3339(state.clock().wall).replace(':', "-");
    let path = folder.join(format!("daily-{time:.19}.backup"));
    if path.exists() {
        return Ok(());
    }

    let file = pack(&encode(state).map_err(io::Error::other)?, passphrase)?;
    fs::create_dir_all(folder)?;
    files::write_atomic(&path, &file)?;

    let mut others = daily_files(folder)?
        .filter(|it| *it != path)
        .collect::<Vec<_>>();
    others.sort();
    for outdated in others.iter().rev().skip(KEPT - 1) {
        fs::remove_file(outdated)?;
    }
    Ok(())
}

/// Encrypts the daily backups with a new passphrase, and skips those that `old` does not open.
///
/// If both passphrases are equal, it encrypts the files that an interrupted call has left out.
pub fn change_passphrase(
    folder: &Path,
    old: Option<&Secret>,
    new: Option<&Secret>,
) -> io::Result<()> {
    if old.is_none() && new.is_none() {
        return Ok(());
    }
    let Some(paths) = files::if_exists(daily_files(folder))? else {
        return Ok(());
    };

    for path in paths {
        let file = fs::read(&path)?;
        if old == new && backup_file::is_encrypted(&file) {
            continue;
        }
        let Ok(state) = run_blocking(|| backup_file::unpack(&file, old)) else {
            continue;
        };
        files::write_and_shred(&path, &pack(&state, new)?)?;
    }
    Ok(())
}

pub(super) fn pack(state: &[u8], passphrase: Option<&Secret>) -> io::Result<Vec<u8>> {
    run_blocking(|| backup_file::pack(state, passphrase)).map_err(io::Error::other)
}

/// Reads the whole folder first, so that the caller can replace files.
fn daily_files(folder: &Path) -> io::Result<impl Iterator<Item = PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(folder)?.flatten() {
        let path = entry.path();
        let is_daily = entry.file_name().to_string_lossy().starts_with("daily-");
        if is_daily && path.extension().is_some_and(|it| it == "backup") {
            paths.push(path);
        }
    }
    Ok(paths.into_iter())
}

#[cfg(test)]
mod tests {
    use super::*;
    use common::{Stamp, Version, WallTime};
    use manager_core::state::change::{Atomicity, Batch};

    #[test]
    fn the_newest_backups_are_kept() {
        let folder = tempfile::tempdir().unwrap();
        let mut state = State::default();
        for day in 1..=9 {
            let stamp = Stamp {
                wall: WallTime(day * 86_400_000),
                ..Stamp::default()
            };
            state.apply(
                Version(day),
                &Batch::new(stamp, Atomicity::BestEffort, Vec::new()),
            );
            write(&state, folder.path(), None).unwrap();
            fs::write(
                folder.path().join(format!("daily-9{day}.backup.new")),
                "partial",
            )
            .unwrap();
        }
        let files = daily_files(folder.path())
            .unwrap()
            .map(|it| fs::read(it).unwrap());
        let states = files.map(|it| backup_file::unpack(&it, None).unwrap());
        let mut days: Vec<u64> = states.map(|it| decode(&it).unwrap().version().0).collect();
        days.sort_unstable();
        assert_eq!(days, [3, 4, 5, 6, 7, 8, 9]);
    }
}
