//! One host's instances, and the changes between two states of them.
//!
//! The catalog gives no meaning to names or tags, and knows only two of the states. Invariant: a [`List`] is sorted by ID, has
//! no ID twice, and is within the limits of a host.

use crate::limits::{HOST_INSTANCE_BYTES, HOST_INSTANCES};
use crate::member::Tags;
use crate::text::Text;
use crate::wire::native;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::{Add, Sub};
use std::sync::Arc;
use xxhash_rust::xxh64::xxh64;

/// The states of an instance that is in service, and of one without a check result (native.md 13).
const HEALTHY: u8 = b'+';
const UNKNOWN: u8 = b'?';

/// An instance of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instance {
    /// Unique on its host.
    pub id: Text,
    /// Name and tags of its service.
    pub definition: Definition,
    /// Its own address; `None` for that of its host.
    pub address: Option<IpAddr>,
    /// Its port.
    pub port: u16,
    /// Its health, in the application's encoding.
    pub state: u8,
}

/// The name and the tags of a service. They stay encoded, and replicas share one copy.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Definition(Arc<[u8]>);

impl Definition {
    /// Encodes a name and tags.
    pub fn new(service: &[u8], tags: &Tags) -> Definition {
        let mut bytes = Vec::new();
        native::append(&(service, tags), &mut bytes);
        Definition(bytes.into())
    }

    /// Name of the service; empty if a peer has sent garbage.
    pub fn service(&self) -> &[u8] {
        postcard::from_bytes(&self.0).unwrap_or_default()
    }

    /// Whether it has a tag with this name. Unlike [`tags`](Definition::tags), it allocates nothing.
    pub fn has_tag(&self, name: &[u8]) -> bool {
        let Ok(((_, count), mut rest)) = postcard::take_from_bytes::<(&[u8], usize)>(&self.0) else {
            return false;
        };

        for _ in 0..count {
            match postcard::take_from_bytes::<(&[u8], &[u8])>(rest) {
                Ok(((found, _), _)) if found == name => return true,
                Ok((_, after)) => rest = after,
                Err(_) => break,
            }
        }
        false
    }

    /// The tags; none if a peer has sent garbage.
    pub fn tags(&self) -> Tags {
        postcard::from_bytes::<(&[u8], Tags)>(&self.0).map_or_default(|(_, tags)| tags)
    }
}

impl Serialize for Definition {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Definition {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Definition, D::Error> {
        <&[u8]>::deserialize(deserializer).map(|bytes| Definition(bytes.into()))
    }
}

/// An amount of instances.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    /// Their number.
    pub instances: usize,
    /// Length of their encodings.
    pub bytes: usize,
}

impl Size {
    /// What one host may announce.
    pub const HOST: Size = Size { instances: HOST_INSTANCES, bytes: HOST_INSTANCE_BYTES };

    /// The size of one instance. It does not depend on the state.
    pub fn of(instance: &Instance) -> Size {
        let mut bytes = Vec::new();
        native::append(instance, &mut bytes);
        Size { instances: 1, bytes: bytes.len() }
    }

    /// Whether neither amount exceeds that of the limit.
    pub fn fits(self, limit: Size) -> bool {
        self.instances <= limit.instances && self.bytes <= limit.bytes
    }
}

impl Add for Size {
    type Output = Size;

    fn add(self, other: Size) -> Size {
        Size { instances: self.instances + other.instances, bytes: self.bytes + other.bytes }
    }
}

impl Sub for Size {
    type Output = Size;

    fn sub(self, other: Size) -> Size {
        let instances = self.instances.saturating_sub(other.instances);
        Size { instances, bytes: self.bytes.saturating_sub(other.bytes) }
    }
}

/// The instances of one host. Clones share them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct List {
    hash: Hash,
    bytes: usize,
    instances: Arc<[Instance]>,
}

/// Identifies the contents of a list. An array, because postcard would spend ten bytes on a random integer.
pub(super) type Hash = [u8; 8];

/// One difference between two lists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Change {
    Put(Instance),
    Remove(Text),
    State(Text, u8),
}

