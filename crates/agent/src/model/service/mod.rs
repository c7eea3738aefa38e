//! The services of all members: how they are announced, and how a member appears as an instance of one.
//!
//! A host announces the services of its configuration in the tag [`SERVICES`], which Serf and all releases carry. All other
//! instances travel in the catalog; [`endpoint`] joins the two.

pub(crate) mod changes;
pub(crate) mod endpoint;
pub(crate) mod instance;
mod tag;
pub(crate) mod terms;

pub use self::tag::{SERVICES, Service, State, is_name, read, write};

use crate::model::drain::is_drain;
use crate::model::tags::UNAVAILABLE_TAG;
use villein_core::member::Tags;
use villein_rpc::response::Member;

/// The services of a member with these tags.
pub fn of(tags: &Tags) -> Vec<Service> {
    tags.get(SERVICES.as_bytes()).map(|tag| read(tag)).unwrap_or_default()
}

/// The member as the host of its service with this name; `None` if it has none.
pub fn host_of(member: &Member, name: &[u8]) -> Option<Member> {
    Some(of(&member.tags).iter().find(|service| service.name.as_bytes() == name)?.on(member))
}

impl Service {
    /// The member as an instance of this service: with its port and the tags of both, and in service only if both are.
    pub fn on(&self, member: &Member) -> Member {
        let mut host = Member { port: self.port, ..member.clone() };
        host.tags.remove(SERVICES.as_bytes());
        host.tags.extend(self.tags.clone());
        host.tags.insert("port".into(), self.port.to_string().into());
        let is_drained =
            host.tags.get(UNAVAILABLE_TAG.as_bytes()).is_some_and(|why| is_drain(&why.to_string()));
        match self.state.reason() {
            Some(_) if self.state == State::Drained && !is_drained => {
                drop(host.tags.insert(UNAVAILABLE_TAG.into(), "drained".into()));
            }
            Some(why) => drop(
                host.tags
                    .entry(UNAVAILABLE_TAG.into())
                    .or_insert_with(|| format!("service {} {why}", self.name).into()),
            ),
            None => {}
        }
        host
    }
}
