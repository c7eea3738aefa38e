//! `drain` returns when it is true: every member has followed what this host says of its work.
//!
//! A host and its services take work or not, and it says so in its tags. A member has followed when its files are written, their
//! service has read them, and its DNS answers accordingly. `asking` is the side of the host, which calls each live member;
//! `answering` that of the members. Both use [`Saying`], because the host has files of its own as well.
//!
//! Invariant: no member says that it has followed before it has.

mod barrier;
mod responder;

use self::barrier::Asking;
use self::responder::Answering;
use crate::cx::Cx;
use crate::features::dns::Names;
use crate::features::files::Follower;
use crate::model::service::SERVICES;
use crate::model::tags::OUT;
use villein_core::member::Member;
use villein_core::text::Text;

/// Both sides of this agent.
#[derive(Debug, Default)]
pub(crate) struct Heed {
    pub(crate) asking: Asking,
    pub(crate) answering: Answering,
}

/// The tags [`OUT`] and [`SERVICES`] of a host.
type Said = [Option<Text>; 2];

fn said(member: &Member) -> Said {
    [OUT, SERVICES].map(|name| member.tags.get(name.as_bytes()).cloned())
}

/// What a host says of its work, and how far this agent has followed.
#[derive(Debug)]
struct Saying {
    node: Text,
    said: Said,
    /// State of the member table in which this agent knew it first.
    known: Option<u64>,
}

impl Saying {
    fn new(node: Text, said: Said) -> Saying {
        Saying { node, said, known: None }
    }

    /// Why this agent has not followed yet; `None` if it has.
    fn obstacle(&mut self, follower: &mut Follower, names: &mut Names, cx: &Cx<'_>) -> Option<String> {
        let member = cx.node.member(&self.node);
        let Some(member) = member.filter(|member| said(member) == self.said) else {
            self.known = None;
            return Some("has not heard of it yet".to_owned());
        };
        let known = *self.known.get_or_insert_with(|| {
            names.renew(cx);
            follower.hurry(&member, cx);
            cx.node.changes()
        });
        follower.obstacle(&member, known, cx)
    }
}
