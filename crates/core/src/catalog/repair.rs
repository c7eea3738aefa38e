//! Anti-entropy: digests find differences, a comparison finds the lists that differ, and fetches get them (catalog.md 5).
//!
//! A catalog only ever pulls, with one request in each call, so the side that answers keeps no state. Invariant: one
//! comparison and [`CATALOG_FETCHES`] fetches are under way at most.

use super::lists::group;
use super::message::{Delta, Digest, Message, Request, Response, Stamp, WantsReply, encode};
use super::{Action, Catalog, List, RequestId};
use crate::limits::{
    CATALOG_COMPARE_PAUSE, CATALOG_DIGEST, CATALOG_FETCHES, CATALOG_FOLLOW_UP, CATALOG_PAGE,
    CATALOG_REFORWARDED, CATALOG_SYNC, CATALOG_VERSION_GAP, HOST_INSTANCE_BYTES, NODES,
};
use crate::text::Text;
use crate::time::Instant;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// Owners in one group of a comparison, and in one request for lists.
const GROUP: usize = 8;
const PAGE_OWNERS: usize = 256;

/// Owners whose lists always fit into one page.
const FETCH_OWNERS: usize = CATALOG_PAGE / HOST_INSTANCE_BYTES;

/// Members that a new catalog asks at once. If all are new too, agreement with so many must do.
const WITNESSES: usize = 3;

#[derive(Debug, Default)]
pub(super) struct Repair {
    pub(super) next_digest: Option<Instant>,
    next_compare: Instant,
    last_id: u64,
    open: BTreeMap<RequestId, Open>,
    /// Lists that a delta has announced, each with its stamp and a member that has it.
    wanted: BTreeMap<Text, (Stamp, Text)>,
    /// Stamps of another run about which their owners were asked, each with the end of the wait.
    pub(super) doubts: BTreeMap<Text, (Stamp, Instant)>,
    pub(super) is_synced: bool,
    /// Whether this catalog has had all that another has, and has not seen a difference since.
    has_agreed: bool,
    /// Until the first comparison: the time to give up, and the other new catalogs that agree with this one.
    give_up: Option<Instant>,
    witnesses: BTreeSet<Text>,
}

#[derive(Debug)]
struct Open {
    peer: Text,
    purpose: Purpose,
}

#[derive(Debug)]
enum Purpose {
    Compare,
    /// The lists that a comparison has found and that are still to come, and whether the peer is synced.
    CatchUp(Vec<Text>, bool),
    /// Lists that deltas have announced.
    Fetch(Vec<Text>),
    /// The peer's own list, which is withheld.
    Confirm,
}

impl Repair {
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.next_digest.into_iter().chain(self.give_up.filter(|_| !self.is_comparing())).min()
    }

    fn is_comparing(&self) -> bool {
        self.open.values().any(|open| matches!(open.purpose, Purpose::Compare | Purpose::CatchUp(..)))
    }

    pub(super) fn finish_sync(&mut self) {
        self.is_synced = true;
        self.give_up = None;
        self.witnesses.clear();
    }
}

impl Catalog {
    /// Answers the request of another catalog; `None` if it is not one.
    pub fn answer(&self, request: &[u8]) -> Option<Vec<u8>> {
        let mut unconfirmed = Vec::new();
        let response = match postcard::from_bytes(request).ok()? {
            Request::Compare(theirs) if (1..=NODES).contains(&theirs.len()) => {
                let ours = self.lists.groups(theirs.len());
                let differs = |owner: &Text| {
                    let at = group(owner, theirs.len());
                    ours[at] != theirs[at]
                };
                let stamps = self.lists.stamps().filter(|(owner, _)| differs(owner));
                let stamps: Vec<_> = stamps.map(|(owner, stamp)| (owner.clone(), stamp)).collect();
                let owners = stamps.iter().map(|(owner, _)| owner);
                unconfirmed.extend(owners.filter(|owner| self.needs_confirmation(owner)).cloned());
                Response::Stamps { stamps, is_synced: self.repair.is_synced }
            }
            Request::Compare(_) => return None,
            Request::Fetch(owners) => {
                let (mut lists, mut covered, mut bytes) = (Vec::new(), 0, 0);
                for owner in owners.into_iter().take(PAGE_OWNERS) {
                    if let Some(list) = self.lists.published(&owner) {
                        bytes += list.size().bytes;
                        lists.push((owner.clone(), self.lists.stamp(&owner).version, (**list).clone()));
                    }
                    covered += 1;
                    if bytes >= CATALOG_PAGE {
                        break;
                    }
                }
                Response::Lists { lists, covered }
            }
        };
        // Release 0.4 ignores what follows a response.
        Some(if unconfirmed.is_empty() { encode(&response) } else { encode(&(response, unconfirmed)) })
    }