impl List {
    /// Sorts instances into a list. `None` if an ID is there twice, or they exceed [`Size::HOST`].
    pub fn new(mut instances: Vec<Instance>) -> Option<List> {
        instances.sort_unstable_by(|one, other| one.id.cmp(&other.id));
        let mut bytes = Vec::new();
        for instance in &instances {
            native::append(instance, &mut bytes);
        }
        let is_valid = Size { instances: instances.len(), bytes: bytes.len() }.fits(Size::HOST)
            && instances.windows(2).all(|pair| pair[0].id != pair[1].id);
        let hash = xxh64(&bytes, 0).to_be_bytes();
        is_valid.then(|| List { hash, bytes: bytes.len(), instances: instances.into() })
    }

    /// The instances, sorted by ID.
    pub fn instances(&self) -> &[Instance] {
        &self.instances
    }

    /// How much it holds.
    pub fn size(&self) -> Size {
        Size { instances: self.instances.len(), bytes: self.bytes }
    }

    /// The instances that `other` lacks, or has with any difference.
    pub fn beyond<'a>(&'a self, other: Option<&'a List>) -> impl Iterator<Item = &'a Instance> {
        // Both lists are sorted, so one pass over them is enough.
        let mut others = other.map_or_default(List::instances).iter().peekable();
        self.instances.iter().filter(move |&one| {
            while let Some(other) = others.next_if(|other| other.id <= one.id) {
                if other == one {
                    return false;
                }
            }
            true
        })
    }

    pub(super) fn hash(&self) -> Hash {
        self.hash
    }

    /// This list with the health of its healthy instances unknown; `None` if it has none.
    pub(super) fn out_of_service(&self) -> Option<List> {
        let mut instances = self.instances.to_vec();
        instances.iter_mut().filter(|one| one.state == HEALTHY).for_each(|one| one.state = UNKNOWN);
        List::new(instances).filter(|list| list.hash != self.hash)
    }

    fn get(&self, id: &Text) -> Option<&Instance> {
        Some(&self.instances[self.instances.binary_search_by(|instance| instance.id.cmp(id)).ok()?])
    }

    /// The changes that turn this list into `new`.
    pub(super) fn diff(&self, new: &List) -> Vec<Change> {
        let removed = self.beyond(Some(new)).filter(|old| new.get(&old.id).is_none());
        let changed = new.beyond(Some(self)).map(|instance| match self.get(&instance.id) {
            Some(old) if Instance { state: instance.state, ..old.clone() } == *instance => {
                Change::State(instance.id.clone(), instance.state)
            }
            _ => Change::Put(instance.clone()),
        });
        removed.map(|old| Change::Remove(old.id.clone())).chain(changed).collect()
    }

    /// This list after the changes; `None` if they do not fit it.
    pub(super) fn apply(&self, changes: &[Change]) -> Option<List> {
        let mut all: BTreeMap<&Text, Instance> =
            self.instances.iter().map(|old| (&old.id, old.clone())).collect();
        for change in changes {
            match change {
                Change::Put(instance) => drop(all.insert(&instance.id, instance.clone())),
                Change::Remove(id) => drop(all.remove(id)?),
                Change::State(id, state) => all.get_mut(id)?.state = *state,
            }
        }
        List::new(all.into_values().collect())
    }
}

impl Default for List {
    fn default() -> List {
        List::new(Vec::new()).expect("an empty list is valid")
    }
}

impl Serialize for List {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.instances().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for List {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<List, D::Error> {
        List::new(Vec::deserialize(deserializer)?).ok_or_else(|| serde::de::Error::custom("invalid list"))
    }
}

/// The definitions that are in use, each once.
#[derive(Debug, Default)]
pub(super) struct Pool {
    definitions: BTreeSet<Definition>,
    /// Their number after the last sweep.
    swept: usize,
}

impl Pool {
    /// Makes a list use the copies that are here already.
    pub(super) fn share(&mut self, list: &mut List) {
        for Instance { definition, .. } in Arc::make_mut(&mut list.instances) {
            match self.definitions.get(definition) {
                Some(known) => *definition = known.clone(),
                None => drop(self.definitions.insert(definition.clone())),
            }
        }
        // A sweep is paid for by the growth since the last one.
        if self.definitions.len() > self.swept + self.swept / 4 + HOST_INSTANCES {
            self.definitions.retain(|definition| Arc::strong_count(&definition.0) > 1);
            self.swept = self.definitions.len();
        }
    }
}
