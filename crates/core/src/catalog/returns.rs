//! Members that return after a failure, a leave or a time out of service (catalog.md 6).
//!
//! Such a host may have booted, and then the instances of its last list are dead. A higher stamp proves nothing, because it
//! may be a late change of the previous boot. Invariant: from its return, a member's list is withheld until the member
//! itself confirms it, or has been alive without answering for [`CATALOG_CONFIRM`].

use super::list::Hash;
use super::message::{Delta, Message, Stamp};
use super::peers::{Peer, Role};
use super::{Action, Catalog};
use crate::limits::{CATALOG_CONFIRM, CATALOG_CONFIRM_PAUSE, CATALOG_PAUSE};
use crate::text::Text;
use crate::time::{Duration, Instant};
use std::net::SocketAddr;
use villein_sorted::internal::{SortedMap, SortedSet};

/// All members ask one that has returned, at the same time. For so many of them, it has [`CATALOG_PAUSE`] to answer before they
/// open connections instead.
const INQUIRERS: usize = 8;

#[derive(Debug, Default)]
pub(super) struct Returns {
    /// The members that have failed or left, with their last stamps.
    gone: SortedMap<Text, Stamp>,
    /// The live members whose lists are withheld.
    inquiries: SortedMap<Text, Inquiry>,
    /// Those that have not answered a datagram, as release 0.4 never does. Their lists are fetched from them.
    pub(super) to_fetch: SortedSet<Text>,
    /// No inquiry is due before this time.
    pub(super) due: Option<Instant>,
}

#[derive(Debug)]
struct Inquiry {
    due: Instant,
    pause: Duration,
    give_up: Instant,
    /// The first datagram since its last answer.
    unanswered_since: Option<Instant>,
    /// The member's stamp when it went. It must outrank that even if its list was dropped, because an absent member may have it.
    former: Stamp,
}

impl Inquiry {
    fn new(now: Instant, former: Stamp) -> Inquiry {
        Inquiry {
            due: now,
            pause: CATALOG_PAUSE,
            give_up: now + CATALOG_CONFIRM,
            unanswered_since: None,
            former,
        }
    }
}

impl Catalog {
    /// Withholds the list of a member whose tags put it back in service. Tags can overtake the list that says which of its
    /// instances have ended meanwhile. It is asked once it is live.
    pub fn reconfirm(&mut self, now: Instant, owner: &Text) {
        if *owner == self.own || self.peers.get(owner).is_none_or(|peer| peer.role == Role::Failed) {
            return;
        }
        self.lists.withhold_too(owner);
        if self.peers.is_live(owner) {
            self.returns.inquiries.insert(owner.clone(), Inquiry::new(now, Stamp::default()));
            self.returns.due = Some(now);
        }
    }

    /// The members that have failed, and whose instances are still known. If one returns, the catalog must get
    /// [`Input::Members`](super::Input::Members) before anyone reads its lists.
    pub fn failed_owners(&self) -> impl Iterator<Item = &Text> {
        self.returns.gone.keys().filter(|name| self.lists.get(name).is_some())
    }

    /// Whether the list that this catalog has of a member may be from an earlier boot.
    pub(super) fn needs_confirmation(&self, owner: &Text) -> bool {
        self.returns.gone.contains_key(owner) || self.lists.is_withheld(owner)
    }

    /// Withholds the lists that a peer doubts, if this catalog may be too new to have seen their owners go.
    pub(super) fn on_unconfirmed(&mut self, owners: &[Text]) {
        for owner in owners {
            if (self.is_syncing() || self.lists.stamp(owner).version == 0) && !self.lists.is_withheld(owner) {
                self.reconfirm(self.now, owner);
            }
        }
    }