    /// Sends the digest that is due.
    pub(super) fn on_repair_tick(&mut self, out: &mut Vec<Action>) {
        if self.repair.give_up.is_some_and(|at| at <= self.now) && !self.repair.is_comparing() {
            self.repair.finish_sync();
        }
        if self.repair.next_digest.take_if(|at| *at <= self.now).is_none() || self.peers.count() == 0 {
            return;
        }
        self.lists.retry_dropped();
        if !self.repair.is_synced {
            self.repair.next_digest = Some(self.now + CATALOG_COMPARE_PAUSE);
            let count = if self.repair.is_comparing() { 0 } else { WITNESSES };
            for to in self.peers.sample(count, &mut self.rng) {
                self.send_digest(to, WantsReply::Always, out);
            }
        } else if self.lists.owners() > 0 || !self.repair.has_agreed {
            // A cluster without lists sends nothing, but only a reply shows an empty catalog that it is in one.
            let reply = if self.lists.owners() > 0 { WantsReply::IfDifferent } else { WantsReply::Always };
            self.repair.next_digest = Some(self.now + CATALOG_DIGEST);
            for to in self.peers.sample(1, &mut self.rng) {
                self.send_digest(to, reply, out);
            }
        }
    }

    /// Brings the next digest to a random member forward.
    fn digest_soon(&mut self) {
        if self.repair.next_digest.is_none_or(|at| at > self.now + CATALOG_FOLLOW_UP * 2) {
            self.repair.next_digest =
                Some(self.now + CATALOG_FOLLOW_UP + self.rng.duration_below(CATALOG_FOLLOW_UP));
        }
    }

    /// Compares with members that have joined or come back. In a large cluster, about two members greet each.
    pub(super) fn greet(&mut self, arrived: &[SocketAddr], out: &mut Vec<Action>) {
        if !self.repair.is_synced {
            self.repair.give_up.get_or_insert(self.now + CATALOG_SYNC);
            self.repair.next_digest.get_or_insert(self.now);
            return;
        }
        let (is_all_new, has_lists) = (arrived.len() == self.peers.count(), self.lists.owners() > 0);
        if is_all_new || has_lists && self.rng.below(self.peers.count()) < 2 * arrived.len() {
            let to = arrived[self.rng.below(arrived.len())];
            self.send_digest(to, WantsReply::IfDifferent, out);
        }
        if has_lists && (is_all_new || self.repair.next_digest.is_none()) {
            self.digest_soon();
        }
    }

    pub(super) fn send_digest(&self, to: SocketAddr, reply: WantsReply, out: &mut Vec<Action>) {
        let digest = Digest { sum: self.lists.sum(), is_synced: self.repair.is_synced, reply };
        out.push(Action::Send { to, bytes: self.datagram(Message::Digest(digest)) });
    }

