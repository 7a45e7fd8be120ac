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

/// Their passphrase is the unlock key. Without autolock they have none, like the database.
pub async fn write_daily(feed: Feed, folder: PathBuf, keys: KeyFiles) {
    tokio::time::sleep(FIRST_AFTER).await;
    loop {
        let state = feed.state();
        if state.cluster().is_some()
            && let Err(error) = write(&state, &folder, keys.unlock_key().as_ref())
        {
            tracing::warn!(%error, folder = %folder.display(), "cannot write the daily backup");
        }
        drop(state);
        tokio::time::sleep(DAY).await;
    }
}

/// The name is the time of the last change, so an idle cluster writes nothing.
fn write(state: &State, folder: &Path, passphrase: Option<&Secret>) -> io::Result<()> {
    let name = format!(
        "daily-{:.19}.backup",
        rfc3339(state.clock().wall).replace(':', "-")
    );
    let path = folder.join(name);
    if path.exists() {
        return Ok(());
    }
    let file = encode(state).and_then(|it| run_blocking(|| backup_file::pack(&it, passphrase)));
    fs::create_dir_all(folder)?;
    files::write_atomic(&path, &file.map_err(io::Error::other)?)?;
    let mut others: Vec<PathBuf> = daily_files(folder)?.filter(|it| *it != path).collect();
    others.sort();
    others
        .iter()
        .rev()
        .skip(KEPT - 1)
        .try_for_each(fs::remove_file)
}

/// Also encrypts files that an interrupted call has left out. Skips those that `old` does not open.
pub fn change_passphrase(
    folder: &Path,
    old: Option<&Secret>,
    new: Option<&Secret>,
) -> io::Result<()> {
    if old.or(new).is_none() {
        return Ok(());
    }
    for path in files::if_exists(daily_files(folder))?.into_iter().flatten() {
        let file = fs::read(&path)?;
        if old == new && backup_file::is_encrypted(&file) {
            continue;
        }
        let Ok(state) = run_blocking(|| backup_file::unpack(&file, old)) else {
            continue;
        };
        let file = run_blocking(|| backup_file::pack(&state, new)).map_err(io::Error::other)?;
        files::write_and_shred(&path, &file)?;
    }
    Ok(())
}

fn daily_files(folder: &Path) -> io::Result<impl Iterator<Item = PathBuf>> {
    let entries: Vec<_> = fs::read_dir(folder)?.flatten().collect();
    let daily = entries
        .into_iter()
        .filter(|it| it.file_name().to_string_lossy().starts_with("daily-"));
    Ok(daily
        .map(|it| it.path())
        .filter(|it| it.extension().is_some_and(|it| it == "backup")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use common::{Stamp, Version, WallTime};
    use manager_core::state::change::{Atomicity, Batch};

    #[test]
    fn the_newest_backups_are_kept() {
        let (folder, mut state) = (tempfile::tempdir().unwrap(), State::default());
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
