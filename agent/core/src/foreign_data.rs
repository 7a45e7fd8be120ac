//! Data from another node is not trusted: no mount may lead out of it.
//!
//! A task mounts `/srv/app`, and also `/srv/app/public`. A hostile worker replaces `public` by a
//! symlink to `/var/lib/skep`. After a failover, Docker would follow that on the new primary, and
//! the task would serve the keys of a manager.
//!
//! Symlinks as such are harmless, because a container resolves them within its own root. Only those
//! on the way to the source of a mount count.

use common::container::{ContainerSpec, Mount};
use std::fmt;
use std::path::{Component, Path, PathBuf};

/// Linux gives up after this many symlinks in one path.
const SYMLINKS_MAX: usize = 40;

/// What [`find_escape`] asks about a node's files. Only the last name of a path can be a symlink.
pub trait Files {
    type Error;

    /// Returns `None` if the path is missing, or is no symlink.
    fn symlink_target(&self, path: &Path) -> Result<Option<PathBuf>, Self::Error>;

    /// Whether a move, a failover or a restore has put data at exactly this path.
    fn is_foreign(&self, path: &Path) -> Result<bool, Self::Error>;
}

/// A symlink that has come with data from another node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForeignSymlink {
    pub path: PathBuf,
    /// The top folder of that data.
    pub data: PathBuf,
}

/// Returns the paths on the node that Docker resolves when it starts the container.
pub fn mount_sources(spec: &ContainerSpec) -> Vec<String> {
    let sources = spec.mounts.iter().filter_map(Mount::host_path);
    sources.map(str::to_owned).collect()
}

/// Resolves the source of a mount as the kernel does. Returns the symlink through which it leaves
/// foreign data, if it does.
///
/// A missing name counts as a folder, because Docker may create it.
pub fn find_escape<F: Files>(files: &F, source: &Path) -> Result<Option<ForeignSymlink>, F::Error> {
    let mut resolved = PathBuf::new();
    let mut rest = source.to_owned();
    let mut foreign: Option<ForeignSymlink> = None;
    let mut followed = 0;

    while let Some(next) = step(&mut resolved, &rest) {
        rest = next;

        // An absolute symlink may come back through the folders above the data, and no others. In
        // `/proc`, for example, Docker would find something else than we do.
        if let Some(ForeignSymlink { data, .. }) = &foreign
            && !resolved.starts_with(data)
            && !data.starts_with(&resolved)
        {
            return Ok(foreign);
        }

        let Some(target) = files.symlink_target(&resolved)? else {
            continue;
        };
        if foreign.is_none() {
            foreign = as_foreign(files, &resolved)?;
        }

        followed += 1;
        if followed > SYMLINKS_MAX {
            return Ok(foreign);
        }
        resolved.pop();
        rest = target.join(rest);
    }

    Ok(foreign.filter(|it| !resolved.starts_with(&it.data)))
}

/// Applies the first component of `rest` to `resolved`, and returns the other ones.
fn step(resolved: &mut PathBuf, rest: &Path) -> Option<PathBuf> {
    let mut components = rest.components();

    match components.next()? {
        Component::CurDir | Component::Prefix(_) => {}
        Component::ParentDir => _ = resolved.pop(),
        name @ (Component::RootDir | Component::Normal(_)) => resolved.push(name),
    }
    Some(components.as_path().to_owned())
}

/// If foreign data lies within other foreign data, the outer one is the limit.
fn as_foreign<F: Files>(files: &F, symlink: &Path) -> Result<Option<ForeignSymlink>, F::Error> {
    let mut outermost = None;
    for folder in symlink.ancestors().skip(1) {
        if files.is_foreign(folder)? {
            outermost = Some(folder);
        }
    }

    Ok(outermost.map(|data| ForeignSymlink {
        path: symlink.to_owned(),
        data: data.to_owned(),
    }))
}

impl fmt::Display for ForeignSymlink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the symlink {} leads out of {}, which has come from another node or a backup: if you \
             have made it yourself, mount its target instead, and otherwise remove it",
            self.path.display(),
            self.data.display()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Symlinks with their targets. `/srv/app` has come from another node.
    struct Symlinks<'a>(&'a [(&'a str, &'a str)]);

    impl Files for Symlinks<'_> {
        type Error = !;

        fn symlink_target(&self, path: &Path) -> Result<Option<PathBuf>, !> {
            let found = self.0.iter().find(|(it, _)| Path::new(it) == path);
            Ok(found.map(|(_, target)| target.into()))
        }

        fn is_foreign(&self, path: &Path) -> Result<bool, !> {
            Ok(path == Path::new("/srv/app"))
        }
    }

    fn escapes(source: &str, symlinks: &[(&str, &str)]) -> bool {
        let Ok(escape) = find_escape(&Symlinks(symlinks), Path::new(source));
        escape.is_some()
    }

    #[test]
    fn a_foreign_symlink_must_end_within_its_data() {
        let targets = [
            ("releases/3", false),
            ("/srv/app/releases/3", false),
            ("../app/releases", false),
            (".", false),
            ("/var/lib/skep", true),
            ("/", true),
            ("..", true),
            ("../application", true),
            ("releases/../../other", true),
            ("/proc/self/cwd/../../../srv/app", true),
            ("public", true),
        ];

        for (target, expected) in targets {
            let symlinks = [("/srv/app/public", target)];
            assert_eq!(escapes("/srv/app/public", &symlinks), expected, "{target}");
            assert_eq!(
                escapes("/srv/app/public/new/", &symlinks),
                expected,
                "{target}"
            );
            assert!(!escapes("/srv/app", &symlinks), "{target}");
        }
    }

    #[test]
    fn all_symlinks_on_the_way_count() {
        let chain = [("/srv/app/public", "next"), ("/srv/app/next", "/etc")];
        assert!(escapes("/srv/app/public", &chain));

        let from_outside = [("/www", "srv/app"), ("/srv/app/public", "/etc")];
        assert!(escapes("/www/public", &from_outside));

        let parent_of_target = [("/srv/app/public", "here/.."), ("/srv/app/here", ".")];
        assert!(escapes("/srv/app/public", &parent_of_target));
    }

    #[test]
    fn the_owners_symlinks_lead_anywhere() {
        assert!(!escapes("/srv/photos/2026", &[("/srv/photos", "/mnt/usb")]));
        assert!(!escapes("/srv/app/public", &[("/srv/app", "/mnt/usb")]));
    }
}
