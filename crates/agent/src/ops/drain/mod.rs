//! `drain` returns when it is true: every member has followed what this host says of its work.
//!
//! A host and its services take work or not, and it says so in its tags. A member has followed when its files are written, their
//! service has read them, and its DNS answers accordingly. `asking` is the side of the host, which calls each live member;
//! `answering` that of the members. Both use [`Announcement`], because the host has files of its own as well.
//!
//! Invariant: no member says that it has followed before it has.

mod barrier;
mod responder;

use self::barrier::Barrier;
use self::responder::Responder;
use crate::cx::Cx;
use crate::features::dns::Dns;
use crate::features::files::Files;
use crate::model::service::SERVICES;
use crate::model::tags::UNAVAILABLE_TAG;
use villein_core::member::Member;
use villein_core::text::Text;

/// Both sides of this agent.
#[derive(Debug, Default)]
pub(crate) struct DrainBarrier {
    pub(crate) barrier: Barrier,
    pub(crate) responder: Responder,
}

/// The tags [`UNAVAILABLE_TAG`] and [`SERVICES`] of a host.
type HealthTags = [Option<Text>; 2];

fn health_tags(member: &Member) -> HealthTags {
    [UNAVAILABLE_TAG, SERVICES].map(|name| member.tags.get(name.as_bytes()).cloned())
}

/// What a host says of its work, and how far this agent has followed.
#[derive(Debug)]
struct Announcement {
    node: Text,
    tags: HealthTags,
    /// State of the member table in which this agent knew it first.
    known: Option<u64>,
}

impl Announcement {
    fn new(node: Text, said: HealthTags) -> Announcement {
        Announcement { node, tags: said, known: None }
    }

    /// Why this agent has not followed yet; `None` if it has.
    fn blocker(&mut self, follower: &mut Files, names: &mut Dns, cx: &Cx<'_>) -> Option<String> {
        let member = cx.node.member(&self.node);
        let Some(member) = member.filter(|member| health_tags(member) == self.tags) else {
            self.known = None;
            return Some("has not heard of it yet".to_owned());
        };
        let known = *self.known.get_or_insert_with(|| {
            names.renew(cx);
            follower.hurry(&member, cx);
            cx.node.changes()
        });
        follower.blocker(&member, known, cx)
    }
}
