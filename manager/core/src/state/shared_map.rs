//! An ordered map whose clones share their memory (copy-on-write). Managers publish a clone of the
//! state after each log entry, so a clone must not cost more with many tasks.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A change copies one chunk. The first one after a clone also copies the list of chunks.
const CHUNK_ENTRIES_MAX: usize = 64;

#[derive(Debug, Clone)]
pub(crate) struct SharedMap<K, V> {
    chunks: Arc<Vec<Chunk<K, V>>>,
    len: usize,
}

/// Sorted entries, at least one.
#[derive(Debug, Clone)]
struct Chunk<K, V> {
    /// Lower keys are in earlier chunks, unless this is the first one.
    lower_bound: K,
    entries: Arc<Vec<(K, V)>>,
}

impl<K, V> SharedMap<K, V> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &(K, V)> {
        self.chunks.iter().flat_map(|it| it.entries.iter())
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }
}

impl<K: Ord + Clone, V: Clone> SharedMap<K, V> {
    pub(crate) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let (chunk, position) = self.find(key);
        Some(&self.chunks.get(chunk)?.entries[position.ok()?].1)
    }

    pub(crate) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let (chunk, Ok(position)) = self.find(key) else {
            return None;
        };
        Some(&mut self.entries_mut(chunk)[position].1)
    }

    pub(crate) fn get_or_default(&mut self, key: K) -> &mut V
    where
        V: Default,
    {
        if let (chunk, Ok(position)) = self.find(&key) {
            return &mut self.entries_mut(chunk)[position].1;
        }
        self.insert(key.clone(), V::default());
        self.get_mut(&key).expect("it was inserted")
    }

    /// Returns the previous value.
    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        if self.chunks.is_empty() {
            let first = Chunk {
                lower_bound: key.clone(),
                entries: Arc::default(),
            };
            self.chunks = Arc::new(vec![first]);
        }

        let (chunk, position) = self.find(&key);
        let entries = self.entries_mut(chunk);
        match position {
            Ok(position) => return Some(std::mem::replace(&mut entries[position].1, value)),
            Err(position) => entries.insert(position, (key, value)),
        }

        if entries.len() > CHUNK_ENTRIES_MAX {
            let upper = entries.split_off(CHUNK_ENTRIES_MAX / 2);
            entries.shrink_to_fit();
            let upper = Chunk {
                lower_bound: upper[0].0.clone(),
                entries: Arc::new(upper),
            };
            Arc::make_mut(&mut self.chunks).insert(chunk + 1, upper);
        }
        self.len += 1;
        None
    }

    pub(crate) fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let (chunk, Ok(position)) = self.find(key) else {
            return None;
        };

        let (_, value) = self.entries_mut(chunk).remove(position);
        if self.chunks[chunk].entries.is_empty() {
            Arc::make_mut(&mut self.chunks).remove(chunk);
        }
        self.len -= 1;
        Some(value)
    }

    /// Removes the entry if `is_unused` returns true. That function may change the value.
    pub(crate) fn remove_if(&mut self, key: &K, is_unused: impl FnOnce(&mut V) -> bool) {
        if self.get_mut(key).is_some_and(is_unused) {
            self.remove(key);
        }
    }

    /// Returns the chunk for the key, and its position there. As with a binary search, `Err` is the
    /// position at which it would be inserted.
    fn find<Q: Ord + ?Sized>(&self, key: &Q) -> (usize, Result<usize, usize>)
    where
        K: Borrow<Q>,
    {
        let Some((_, others)) = self.chunks.split_first() else {
            return (0, Err(0));
        };
        let chunk = others.partition_point(|it| it.lower_bound.borrow() <= key);

        // A linear search, because a binary one would wait for one cache miss after another.
        let entries = &self.chunks[chunk].entries;
        match entries.iter().position(|(it, _)| it.borrow() >= key) {
            Some(position) if entries[position].0.borrow() == key => (chunk, Ok(position)),
            position => (chunk, Err(position.unwrap_or(entries.len()))),
        }
    }

    fn entries_mut(&mut self, chunk: usize) -> &mut Vec<(K, V)> {
        let entries = &mut Arc::make_mut(&mut self.chunks)[chunk].entries;
        if Arc::get_mut(entries).is_none() {
            // The copy has room for one more, because a full `Vec` would double its size.
            let mut copy = Vec::with_capacity(entries.len() + 1);
            copy.extend_from_slice(entries);
            *entries = Arc::new(copy);
        }
        Arc::make_mut(entries)
    }
}

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        SharedMap {
            chunks: Arc::default(),
            len: 0,
        }
    }
}

/// The sizes of the chunks depend on the history, and do not count.
impl<K: PartialEq, V: PartialEq> PartialEq for SharedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<K: Serialize, V: Serialize> Serialize for SharedMap<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serialize_entries(
            serializer,
            self.len,
            self.iter().map(|(key, value)| (key, value)),
        )
    }
}

/// Serializes a map of known length. Without the length, the serializer would buffer all entries.
pub(super) fn serialize_entries<S: Serializer>(
    serializer: S,
    len: usize,
    entries: impl Iterator<Item = (impl Serialize, impl Serialize)>,
) -> Result<S::Ok, S::Error> {
    use serde::ser::SerializeMap as _;
    let mut map = serializer.serialize_map(Some(len))?;
    for (key, value) in entries {
        map.serialize_entry(&key, &value)?;
    }
    map.end()
}

impl<'de, K, V> Deserialize<'de> for SharedMap<K, V>
where
    K: Deserialize<'de> + Ord + Clone,
    V: Deserialize<'de> + Clone,
{
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut map = SharedMap::default();
        for (key, value) in BTreeMap::deserialize(deserializer)? {
            map.insert(key, value);
        }
        Ok(map)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use common::IdGen;

    /// Grows to many chunks and shrinks to none, several times.
    #[test]
    fn it_behaves_like_a_btree_map_and_clones_do_not_change() {
        let mut map = SharedMap::default();
        let mut model = BTreeMap::new();
        let mut random = IdGen::from_seed(1);
        let mut clones = Vec::new();
        for step in 0..60_000_u64 {
            let key = random.below(1_000);
            match (step / 10_000 % 2, step % 4) {
                (0, 0) => *map.get_or_default(key) += 1,
                (0, 1 | 2) => assert_eq!(map.insert(key, step), model.insert(key, step)),
                (_, _) => assert_eq!(map.remove(&key), model.remove(&key)),
            }
            if (step / 10_000 % 2, step % 4) == (0, 0) {
                *model.entry(key).or_default() += 1;
            }
            assert_eq!((map.get(&key), map.len()), (model.get(&key), model.len()));
            if step % 500 == 0 {
                clones.push((map.clone(), model.clone()));
            }
        }
        for (map, model) in clones {
            assert!(map.iter().copied().eq(model));
            let json = serde_json::to_string(&map).unwrap();
            assert_eq!(
                serde_json::from_str::<SharedMap<u64, u64>>(&json).unwrap(),
                map
            );
        }
    }
}
