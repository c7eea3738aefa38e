//! The services of all members: how they are announced, and the one view of them.
//!
//! A host announces the services of its configuration in the tag [`SERVICES`], which Serf and all releases carry. All other
//! instances travel in the catalog. A [`Provider`] joins the two for one host, and [`Services`] has all hosts.

pub mod changes;
pub mod check_state;
pub mod consul_check;
pub mod counts;
pub mod endpoint;
pub mod external;
mod health;
mod instance;
pub mod job;
mod name;
pub mod provider;
pub mod retirement;
pub mod sites;
mod tag;
pub mod testing;
pub mod twin;
mod view;

pub use self::health::Health;
pub use self::instance::Instance;
pub use self::name::ServiceName;
pub use self::provider::Provider;
pub use self::tag::{SERVICES, Service, State, is_name, read, write};
pub use self::view::Services;

use crate::out_of_service::{self, Reason};
use villein_core::member::{Status, Tags};
use villein_rpc::response::Member;

/// The services of a member with these tags.
pub fn of(tags: &Tags) -> Vec<Service> {
    tags.get(SERVICES.as_bytes()).map_or_default(|tag| read(tag))
}

/// The member as the host of its service with this name; `None` if it has none.
pub fn host_of(member: &Member, name: &[u8]) -> Option<Member> {
    Some(of(&member.tags).iter().find(|service| ServiceName(&service.name).is(name))?.on(member))
}

impl Service {
    /// The member as an instance of this service: with its port and the tags of both, and in service only if both are.
    pub fn on(&self, member: &Member) -> Member {
        let mut host = Member { port: self.port, ..member.clone() };
        host.tags.remove(SERVICES.as_bytes());
        host.tags.extend(self.tags.clone());
        host.tags.insert("port".into(), self.port.to_string().into());
        // The record keeps the status of its member, so the tag must not depend on it.
        let of_host = Health::of_host(Status::Alive, &host.tags);
        let why = match of_host.with(self.state) {
            health if health == of_host => None,
            Health::Drained => Some("drained".to_owned()),
            _ => self.state.reason().map(|why| format!("service {} {why}", self.name)),
        };
        if let Some(why) = why {
            out_of_service::mark(&mut host.tags, Reason::Other(&why));
        }
        host
    }
}
