//! A copy of an engine's files with one image. Copying them to a new host takes much less CPU
//! time than `docker load`.

use std::path::{Path, PathBuf};

use super::command::{binary, run};
use super::names::HostNames;
use crate::images::digest;

/// Where the classic image store keeps images, in the engine's data directory.
const FOLDERS: [&str; 2] = ["image", "overlay2"];

#[derive(Debug)]
pub(super) struct ImageCache {
    folder: PathBuf,
}

impl ImageCache {
    /// For an image in the format of `docker save`. All test processes share the cache.
    pub(super) fn of(archive: &[u8]) -> ImageCache {
        let name = format!("image-{}", digest(archive));
        ImageCache {
            folder: binary("labhost").with_file_name(name),
        }
    }

    pub(super) fn is_filled(&self) -> bool {
        self.folder.exists()
    }

    /// From a host that has loaded the image and done nothing else. The cache stays empty if the
    /// engine has another image store.
    pub(super) fn fill(&self, host: &HostNames) {
        if FOLDERS
            .iter()
            .all(|it| host.engine_folder().join(it).exists())
        {
            let copy = tempfile::tempdir_in(self.folder.parent().expect("it is in a folder"));
            let copy = copy.expect("the test can write to the folder of its programs");
            copy_folders(&host.engine_folder(), copy.path());
            // Fails if another test was faster.
            drop(std::fs::rename(copy.path(), &self.folder));
        }
    }

    /// Before the host's first boot.
    pub(super) fn copy_to(&self, host: &HostNames) {
        std::fs::create_dir_all(host.engine_folder()).expect("the lab's folder is writable");
        copy_folders(&self.folder, &host.engine_folder());
    }
}

fn copy_folders(from: &Path, to: &Path) {
    let [first, second] = FOLDERS.map(|it| from.join(it).display().to_string());
    run(&["cp", "-a", &first, &second, &to.display().to_string()]).ok();
}
