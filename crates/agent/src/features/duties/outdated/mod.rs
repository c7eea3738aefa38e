//! The lease messages that are exchanged with an [outdated](PeerKind::Outdated) agent (leases.md 2).
//!
//! Such an agent gets no requests and no responses, so it neither votes for this host nor gets this host's vote. It may still
//! hold a lease, by the votes of its own kind or from before this host's upgrade. Therefore its name stays in a static voter
//! list, voters record its renewals, and both sides keep announcing their lists, which stops grants under conflicting ones.
//!
//! Invariant: the leases see nothing but lost messages, which they are safe against.

use crate::cx::Cx;
use std::borrow::Cow;
use villein_core::lease::{Message, Request};
use villein_core::member::{MemberHead, PeerKind, Versions};

/// Whether a member with these versions is sent this host's voter list.
pub(super) fn hears_announcements(versions: Versions) -> bool {
    matches!(versions.kind(), PeerKind::Agent | PeerKind::Outdated)
}

pub(super) fn is_announcement(message: &[u8]) -> bool {
    matches!(Message::decode(message), Some(Message::Tells(_)))
}

/// The part of a member's message that the leases get.
pub(super) fn admitted<'a>(from: &[u8], message: &'a [u8], cx: &Cx<'_>) -> Option<Cow<'a, [u8]>> {
    let sender = MemberHead::named(cx.node, from);
    if sender.is_none_or(|sender| sender.versions.kind() != PeerKind::Outdated) {
        return Some(message.into());
    }

    match Message::decode(message)? {
        Message::Tells(_) => Some(message.into()),
        Message::Answers(_) => None,
        Message::Asks(mut letter) => {
            // It would never hear that its turn has come, and so keep the lease from all who wait behind it.
            letter.words.retain(|ask| !matches!(ask.what, Request::Prepare { .. }));
            Some(Message::Asks(letter).encode().into())
        }
    }
}

#[cfg(test)]
mod tests;
