//! Remembers the other hosts of this host's duties, so that a lost standby is still missed when gossip has forgotten it
//! (leaders.md 4).
//!
//! Markers in the catalog say who offers a duty, which hosts it has lost, and which hosts an operator has removed. Every host
//! of a duty keeps `SNAPSHOT.standbys`, because any of them may be the last one. `summary` reads the markers of the leader.
//!
//! Invariant: neither time, nor a restart, nor the outdated list of a returning host makes this host forget a host that is gone.

use std::collections::{BTreeMap, BTreeSet};

use super::guards::Guards;
use super::offers::OfferTable;
use super::shared_checks::{Proofs, SharedChecks};
use crate::cx::Cx;
use crate::cx::effect::{Effect, ListPart};
use crate::cx::state_file::{Outcome, StateFile};
use crate::limits::review_pause;
use serde::{Deserialize, Serialize};
use villein_core::catalog::Lists;
use villein_core::member::Member;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_core::wire::native;
use villein_model::io::{FileContents, FileId};
use villein_model::limits::{OUTAGE_HOST_NAME, PROBLEM_NAMES};
use villein_model::marker::Marker;
use villein_model::out_of_service::{self, OutOfService};
use villein_model::presence::Presence;
use villein_rpc::response::Duty;

/// Standbys of a duty that each of its hosts remembers, and as many in maintenance. Others take their places when they go.
const STANDBYS_REMEMBERED: usize = 8;

/// Time after which a standby that has returned without offering its duty has dropped it. Its list may wait for Docker.
const STANDBY_LIST_AWAITED: Duration = Duration::from_secs(30);

/// Time for which a host must have offered a duty before it replaces a lost standby. An agent publishes its list within half of it.
const STANDBY_SETTLED: Duration = Duration::from_secs(10);

/// Removed hosts that an agent announces at once: an eighth of its list.
const REMOVALS: usize = 32;

/// Time for which it announces each. A host that reboots meanwhile still learns of the removal.
const REMOVAL_ANNOUNCED: Duration = Duration::from_hours(1);

/// Time after which a removed host that is alive has refuted its removal.
const REMOVAL_REFUTED: Duration = Duration::from_secs(2);

/// First bytes of the file. The [`Peers`] follow in postcard, and since 0.8 the [`Proofs`], which earlier releases ignore.
const MAGIC: &[u8] = b"villein standbys 1\n";

/// Each entry has the names of a duty and of one of its hosts.
type Peers = Vec<(Text, Text, Peer)>;

#[derive(Debug, Default)]
struct Saved {
    peers: Peers,
    proofs: Proofs,
}

#[derive(Debug, Default)]
pub(super) struct Standbys {
    /// The hosts whose lists announce a removal.
    removing: BTreeSet<Text>,
    /// The other hosts of each duty of this host, from the last time that it had a standby.
    peers: BTreeMap<Text, BTreeMap<Text, Peer>>,
    /// The hosts that an operator has removed through this agent, the oldest first.
    removals: Vec<Removal>,
    pub(super) shared_checks: SharedChecks,
    published: Vec<Marker>,
    /// The state of the member list at the last review; `None` if something else has changed since.
    reviewed: Option<(u64, usize, u64)>,
    review_at: Option<Instant>,
    /// The changes before this time share one review.
    paused_until: Instant,
    /// Whether the file of the previous run has been read. Nothing is written before that.
    is_read: bool,
}

/// Another host of a duty.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Peer {
    /// The end of the drain with which it was last seen, in seconds since 1970; `i64::MAX` if an operator ends it.
    drained_until: Option<i64>,
    /// The time from which its list counts as current; `None` while its agent does not run.
    #[serde(skip)]
    list_due: Option<Instant>,
    /// The time from which it can replace a lost host; `None` while it is no standby.
    #[serde(skip)]
    settled_at: Option<Instant>,
}

#[derive(Debug)]
struct Removal {
    host: Text,
    at: Instant,
}

impl Standbys {
    pub(super) fn open_file(cx: &mut Cx<'_>) {
        if cx.node.local_member().versions.is_agent() {
            StateFile::Standbys.open(true, cx);
        }
    }

