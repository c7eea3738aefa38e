//! Where a member is in its life, as this agent sees it. Readers match on [`Presence`], so each says which states it means.
//!
//! Whether a member is in service is another question, which [`out_of_service`](super::out_of_service) answers.

use villein_core::Node;
use villein_core::member::{Absence, MemberHead, Status};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// Its agent is known to run.
    Running,
    /// The snapshot has it as alive, and it has not answered since this agent started.
    Unconfirmed,
    /// It has announced a restart of its agent, which is not overdue.
    Restarting,
    /// It has announced a shutdown, and is expected back.
    Away,
    /// It has announced that it leaves for good.
    Leaving,
    /// It does not answer, or has not returned in time.
    Failed,
    /// It has left, or was removed.
    Left,
    /// It is not in the member list.
    Unknown,
}

impl Presence {
    pub fn of(name: &[u8], node: &Node) -> Presence {
        MemberHead::named(node, name).map_or(Presence::Unknown, |member| Presence::of_member(member, node))
    }

    /// Saves the lookup for a member that was just taken from the node.
    pub fn of_member<'a>(member: impl Into<MemberHead<'a>>, node: &Node) -> Presence {
        let MemberHead { name, status, .. } = member.into();
        match (status, node.absence(name)) {
            (Status::Alive, None) if node.awaits(name) => Presence::Unconfirmed,
            (Status::Alive, None) => Presence::Running,
            (Status::Alive, Some(absence)) => {
                debug_assert_eq!(absence, Absence::Restarting, "only a restart leaves a member alive");
                Presence::Restarting
            }
            (Status::Failed, _) => Presence::Failed,
            (_, Some(Absence::Away)) => Presence::Away,
            (Status::Leaving, _) => Presence::Leaving,
            (Status::Left, _) => Presence::Left,
            (Status::None, _) => Presence::Unknown,
        }
    }

    /// Whether the member list shows it as alive. Its agent need not run.
    pub fn is_alive(self) -> bool {
        matches!(self, Presence::Running | Presence::Unconfirmed | Presence::Restarting)
    }
}
