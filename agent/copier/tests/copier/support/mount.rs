//! Small file systems that are unmounted at the end of a test.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

pub(crate) struct Mount {
    pub(crate) path: PathBuf,
}

impl Mount {
    /// Creates ext4 in an image of 4 MiB, of which about 2.8 MiB are free.
    pub(crate) fn new_ext4(image: &Path, inodes: u32) -> Self {
        File::create(image).unwrap().set_len(4 << 20).unwrap();
        run(Command::new("mkfs.ext4")
            .args(["-q", "-m", "0", "-b", "1024", "-I", "256"])
            .args(["-E", "lazy_itable_init=0,lazy_journal_init=0"])
            .args(["-N", &inodes.to_string()])
            .arg(image));
        Self::ext4(image)
    }

    /// With these options, ext4 writes nothing early that a program has not synced.
    pub(crate) fn ext4(image: &Path) -> Self {
        let options = "loop,commit=600,noauto_da_alloc,noatime";
        Self::new("ext4", options, image, &image.with_extension("mounted"))
    }

    /// The image is sparse, and has the smallest size that XFS accepts.
    pub(crate) fn formatted(file_system: &str, image: &Path, path: &Path) -> Self {
        File::create(image).unwrap().set_len(300 << 20).unwrap();
        run(Command::new(format!("mkfs.{file_system}")).arg(image));
        Self::new(file_system, "loop", image, path)
    }

    pub(crate) fn in_memory(file_system: &str, path: &Path) -> Self {
        Self::new(file_system, "defaults", Path::new("none"), path)
    }

    fn new(file_system: &str, options: &str, source: &Path, path: &Path) -> Self {
        fs::create_dir_all(path).unwrap();
        run(Command::new("mount")
            .args(["-t", file_system, "-o", options])
            .args([source, path]));

        let path = path.to_owned();
        Self { path }
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        // After a failure, a thread may still have files open. The loop device goes with the mount.
        let unmounted = Command::new("umount")
            .arg("--lazy")
            .arg(&self.path)
            .status();
        assert!(std::thread::panicking() || unmounted.unwrap().success());
    }
}

fn run(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
}