    /// A missing or damaged file counts as empty.
    pub(super) fn on_file(
        &mut self,
        id: FileId,
        result: &Result<Option<FileContents>, &str>,
        offers: &OfferTable,
        cx: &mut Cx<'_>,
    ) {
        let Some(Outcome::Read(file)) = StateFile::Standbys.on_file(id, result, cx) else { return };
        let saved = file.and_then(decode).unwrap_or_default();
        self.shared_checks.restore(saved.proofs);
        for (duty, host, peer) in saved.peers {
            self.peers.entry(duty).or_default().entry(host).or_insert(peer);
        }
        self.is_read = true;

        // The first list of this run must have the losses already, or the warning would pause.
        self.review(offers, cx);
    }

    /// Whether the list of this host has a removal, or had one.
    pub(super) fn concerns(&self, host: &Text, lists: &Lists) -> bool {
        announces_removal(host, lists) || self.removing.contains(host)
    }

    pub(super) fn reads_list_of(&self, host: &Text, offers: &OfferTable) -> bool {
        self.peers.iter().any(|(duty, peers)| {
            peers.contains_key(host) || offers.is_listed(duty, host) || self.removing.contains(host)
        })
    }

    pub(super) fn follow(&mut self, host: &Text, lists: &Lists) {
        self.reviewed = None;
        self.removing.remove(host);
        if announces_removal(host, lists) {
            self.removing.insert(host.clone());
        }
    }

    /// Has the next tick review the hosts.
    pub(super) fn invalidate(&mut self) {
        self.reviewed = None;
    }

    /// Announces a `force-leave`. Gossip shows none for a member that has left or was forgotten.
    pub(super) fn announce_removal(&mut self, host: &Text, offers: &OfferTable, cx: &mut Cx<'_>) {
        if host.len() > OUTAGE_HOST_NAME {
            return;
        }
        self.removals.retain(|removal| removal.host != *host);
        if self.removals.len() == REMOVALS {
            self.removals.remove(0);
        }
        self.removals.push(Removal { host: host.clone(), at: cx.clock.now });
        self.review(offers, cx);
    }

    /// Forgets a failed member that now counts as left. That is all that the `force-leave` of an earlier release shows.
    pub(super) fn on_forced_left(&mut self, host: &Text, cx: &Cx<'_>) {
        // The late news of a shutdown has the same effect on the member list.
        if cx.node.absence(host).is_none() {
            for peers in self.peers.values_mut() {
                peers.remove(host);
            }
            self.reviewed = None;
        }
    }