    pub(super) fn on_digest(
        &mut self,
        (source, peer): (SocketAddr, Text),
        digest: Digest,
        out: &mut Vec<Action>,
    ) {
        let is_same = digest.sum == self.lists.sum();
        if digest.reply == WantsReply::Always || digest.reply == WantsReply::IfDifferent && !is_same {
            self.send_digest(source, WantsReply::Never, out);
        }
        if !self.peers.is_live(&peer) {
            return;
        }
        self.note_digest(&peer, is_same);
        self.repair.has_agreed &= is_same;
        if is_same {
            self.on_agreed(peer, digest.is_synced);
        } else if !self.repair.is_comparing() && self.repair.next_compare <= self.now {
            self.repair.next_compare = self.now + CATALOG_COMPARE_PAUSE;
            let groups = self.lists.groups((self.lists.owners() / GROUP).clamp(1, NODES));
            self.request(Open { peer, purpose: Purpose::Compare }, &Request::Compare(groups), out);
        }
    }

    /// Notes that this catalog has all that the peer has.
    fn on_agreed(&mut self, peer: Text, is_synced: bool) {
        self.repair.has_agreed = true;
        if !self.repair.is_synced {
            self.repair.witnesses.insert(peer);
            if is_synced || self.repair.witnesses.len() >= WITNESSES.min(self.peers.count()) {
                self.repair.finish_sync();
            }
        }
    }

    /// Fetches a list from the member that has sent a delta about it.
    pub(super) fn want(&mut self, owner: Text, stamp: Stamp, peer: Text, out: &mut Vec<Action>) {
        if self.repair.wanted.get(&owner).is_none_or(|(known, _)| *known <= stamp) {
            self.repair.wanted.insert(owner, (stamp, peer));
        }
        self.fetch_wanted(out);
    }

    pub(super) fn fetch_wanted(&mut self, out: &mut Vec<Action>) {
        if self.repair.open.len() >= CATALOG_FETCHES {
            return;
        }
        self.repair.wanted.retain(|owner, (stamp, _)| *stamp > self.lists.stamp(owner));
        while self.repair.open.len() < CATALOG_FETCHES {
            let is_open = |owner: &Text| {
                let mut purposes = self.repair.open.values().map(|open| &open.purpose);
                purposes.any(|purpose| matches!(purpose, Purpose::Fetch(owners) if owners.contains(owner)))
            };
            let mut due = self.repair.wanted.iter().filter(|(owner, _)| !is_open(owner)).peekable();
            let Some(peer) = due.peek().map(|(_, (_, peer))| peer.clone()) else { break };
            let owners: Vec<Text> = due
                .filter(|(_, (_, other))| *other == peer)
                .map(|(owner, _)| owner.clone())
                .take(FETCH_OWNERS)
                .collect();
            self.repair.wanted.retain(|owner, _| !owners.contains(owner));
            let request = Request::Fetch(owners.clone());
            self.request(Open { peer, purpose: Purpose::Fetch(owners) }, &request, out);
        }
        // These members may be unreachable, so they must not take all the room.
        while self.repair.open.len() < CATALOG_FETCHES / 2
            && let Some(peer) = self.returns.to_fetch.pop_first()
        {
            if !self
                .repair
                .open
                .values()
                .any(|open| open.peer == peer && matches!(open.purpose, Purpose::Confirm))
            {
                let request = Request::Fetch(vec![peer.clone()]);
                self.request(Open { peer, purpose: Purpose::Confirm }, &request, out);
            }
        }
    }

    fn request(&mut self, open: Open, request: &Request, out: &mut Vec<Action>) {
        self.repair.last_id += 1;
        let id = RequestId(self.repair.last_id);
        out.push(Action::Request { id, to: open.peer.clone(), bytes: encode(request) });
        self.repair.open.insert(id, open);
    }

