//! A copy of an engine's files with one image. Copying them to a new host takes much less CPU
//! time than `docker load`.

use std::path::{Path, PathBuf};

use super::Engine;
use super::command::{binary, run};
use super::names::HostNames;
use crate::images::digest;

#[derive(Debug)]
pub(super) struct ImageCache {
    folder: PathBuf,
    /// The folders of the image store, in the engine's data directory.
    store: &'static [&'static str],
}

impl ImageCache {
    /// For an image in the format of `docker save`. All test processes share the cache.
    pub(super) fn of(archive: &[u8], engine: Engine) -> ImageCache {
        let name = format!("image-{engine:?}-{}", digest(archive));
        let store: &[&str] = match engine {
            Engine::Newest => &["containerd"],
            Engine::ClassicStore | Engine::Installed | Engine::Linux32 => &["image", "overlay2"],
        };

        ImageCache {
            folder: binary("labhost").with_file_name(name),
            store,
        }
    }

    pub(super) fn is_filled(&self) -> bool {
        self.folder.exists()
    }

    /// From a host that has loaded the image and done nothing else. The cache stays empty if the
    /// engine has another image store.
    pub(super) fn fill(&self, host: &HostNames) {
        if self
            .store
            .iter()
            .all(|it| host.engine_folder().join(it).exists())
        {
            let copy = tempfile::tempdir_in(self.folder.parent().expect("it is in a folder"));
            let copy = copy.expect("the test can write to the folder of its programs");
            self.copy_store(&host.engine_folder(), copy.path());
            // Fails if another test was faster.
            drop(std::fs::rename(copy.path(), &self.folder));
        }
    }

    /// Before the host's first boot.
    pub(super) fn copy_to(&self, host: &HostNames) {
        std::fs::create_dir_all(host.engine_folder()).expect("the lab's folder is writable");
        self.copy_store(&self.folder, &host.engine_folder());
    }

    fn copy_store(&self, from: &Path, to: &Path) {
        for folder in self.store {
            let [from, to] = [&from.join(folder), to].map(|it| it.display().to_string());
            run(&["cp", "-a", &from, &to]).ok();
        }
    }
}