    pub(super) fn on_tick(&mut self, offers: &OfferTable, guards: &Guards, cx: &mut Cx<'_>) {
        if self.shared_checks.count_passes(guards) {
            self.reviewed = None;
        }

        let now = cx.clock.now;
        if self.reviewed == Some(cx.node.membership()) && self.review_at.is_none_or(|at| now < at) {
            return;
        }

        if now < self.paused_until {
            self.review_at = Some(self.paused_until);
            return;
        }

        self.review(offers, cx);
        // A host without duties has nothing to review, and must not wake up for it.
        if !self.peers.is_empty() {
            self.paused_until = now + review_pause(cx.node.stats().members);
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.review_at
    }

    fn review(&mut self, offers: &OfferTable, cx: &mut Cx<'_>) {
        self.removals.retain(|Removal { host, at }| {
            let lifetime = if present(host, cx).is_some() { REMOVAL_REFUTED } else { REMOVAL_ANNOUNCED };
            cx.clock.now < *at + lifetime
        });

        // Only the duties that are still configured keep their hosts.
        let mut before = std::mem::take(&mut self.peers);
        for duty in &cx.settings.dynamic.duties {
            let mut peers = before.remove(&duty.name).unwrap_or_default();
            Self::renew(&mut peers, &duty.name, usize::from(duty.at_most), offers, cx);
            peers.retain(|host, peer| {
                peer.observe_drain(host, cx);
                self.still_belongs(host, peer, &duty.name, offers, cx)
            });
            self.peers.insert(duty.name.clone(), peers);
        }

        self.reviewed = Some(cx.node.membership());
        self.review_at = self.next_review(cx);
        self.publish(offers, cx);
        self.save(cx);
    }

    /// If a duty has more hosts in service than it has leaders, they replace the hosts that are gone.
    fn renew(
        peers: &mut BTreeMap<Text, Peer>,
        duty: &Text,
        leaders: usize,
        offers: &OfferTable,
        cx: &Cx<'_>,
    ) {
        let is_in_service = |host: &&Text| {
            present(host, cx).is_some_and(|member| out_of_service::is_in_service(&member.tags))
                && cx.confirmed_list(host).is_some()
        };
        let hosts = offers.listed_hosts(duty);
        let in_service: Vec<&Text> =
            hosts.filter(is_in_service).take(leaders + STANDBYS_REMEMBERED).collect();
        for (_, peer) in peers.iter_mut().filter(|(host, _)| !in_service.contains(host)) {
            peer.settled_at = None;
        }
        if in_service.len() <= leaders {
            return;
        }

        // A list from this agent's disk, or from a member that has just started too, is not withheld. If it is outdated,
        // its host replaces it within moments.
        let now = cx.clock.now;
        let mut others = std::mem::take(peers);
        let mut unsettled = 0;
        for &host in in_service.iter().filter(|host| ****host != *cx.node.name()) {
            let known = others.remove(host).and_then(|peer| peer.settled_at);
            let settled_at = known.unwrap_or(now + STANDBY_SETTLED);
            unsettled += usize::from(now < settled_at);
            peers.insert(host.clone(), Peer { settled_at: Some(settled_at), ..Peer::default() });
        }

        // A host in maintenance may be the last standby later.
        let has_replacement = in_service.len() - unsettled > leaders;
        let others = others.into_iter().filter(|(host, _)| !(has_replacement && is_lost(host, cx)));
        peers.extend(others.take(STANDBYS_REMEMBERED));
    }

    /// Whether a host was neither removed nor has dropped the duty.
    fn still_belongs(
        &self,
        host: &Text,
        peer: &mut Peer,
        duty: &Text,
        offers: &OfferTable,
        cx: &Cx<'_>,
    ) -> bool {
        let now = cx.clock.now;
        if present(host, cx).is_none() {
            peer.list_due = None;
            return !self.is_removed(host, cx);
        }
        if cx.lists.is_withheld(host) {
            peer.list_due = None;
            return true;
        }
        if offers.is_listed(duty, host) {
            peer.list_due = Some(now);
            return true;
        }

        // A host that returns is a member before its list arrives.
        now < *peer.list_due.get_or_insert(now + STANDBY_LIST_AWAITED)
    }

    fn is_removed(&self, host: &[u8], cx: &Cx<'_>) -> bool {
        let removal = Marker::RemovedHost(host.into());
        self.removing.iter().filter_map(|owner| cx.confirmed_list(owner)).any(|list| removal.is_in(list))
    }

    fn next_review(&self, cx: &Cx<'_>) -> Option<Instant> {
        let now = cx.clock.now;
        let mut times = Vec::new();
        for removal in &self.removals {
            times.extend([removal.at + REMOVAL_REFUTED, removal.at + REMOVAL_ANNOUNCED]);
        }
        for peer in self.peers.values().flat_map(BTreeMap::values) {
            times.extend(peer.list_due);
            times.extend(peer.settled_at);
            times.extend(peer.remaining_drain(cx).map(|time| now + time));
        }
        times.into_iter().filter(|at| *at > now).min()
    }

    fn publish(&mut self, offers: &OfferTable, cx: &mut Cx<'_>) {
        let mut markers = Vec::new();
        for (duty, peers) in &self.peers {
            let missed =
                peers.iter().filter(|(host, peer)| is_lost(host, cx) && peer.remaining_drain(cx).is_none());
            markers.extend(
                missed
                    .take(PROBLEM_NAMES)
                    .map(|(host, _)| Marker::LostStandby { duty: duty.clone(), host: host.clone() }),
            );
        }
        // In a cluster without duties, nobody reads them.
        if offers.listed_duties().next().is_some() {
            markers.extend(self.removals.iter().map(|removal| Marker::RemovedHost(removal.host.clone())));
        }

        markers.extend(self.shared_checks.review(offers, cx));

        if markers != self.published {
            self.published.clone_from(&markers);
            cx.emit(Effect::Announce(ListPart::Standbys(markers)));
        }
    }

    fn save(&self, cx: &mut Cx<'_>) {
        if !self.is_read {
            return;
        }
        let mut saved = Saved { peers: Peers::new(), proofs: self.shared_checks.proofs() };
        for (duty, peers) in &self.peers {
            saved.peers.extend(peers.iter().map(|(host, peer)| (duty.clone(), host.clone(), *peer)));
        }

        if saved.peers.is_empty() && saved.proofs.is_empty() {
            StateFile::Standbys.remove(cx);
        } else {
            StateFile::Standbys.write(encode(&saved), cx);
        }
    }
}

impl Peer {
    fn observe_drain(&mut self, host: &[u8], cx: &Cx<'_>) {
        let Some(member) = cx.node.member(host) else { return };
        let drain = OutOfService::of(&member.tags).and_then(|out| out.drain());

        // A member that is known only from the snapshot may lack its tags.
        if drain.is_some() || Presence::of_member(&member, cx.node) == Presence::Running {
            self.drained_until = drain.map(|drain| drain.until.unwrap_or(i64::MAX));
        }
    }

