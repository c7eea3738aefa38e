//! Members that return after a failure, a leave or a time out of service (catalog.md 6).
//!
//! Such a host may have booted, and then the instances of its last list are dead. A higher stamp proves nothing, because it
//! may be a late change of the previous boot. Invariant: from its return, a member's list is withheld until the member
//! itself confirms it, or has been alive without answering for [`CATALOG_CONFIRM`].

use super::list::Hash;
use super::message::{Delta, Message, Stamp};
use super::peers::Role;
use super::{Action, Catalog};
use crate::backoff::Backoff;
use crate::limits::{CATALOG_CONFIRM, CATALOG_PAUSE};
use crate::text::Text;
use crate::time::{Duration, Instant};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// All members ask one that has returned, at the same time. For so many of them, it has [`CATALOG_PAUSE`] to answer before they
/// open connections instead.
const INQUIRERS: usize = 8;

/// Time between two inquiries to a returned member. It grows, because all members ask that member.
const INQUIRY_BACKOFF: Backoff = Backoff::new(CATALOG_PAUSE, Duration::from_secs(1));

#[derive(Debug, Default)]
pub(super) struct Returns {
    /// The members that have failed or left, with their last stamps.
    gone: BTreeMap<Text, Stamp>,
    /// The live members whose lists are withheld.
    inquiries: BTreeMap<Text, Inquiry>,
    /// Those that have not answered a datagram, as release 0.4 never does. Their lists are fetched from them.
    pub(super) to_fetch: BTreeSet<Text>,
    /// The inquiries, by the time of their next steps.
    schedule: BTreeSet<(Instant, Text)>,
}

impl Returns {
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.schedule.first().map(|(due, _)| *due)
    }

    fn put(&mut self, owner: &Text, inquiry: Inquiry) {
        self.take(owner);
        self.schedule.insert((inquiry.due, owner.clone()));
        self.inquiries.insert(owner.clone(), inquiry);
    }

    fn take(&mut self, owner: &Text) -> Option<Inquiry> {
        let inquiry = self.inquiries.remove(owner)?;
        self.schedule.remove(&(inquiry.due, owner.clone()));
        Some(inquiry)
    }

    fn take_due(&mut self, now: Instant) -> Option<(Text, Inquiry)> {
        let (_, owner) = self.schedule.first().filter(|(due, _)| *due <= now)?.clone();
        let inquiry = self.take(&owner).expect("only inquiries are scheduled");
        Some((owner, inquiry))
    }

    fn cancel(&mut self, owner: &Text) {
        self.take(owner);
        self.to_fetch.remove(owner);
    }
}

#[derive(Debug)]
struct Inquiry {
    due: Instant,
    backoff: Backoff,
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
            backoff: INQUIRY_BACKOFF,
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
        self.lists.withhold(owner);
        if self.peers.is_live(owner) {
            self.returns.put(owner, Inquiry::new(now, Stamp::default()));
        }
    }

    /// Whether a member has failed, and its instances are still known. If it returns, the catalog must get
    /// [`Input::MembersChanged`](super::Input::MembersChanged) before anyone reads its lists.
    pub fn is_failed_owner(&self, name: &Text) -> bool {
        self.returns.gone.contains_key(name) && self.lists.get(name).is_some()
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

    /// Follows the role of another member, and withholds its list if it has returned.
    pub(super) fn follow_return(&mut self, name: &Text, role: Option<Role>) {
        let former = self.returns.gone.remove(name);
        match role {
            None => self.release(name),
            Some(role @ (Role::Failed | Role::Left)) => {
                self.returns
                    .gone
                    .insert(name.clone(), self.lists.stamp(name).max(former.unwrap_or_default()));
                self.returns.cancel(name);
                // A failure confirms nothing. An agent that doubts the failure goes on using the list in its files.
                if role == Role::Left {
                    self.lists.release(name);
                }
            }
            Some(_) if former.is_none() && !self.lists.is_withheld(name) => {}
            Some(Role::Live) => {
                self.lists.withhold(name);
                if !self.returns.inquiries.contains_key(name) {
                    self.returns.put(name, Inquiry::new(self.now, former.unwrap_or_default()));
                }
            }
            Some(Role::Restarting | Role::Silent) => {
                self.lists.withhold(name);
                self.returns.cancel(name);
            }
        }
    }

    /// Asks at once about a list that has just arrived, if it is withheld.
    pub(super) fn inquire_now(&mut self, owner: &Text) {
        if let Some(inquiry) = self.returns.take(owner) {
            self.returns.put(owner, Inquiry { due: self.now, backoff: INQUIRY_BACKOFF, ..inquiry });
        }
    }

    pub(super) fn on_returns_tick(&mut self, out: &mut Vec<Action>) {
        let now = self.now;
        if self.returns.deadline().is_none_or(|due| due > now) {
            return;
        }
        let patience = (CATALOG_PAUSE * (self.peers.count() / INQUIRERS) as u32).min(CATALOG_CONFIRM / 3);
        while let Some((owner, mut inquiry)) = self.returns.take_due(now) {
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
                inquiry.due = inquiry.give_up.min(now + inquiry.backoff.next_delay());
            }
            self.returns.put(&owner, inquiry);
        }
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
        self.returns.cancel(owner);
        self.lists.release(owner);
    }
}