    /// Withholds the lists of those who have returned.
    pub(super) fn follow_returns(&mut self, peers: &[Peer]) {
        let mut before = std::mem::take(&mut self.returns);
        let mut withheld = SortedSet::new();
        for Peer { name, role, .. } in peers.iter().filter(|peer| peer.name != self.own) {
            let former = before.gone.get(name).copied();
            if matches!(role, Role::Failed | Role::Left) {
                self.returns
                    .gone
                    .insert(name.clone(), self.lists.stamp(name).max(former.unwrap_or_default()));
            } else if former.is_some() || self.lists.is_withheld(name) {
                withheld.insert(name.clone());
                if *role == Role::Live {
                    let inquiry = before
                        .inquiries
                        .remove(name)
                        .unwrap_or(Inquiry::new(self.now, former.unwrap_or_default()));
                    self.returns.inquiries.insert(name.clone(), inquiry);
                    self.returns.to_fetch.extend(before.to_fetch.take(name));
                    self.returns.due = Some(self.now);
                }
            }
        }
        self.lists.withhold(withheld);
    }

    /// Asks at once about a list that has just arrived, if it is withheld.
    pub(super) fn inquire_now(&mut self, owner: &Text) {
        if let Some(inquiry) = self.returns.inquiries.get_mut(owner) {
            (inquiry.due, inquiry.pause, self.returns.due) = (self.now, CATALOG_PAUSE, Some(self.now));
        }
    }

    pub(super) fn on_returns_tick(&mut self, out: &mut Vec<Action>) {
        let now = self.now;
        if self.returns.due.is_none_or(|due| due > now) {
            return;
        }
        let patience = (CATALOG_PAUSE * (self.peers.count() / INQUIRERS) as u32).min(CATALOG_CONFIRM / 3);
        let due = self.returns.inquiries.take_if(|_, inquiry| inquiry.due <= now);
        for (owner, mut inquiry) in due {
            if inquiry.give_up <= now {
                self.release(&owner);
                continue;
            }
            let stamp = self.lists.stamp(&owner).max(inquiry.former);
            inquiry.due = inquiry.give_up;
            if let Some(peer) = self.peers.get(&owner).filter(|_| stamp.version > 0) {
                out.push(Action::Send { to: peer.addr, bytes: self.datagram(Message::Inquiry(stamp)) });
                if inquiry.unanswered_since.is_some_and(|since| now.since(since) >= patience) {
                    self.returns.to_fetch.insert(owner.clone());
                }
                inquiry.unanswered_since.get_or_insert(now);
                inquiry.due = inquiry.give_up.min(now + inquiry.pause);
                inquiry.pause = (inquiry.pause * 2).min(CATALOG_CONFIRM_PAUSE);
            }
            self.returns.inquiries.insert(owner, inquiry);
        }
        self.returns.due = self.returns.inquiries.values().map(|inquiry| inquiry.due).min();
        self.fetch_wanted(out);
    }

    /// Tells a member the stamp of this host's list, whose version is 0 until this run has published. If the member has another
    /// list, it gets this one too, which saves it a connection.
    pub(super) fn on_inquiry(&mut self, source: SocketAddr, theirs: Stamp, out: &mut Vec<Action>) {
        self.supersede(theirs);
        let (owner, stamp) = (self.own.clone(), self.lists.stamp(&self.own));
        let delta = match self.lists.published(&owner).filter(|_| stamp.hash != theirs.hash) {
            Some(list) => Delta::between(owner, stamp, None, list),
            None => Delta::bare(owner, stamp),
        };
        out.push(Action::Send { to: source, bytes: self.datagram(Message::Delta(delta)) });
    }

    /// Handles what a member itself says about its list: the hash, or that it has published none.
    pub(super) fn on_first_hand(&mut self, owner: &Text, hash: Option<Hash>) {
        let Some(inquiry) = self.returns.inquiries.get_mut(owner) else { return };
        (inquiry.give_up, inquiry.unanswered_since) = (self.now + CATALOG_CONFIRM, None);
        if hash == Some(self.lists.stamp(owner).hash) {
            self.release(owner);
        }
    }

    fn release(&mut self, owner: &Text) {
        self.returns.inquiries.remove(owner);
        self.returns.to_fetch.remove(owner);
        self.lists.release(owner);
    }
}