    /// `None` if it is not drained. The time is capped, so that it can be added to the clock.
    fn remaining_drain(&self, cx: &Cx<'_>) -> Option<Duration> {
        let seconds = self.drained_until?.saturating_sub(cx.clock.unix_seconds);
        (seconds > 0).then(|| Duration::from_secs(seconds.unsigned_abs()).min(Duration::from_hours(1)))
    }
}

/// The hosts that the leaders of a duty miss, and that are gone for this agent too.
pub(super) fn lost_hosts(duty: &Duty, cx: &Cx<'_>) -> BTreeSet<Text> {
    let lists = duty.holders.iter().filter_map(|holder| cx.lists.get(&holder.node));
    let mut hosts = BTreeSet::new();
    for marker in lists.flat_map(|list| Marker::all_in(list)) {
        if let Marker::LostStandby { duty: name, host } = marker
            && name == duty.name
            && is_lost(&host, cx)
        {
            hosts.insert(host);
        }
    }
    hosts
}

/// A host that is expected back is not lost.
fn is_lost(host: &[u8], cx: &Cx<'_>) -> bool {
    matches!(Presence::of(host, cx.node), Presence::Failed | Presence::Left | Presence::Unknown)
}

fn announces_removal(host: &Text, lists: &Lists) -> bool {
    let mut markers = lists.get(host).into_iter().flat_map(|list| Marker::all_in(list));
    markers.any(|marker| matches!(marker, Marker::RemovedHost(_)))
}

fn present(host: &[u8], cx: &Cx<'_>) -> Option<Member> {
    if Presence::of(host, cx.node) == Presence::Running { cx.node.member(host) } else { None }
}

fn decode(file: &[u8]) -> Option<Saved> {
    let (peers, rest) = postcard::take_from_bytes(file.strip_prefix(MAGIC)?).ok()?;
    Some(Saved { peers, proofs: postcard::from_bytes(rest).unwrap_or_default() })
}

fn encode(saved: &Saved) -> Vec<u8> {
    let mut file = MAGIC.to_vec();
    native::append(&saved.peers, &mut file);
    if !saved.proofs.is_empty() {
        native::append(&saved.proofs, &mut file);
    }
    file
}

/// Decodes a file and encodes it again, for the fuzzer. `None` if the file is damaged.
pub fn rewrite(file: &[u8]) -> Option<Vec<u8>> {
    decode(file).as_ref().map(encode)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn damaged_file_is_refused_or_stable(drained_until: Option<i64>, index: prop::sample::Index, byte: u8) {
            let peers = vec![("www".into(), "lb2".into(), Peer { drained_until, ..Peer::default() })];
            let mut file = encode(&Saved { peers, proofs: vec![("www".into(), 7)] });
            prop_assert_eq!(rewrite(&file), Some(file.clone()));

            *index.get_mut(&mut file) = byte;
            let once = rewrite(&file);
            prop_assert_eq!(once.as_deref().and_then(rewrite), once);
        }
    }
}
