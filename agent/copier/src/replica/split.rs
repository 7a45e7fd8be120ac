//! Moves some volumes of a point into a replica of their own, which needs no further space.
//!
//! That keeps what a source has lost, while the other volumes of the group go on without a new
//! copy. The new replica gets hard links to the objects, and is durable before this one drops them.
//!
//! A volume inside another one is copied instead, because its objects stay in this replica.

use super::error::ReplicaError;
use super::{Replica, layout, record, tree};
use crate::Census;
use crate::format::entry::{Content, InnerVolume, Kind, Manifest, ObjectId, Root};
use crate::sender::source::FILE_SUFFIX;
use serde_bytes::ByteBuf;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::Path;

impl Replica {
    /// Moves volumes into a replica in `folder`, and returns that. `new_names` has their names
    /// there, by their names here. Here they become empty, and without others there is no point.
    ///
    /// After a crash, call this again before the replica receives anything.
    pub fn split_off(
        mut self,
        new_names: &BTreeMap<String, String>,
        folder: &Path,
    ) -> Result<Replica, ReplicaError> {
        let mut other = Replica::open(folder)?;
        let Some(manifest) = self.store.manifest.clone() else {
            return Ok(other);
        };

        if other.point().is_none() {
            other = self.share_with(other, &manifest, new_names)?;
        }
        if other.point() != Some(manifest.point) {
            return Ok(other);
        }

        let is_leaving = |it: &Root| new_names.contains_key(&it.volume_name());
        if manifest
            .roots
            .iter()
            .all(|it| is_leaving(it) || it.is_split_off())
        {
            self.store.disk.remove(layout::POINT)?;
            self.store.disk.sync(".")?;
            Replica::recover(self.store.disk)?;
            return Ok(other);
        }

        let mut roots = manifest.roots;
        let free_objects = (self.store.next_object().0..).map(ObjectId);
        for (root, object) in roots
            .iter_mut()
            .filter(|it| is_leaving(it))
            .zip(free_objects)
        {
            root.entry.kind = Kind::Folder(Content {
                object,
                size_bytes: 0,
            });
            root.census = Census::default();
            root.mark_split_off();
            root.inner.clear();
        }
        for root in &mut roots {
            root.inner
                .retain(|it| !new_names.contains_key(&it.entry.display_name()));
        }
        self.commit(manifest.point.time_ms, manifest.generation, roots)?;
        Ok(other)
    }

    /// Gives the volumes to `other`, which has no point yet.
    fn share_with(
        &self,
        other: Replica,
        manifest: &Manifest,
        new_names: &BTreeMap<String, String>,
    ) -> Result<Replica, ReplicaError> {
        let mut leaving = Vec::new();
        for mut root in manifest.roots.iter().cloned() {
            let Some(name) = new_names.get(&root.volume_name()) else {
                continue;
            };

            let is_file = root.entry.name.ends_with(FILE_SUFFIX.as_bytes());
            let suffix = if is_file { FILE_SUFFIX } else { "" };
            root.entry.name = ByteBuf::from(format!("{name}{suffix}"));
            root.inner.clear();
            leaving.push(root);
        }

        let mut copied = Vec::new();
        for outer in &manifest.roots {
            for InnerVolume { mut entry, census } in outer.inner.iter().cloned() {
                let Some(name) = new_names.get(&entry.display_name()) else {
                    continue;
                };
                entry.name = ByteBuf::from(name.as_bytes());
                copied.push(Root {
                    entry,
                    origin: outer.origin,
                    census,
                    inner: Vec::new(),
                });
            }
        }

        let disk = other.store.disk;

        for id in tree::walk(&self.store, &leaving, |_| Ok(()))?.into_keys() {
            let from = self.store.disk.path(&layout::object(id));
            let to = disk.path(&layout::object(id));
            fs::hard_link(from, &to).map_err(|it| ReplicaError::disk(&to, it))?;
        }

        for id in tree::walk(&self.store, &copied, |_| Ok(()))?.into_keys() {
            let from = self.store.disk.path(&layout::object(id));
            let to = disk.path(&layout::object(id));
            copy_to_new_file(&from, &to).map_err(|it| ReplicaError::disk(&to, it))?;
        }

        let manifest = Manifest {
            roots: [leaving, copied].concat(),
            ..manifest.clone()
        };
        record::write(&disk, layout::NEXT_POINT, &manifest)?;
        disk.sync_file_system()?;
        disk.rename(layout::NEXT_POINT, layout::POINT)?;
        disk.sync(".")?;
        Replica::recover(disk)
    }
}

/// Fails if `to` exists, which could be a hard link to `from`.
fn copy_to_new_file(from: &Path, to: &Path) -> io::Result<()> {
    io::copy(&mut File::open(from)?, &mut File::create_new(to)?).map(drop)
}
