//! The place of one key in a map, which saves a second search.

use crate::map::{Position, SortedMap};

/// The place of a key.
pub enum Entry<'a, K, V> {
    /// The key has no value.
    Vacant(VacantEntry<'a, K, V>),
    /// The key has a value.
    Occupied(OccupiedEntry<'a, K, V>),
}

impl<'a, K, V> Entry<'a, K, V> {
    /// The key's value, which is set to `default` if there is none.
    pub fn or_insert(self, default: V) -> &'a mut V {
        self.or_insert_with(|| default)
    }

    /// The key's value, which `default` makes if there is none.
    pub fn or_insert_with(self, default: impl FnOnce() -> V) -> &'a mut V {
        match self {
            Entry::Vacant(entry) => entry.insert(default()),
            Entry::Occupied(entry) => entry.map.value_at(entry.at),
        }
    }

    /// The key's value, which `default` makes from the key if there is none.
    pub fn or_insert_with_key(self, default: impl FnOnce(&K) -> V) -> &'a mut V {
        match self {
            Entry::Vacant(entry) => {
                let value = default(&entry.key);
                entry.insert(value)
            }
            Entry::Occupied(entry) => entry.map.value_at(entry.at),
        }
    }

    /// The key's value, which is set to the type's default if there is none.
    pub fn or_default(self) -> &'a mut V
    where
        V: Default,
    {
        self.or_insert_with(V::default)
    }

    /// Changes the key's value, if there is one.
    #[must_use]
    pub fn and_modify(mut self, change: impl FnOnce(&mut V)) -> Self {
        if let Entry::Occupied(entry) = &mut self {
            change(entry.get_mut());
        }
        self
    }
}

/// The place of a key that has no value.
pub struct VacantEntry<'a, K, V> {
    pub(crate) map: &'a mut SortedMap<K, V>,
    pub(crate) at: Position,
    pub(crate) key: K,
}

impl<'a, K, V> VacantEntry<'a, K, V> {
    /// Gives the key a value.
    pub fn insert(self, value: V) -> &'a mut V {
        self.map.insert_at(self.at, self.key, value)
    }
}

/// The place of a key that has a value.
pub struct OccupiedEntry<'a, K, V> {
    pub(crate) map: &'a mut SortedMap<K, V>,
    pub(crate) at: Position,
}

impl<K, V> OccupiedEntry<'_, K, V> {
    /// The stored key.
    pub fn key(&self) -> &K {
        &self.map.at(self.at).0
    }

    /// The value.
    pub fn get(&self) -> &V {
        &self.map.at(self.at).1
    }

    /// The mutable value.
    pub fn get_mut(&mut self) -> &mut V {
        self.map.value_at(self.at)
    }

    /// Removes the entry, and returns its value.
    pub fn remove(self) -> V {
        self.remove_entry().1
    }

    /// Removes the entry, and returns it.
    pub fn remove_entry(self) -> (K, V) {
        self.map.remove_at(self.at)
    }
}
