//! Twins: registrations of one service at the same address and port, which only the Consul API tells apart (catalog.md 1).
//!
//! The list has one ordinary entry that stands for them all, and one for each twin. The ID of the latter is invalid, so every
//! other reader skips it, in all releases. Invariant: the ordinary entry keeps its ID while any twin exists, unless a
//! registration elsewhere takes that ID.

use super::consul_check::ID_TAG;
use super::endpoint::{Endpoint, is_id};
use serde::{Deserialize, Serialize};
use villein_core::catalog::{Instance, List};

/// The ID of a twin's own entry is `=INSTANCE/ID`.
const MARK: u8 = b'=';
const SEPARATOR: u8 = b'/';

/// The place of a registration among its twins. The state file has it as JSON, so fields keep their names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Twin {
    /// The ID of the one instance that they are elsewhere. It is that of the first of them, which may be gone, but never
    /// that of a registration outside them.
    pub instance: String,
    /// A later one has a higher number.
    pub order: u64,
}

impl Twin {
    /// The place of the first registration at its address.
    pub fn first(instance: &str) -> Twin {
        Twin { instance: instance.to_owned(), order: 0 }
    }

    /// The entry that only the Consul API reads.
    pub fn own_entry(&self, endpoint: Endpoint) -> Endpoint {
        let id = format!("{}{}{}{}", char::from(MARK), self.instance, char::from(SEPARATOR), endpoint.id);
        Endpoint { id, ..endpoint }
    }

    /// The entry for all other readers, while this twin speaks for the instance.
    pub fn shared_entry(&self, mut endpoint: Endpoint) -> Endpoint {
        // The Consul API of earlier releases shows this entry, and must not give it the ID of another registration.
        if endpoint.id != self.instance {
            endpoint.service.tags.entry(ID_TAG.into()).or_insert_with(|| endpoint.id.as_str().into());
        }
        Endpoint { id: self.instance.clone(), sent_address: None, ..endpoint }
    }
}

/// The ID of the registration, if this is the valid ID of a twin's entry.
pub(super) fn registration_id(entry_id: &[u8]) -> Option<&[u8]> {
    let rest = entry_id.strip_prefix(&[MARK])?;
    let at = rest.iter().position(|byte| *byte == SEPARATOR)?;
    Some(&rest[at + 1..]).filter(|id| is_id(id))
}

/// The entries of all twins in a list.
pub(super) fn all_in(list: &List) -> &[Instance] {
    with_prefix(list.instances(), &[MARK])
}

/// Those among them that belong to the instance with this ID.
pub(super) fn of_instance<'a>(all: &'a [Instance], instance: &[u8]) -> &'a [Instance] {
    if all.is_empty() { all } else { with_prefix(all, &[&[MARK], instance, &[SEPARATOR]].concat()) }
}

fn with_prefix<'a>(sorted: &'a [Instance], prefix: &[u8]) -> &'a [Instance] {
    let rest = &sorted[sorted.partition_point(|entry| *entry.id < *prefix)..];
    &rest[..rest.partition_point(|entry| entry.id.starts_with(prefix))]
}

#[cfg(test)]
mod tests {
    use crate::service::testing::{provider, shown};

    #[test]
    fn twins_replace_their_instance_only_in_the_consul_api() {
        for (listed, elsewhere, in_consul) in [
            ("+web:a:80 !web:=a/b:80 +web:=a/c:80", "web:a healthy", "web:b unhealthy, web:c healthy"),
            (
                "+web:a:80 +web:ab:81 +web:=ab/c:81",
                "web:a healthy, web:ab healthy",
                "web:a healthy, web:c healthy",
            ),
            // A faulty host can send these.
            ("+web:=a/b:80", "", ""),
            (
                "+web:a:80 +db:=a/b:80 +web:=a/:80 +web:=a/b/c:80 +web:=a/d:80",
                "web:a healthy",
                "web:d healthy",
            ),
        ] {
            let host = provider("", listed);
            assert_eq!(
                (&*shown(host.all_instances()), &*shown(host.consul_instances())),
                (elsewhere, in_consul)
            );
        }
    }
}