    pub(super) fn on_response(&mut self, id: RequestId, bytes: Option<&[u8]>, out: &mut Vec<Action>) {
        let Some(Open { peer, purpose }) = self.repair.open.remove(&id) else { return };
        let (response, trailer) =
            bytes.and_then(|bytes| postcard::take_from_bytes::<Response>(bytes).ok()).unzip();
        match (purpose, response) {
            (Purpose::Compare, Some(Response::Stamps { stamps, is_synced })) => {
                self.on_unconfirmed(
                    &postcard::from_bytes::<Vec<Text>>(trailer.unwrap_or_default()).unwrap_or_default(),
                );
                let newer = stamps.into_iter().filter(|(owner, stamp)| {
                    self.is_news(owner, *stamp)
                        && (*owner == peer || !self.asks_owner_first(owner, *stamp, out))
                });
                let owners = newer.map(|(owner, _)| owner).collect();
                self.catch_up(peer, owners, is_synced, out);
            }
            (Purpose::CatchUp(mut owners, is_synced), Some(Response::Lists { lists, covered })) => {
                // A delta cannot say that its list needs a confirmation.
                let forwards = self.repair.is_synced
                    && owners.len() <= CATALOG_REFORWARDED
                    && !owners.iter().any(|owner| self.lists.is_withheld(owner));
                // Others have probably missed the same deltas.
                if self.store_fetched(&peer, lists, forwards, out) && self.repair.is_synced {
                    self.follow_up_at(self.now);
                    self.digest_soon();
                }
                owners.drain(..(covered as usize).clamp(1, owners.len()));
                self.catch_up(peer, owners, is_synced, out);
            }
            (Purpose::Confirm, Some(Response::Lists { lists, .. })) if lists.is_empty() => {
                self.on_first_hand(&peer, None);
            }
            (Purpose::Fetch(_) | Purpose::Confirm, Some(Response::Lists { lists, .. })) => {
                self.store_fetched(&peer, lists, true, out);
            }
            // The next digest goes to another member.
            _ => self.digest_soon(),
        }
        self.fetch_wanted(out);
    }

    /// Whether a list that a third member offers must wait for its owner's answer. A jump of the version means another run,
    /// and that is an earlier one if the owner has lost its state while its clock was behind.
    fn asks_owner_first(&mut self, owner: &Text, stamp: Stamp, out: &mut Vec<Action>) -> bool {
        let known = self.lists.stamp(owner);
        let is_doubtful = self.repair.is_synced
            && self.peers.is_live(owner)
            && known.version > 0
            && known.hash != stamp.hash
            && stamp.version - known.version > CATALOG_VERSION_GAP / 2;
        let Some(to) = self.peers.get(owner).filter(|_| is_doubtful).map(|peer| peer.addr) else {
            return false;
        };
        let asked = self.repair.doubts.get(owner).filter(|(doubted, _)| *doubted > known);
        let until = asked.map_or(self.now + CATALOG_FOLLOW_UP, |(_, until)| *until);
        if until <= self.now {
            return false;
        }
        self.repair.doubts.insert(owner.clone(), (stamp, until));
        out.push(Action::Send { to, bytes: self.datagram(Message::Inquiry(stamp)) });
        self.digest_soon();
        true
    }

    /// Stores the lists of a response, and optionally forwards those that are news. Returns whether any is.
    fn store_fetched(
        &mut self,
        peer: &Text,
        lists: Vec<(Text, u64, List)>,
        forwards: bool,
        out: &mut Vec<Action>,
    ) -> bool {
        let mut has_news = false;
        for (owner, version, list) in lists {
            let stamp = Stamp { version, hash: list.hash() };
            let base = self.lists.published(&owner).map(|base| &**base);
            let delta = forwards.then(|| Delta::between(owner.clone(), stamp, base, &list));
            if self.store(&owner, version, list) {
                has_news = true;
                if let Some(delta) = delta {
                    self.forward(delta, peer, out);
                }
            }
            if owner == *peer {
                self.on_first_hand(peer, Some(stamp.hash));
            }
        }
        has_news
    }

    /// Fetches the next page of the lists that a comparison has found.
    fn catch_up(&mut self, peer: Text, owners: Vec<Text>, is_synced: bool, out: &mut Vec<Action>) {
        if owners.is_empty() {
            return self.on_agreed(peer, is_synced);
        }
        if let Some(give_up) = &mut self.repair.give_up {
            *give_up = self.now + CATALOG_SYNC;
        }
        let request = Request::Fetch(owners.iter().take(PAGE_OWNERS).cloned().collect());
        self.request(Open { peer, purpose: Purpose::CatchUp(owners, is_synced) }, &request, out);
    }
}
