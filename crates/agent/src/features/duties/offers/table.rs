//! Who offers which duty (leaders.md 5).
//!
//! A host says so with markers in its list, which last as long as that list, and with messages, which it must repeat. An offer
//! that was current when its sender failed stays, because that host may lead beyond a partition.
//!
//! Invariant: an offer that has expired or was superseded never counts again.

use crate::cx::Cx;
use crate::limits::{ELECTION_HOSTS, QUORUM_OFFER_INTERVAL, review_pause};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use villein_core::catalog::{List, Lists, Size};
use villein_core::member::{MemberHead, Status};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant, earliest};
use villein_model::marker::Marker;
use villein_model::peer::Offer;

/// Time for which they remember that of a live member. One that is partitioned is marked as failed sooner.
const QUORUM_OFFER_SILENCE: Duration = Duration::from_secs(30);

/// Offers of duties that a voter keeps: sixteen for each of a thousand hosts. Further ones are not listed.
const OFFERS: usize = 1 << 14;

/// Time after which a voter forgets the offers of a live host that does not repeat them. It asks every minute.
const OFFER_SILENCE: Duration = Duration::from_secs(150);

#[derive(Debug, Default)]
pub(crate) struct OfferTable {
    duties: BTreeMap<Text, Hosts>,
    /// Grows with each new list that has or had an offer.
    pub(crate) list_changes: u64,
    /// No message expires before this time.
    expire_at: Option<Instant>,
    /// While a message stays only because its sender has failed: the state of the member list that says so.
    retained_for: Option<(u64, usize, u64)>,
    /// No message is removed before this time. Readers check the validity themselves.
    paused_until: Instant,
}

/// The hosts of one duty, by the way in which they have offered it.
#[derive(Debug, Default)]
struct Hosts {
    /// Their lists offer it with a quorum. Only releases since 0.7 have that marker.
    with_quorum: BTreeSet<Text>,
    /// Their lists offer it without a quorum.
    without_quorum: BTreeSet<Text>,
    /// They have sent `Offers` to this voter.
    reports: BTreeMap<Text, Report>,
    /// They have sent `QuorumOffer`, because this host offers the duty without a quorum.
    objections: BTreeMap<Text, Validity>,
}

#[derive(Debug)]
struct Report {
    offer: Offer,
    /// The checksum of all offers of the sender, which may take several datagrams.
    sum: u32,
    validity: Validity,
}

/// For how long a message counts.
#[derive(Clone, Copy, Debug)]
struct Validity {
    until: Instant,
    /// Whether the sender's list has had the same offer. Only then does a list without it supersede the message.
    was_listed: bool,
}

/// The hosts of a duty that have the same addresses.
#[derive(Debug)]
pub(crate) struct AddressSet {
    /// Sorted. Interfaces, prefix lengths and routes are left out, because they may differ between hosts.
    pub(crate) ips: Vec<IpAddr>,
    pub(crate) hosts: Vec<Text>,
}

impl OfferTable {
    /// Whether the list of this host has an offer, or had one.
    pub(crate) fn concerns(&self, host: &Text, lists: &Lists) -> bool {
        let mut markers = lists.get(host).into_iter().flat_map(|list| Marker::all_in(list));
        markers.any(|marker| matches!(marker, Marker::Offer { .. } | Marker::Election { .. }))
            || self.duties.values().any(|hosts| hosts.was_listed(host))
    }

    pub(crate) fn on_list(&mut self, host: &Text, lists: &Lists) {
        self.list_changes += 1;
        let list = lists.get(host);
        self.update(|duty, hosts| {
            if let Some(list) = list {
                hosts.supersede_messages(duty, host, list);
            }
            hosts.with_quorum.remove(host);
            hosts.without_quorum.remove(host);
        });

        let Some(list) = list else { return };
        for marker in Marker::all_in(list) {
            let hosts = match marker {
                Marker::Offer { duty } => &mut self.duties.entry(duty).or_default().with_quorum,
                Marker::Election { duty } => &mut self.duties.entry(duty).or_default().without_quorum,
                _ => continue,
            };
            hosts.insert(host.clone());
        }
    }

    /// Takes one datagram of `Offers`. It renews the host's reports with the same checksum, and supersedes the others.
    pub(crate) fn on_reports(&mut self, host: &[u8], sum: u32, offers: Vec<Offer>, now: Instant) {
        let until = now + OFFER_SILENCE;
        self.expire_at = earliest([self.expire_at, Some(until)]);

        let mut room = OFFERS;
        self.update(|_, hosts| {
            match hosts.reports.get_mut(host) {
                Some(report) if report.sum == sum => report.validity.until = until,
                Some(_) => _ = hosts.reports.remove(host),
                None => {}
            }
            room = room.saturating_sub(hosts.reports.len());
        });

        for offer in offers.into_iter().take(room) {
            let hosts = self.duties.entry(offer.name.clone()).or_default();
            let validity = Validity { until, was_listed: hosts.with_quorum.contains(host) };
            hosts.reports.insert(host.into(), Report { offer, sum, validity });
        }
    }

    /// Takes a `QuorumOffer`.
    pub(crate) fn on_objection(&mut self, host: &[u8], duty: &[u8], is_withdrawn: bool, cx: &Cx<'_>) {
        let hosts = self.duties.entry(duty.into()).or_default();
        hosts.objections.retain(|other, validity| **other != *host && validity.is_current(other, cx));

        if !is_withdrawn && hosts.objections.len() < ELECTION_HOSTS {
            // An offer that its sender's list contradicts is either late, or ahead of the next list. Then it is repeated soon.
            let is_contradicted = hosts.without_quorum.contains(host);
            let until =
                cx.clock.now + if is_contradicted { QUORUM_OFFER_INTERVAL * 3 } else { QUORUM_OFFER_SILENCE };
            self.expire_at = earliest([self.expire_at, Some(until)]);
            hosts
                .objections
                .insert(host.into(), Validity { until, was_listed: hosts.with_quorum.contains(host) });
        }
    }

    /// A host that has left an election would not be told of a withdrawal.
    pub(crate) fn forget_objections(&mut self, duty: &Text) {
        if let Some(hosts) = self.duties.get_mut(duty) {
            hosts.objections.clear();
        }
    }

    /// Deletes the messages of a host that is no member any more.
    pub(crate) fn forget(&mut self, host: &[u8]) {
        self.update(|_, hosts| {
            hosts.reports.remove(host);
            hosts.objections.remove(host);
        });
    }

    /// Deletes each message when it expires, so that a later failure of its sender cannot revive it.
    pub(crate) fn on_tick(&mut self, cx: &Cx<'_>) {
        let now = cx.clock.now;
        let may_have_returned = self.retained_for.is_some_and(|members| members != cx.node.membership());
        if !may_have_returned && self.expire_at.is_none_or(|at| now < at) {
            return;
        }

        if now < self.paused_until {
            self.expire_at = Some(self.paused_until);
            return;
        }
        self.paused_until = now + review_pause(self.duties.values().map(|hosts| hosts.reports.len()).sum());

        let mut ends = Vec::new();
        self.update(|_, hosts| {
            hosts.reports.retain(|host, report| report.validity.is_current(host, cx));
            hosts.objections.retain(|host, validity| validity.is_current(host, cx));
            ends.extend(hosts.reports.values().map(|report| report.validity.until));
            ends.extend(hosts.objections.values().map(|validity| validity.until));
        });

        self.retained_for = ends.iter().any(|end| *end <= now).then(|| cx.node.membership());
        self.expire_at = ends.into_iter().filter(|end| *end > now).min();
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.expire_at
    }

    /// The duties that any list offers.
    pub(crate) fn listed_duties(&self) -> impl Iterator<Item = &Text> {
        self.duties.keys().filter(|duty| self.listed_hosts(duty).next().is_some())
    }

    /// The hosts whose lists offer a duty, with or without a quorum.
    pub(crate) fn listed_hosts<'a>(&'a self, duty: &Text) -> impl Iterator<Item = &'a Text> + use<'a> {
        self.duties.get(duty).into_iter().flat_map(|hosts| hosts.with_quorum.union(&hosts.without_quorum))
    }

    pub(crate) fn is_listed(&self, duty: &Text, host: &Text) -> bool {
        self.duties.get(duty).is_some_and(|hosts| hosts.is_listed(host))
    }

    /// The hosts of a duty whose addresses are known, grouped by those. It is empty if no host has an address.
    pub(crate) fn addresses(&self, duty: &Text, lists: &Lists) -> Vec<AddressSet> {
        let mut sets = BTreeMap::<_, Vec<Text>>::new();
        for host in self.listed_hosts(duty) {
            if let Some(ips) = lists.get(host).and_then(|list| announced_addresses(list, duty)) {
                sets.entry(ips).or_default().push(host.clone());
            }
        }

        if sets.keys().all(Vec::is_empty) {
            return Vec::new();
        }
        sets.into_iter().map(|(ips, hosts)| AddressSet { ips, hosts }).collect()
    }

    /// The hosts that take part in the election of a duty: the first ones by name, so that all agree on them.
    pub(crate) fn electors<'a>(&'a self, duty: &Text) -> impl Iterator<Item = &'a Text> + use<'a> {
        self.duties.get(duty).into_iter().flat_map(|hosts| &hosts.without_quorum).take(ELECTION_HOSTS)
    }

    /// Whether the election is full without this host.
    pub(crate) fn excludes(&self, duty: &Text, host: &[u8]) -> bool {
        self.electors(duty).nth(ELECTION_HOSTS - 1).is_some_and(|last| **last < *host)
    }

    /// The hosts that hold back the election of a duty, because they offer it with a quorum.
    pub(crate) fn objectors(&self, duty: &Text, cx: &Cx<'_>) -> BTreeSet<&Text> {
        let Some(hosts) = self.duties.get(duty) else { return BTreeSet::new() };
        let current = hosts.objections.iter().filter(|(host, validity)| validity.is_current(host, cx));

        // A datagram can arrive after the list that supersedes it.
        current.map(|(host, _)| host).filter(|host| !hosts.without_quorum.contains(*host)).collect()
    }

    /// The offers that hosts have reported to this voter.
    pub(crate) fn reports(&self, cx: &Cx<'_>) -> Vec<(&Text, &Offer)> {
        let all = self.duties.values().flat_map(|hosts| &hosts.reports);
        let current = all.filter(|(host, report)| report.validity.is_current(host, cx));
        current.map(|(host, report)| (host, &report.offer)).collect()
    }

    /// Changes each duty, and drops the duties that nobody offers any more.
    fn update(&mut self, mut change: impl FnMut(&Text, &mut Hosts)) {
        self.duties.retain(|duty, hosts| {
            change(duty, hosts);
            !hosts.is_empty()
        });
    }
}

impl Hosts {
    fn is_empty(&self) -> bool {
        self.with_quorum.is_empty()
            && self.without_quorum.is_empty()
            && self.reports.is_empty()
            && self.objections.is_empty()
    }

    fn is_listed(&self, host: &Text) -> bool {
        self.with_quorum.contains(host) || self.without_quorum.contains(host)
    }

    fn was_listed(&self, host: &Text) -> bool {
        self.is_listed(host)
            || self.reports.get(host).is_some_and(|report| report.validity.was_listed)
            || self.objections.get(host).is_some_and(|validity| validity.was_listed)
    }

    /// Deletes the messages that a new list contradicts. An agent that restarts without a duty sends no withdrawal.
    fn supersede_messages(&mut self, duty: &Text, host: &Text, list: &List) {
        if !self.reports.contains_key(host) && !self.objections.contains_key(host) {
            return;
        }
        let offer = Marker::Offer { duty: duty.clone() };
        let has_marker = offer.is_in(list);
        let has_switched =
            !self.without_quorum.contains(host) && Marker::Election { duty: duty.clone() }.is_in(list);

        // A full list omits markers.
        let has_dropped = !has_marker && (list.size() + Size::of(&offer.encode())).fits(Size::HOST);
        let is_superseded = |validity: &mut Validity| {
            validity.was_listed |= has_marker;
            has_switched || validity.was_listed && has_dropped
        };

        if self.objections.get_mut(host).is_some_and(is_superseded) {
            self.objections.remove(host);
        }
        // A host also reports a duty that it has dropped and cannot stop.
        if self
            .reports
            .get_mut(host)
            .is_some_and(|report| is_superseded(&mut report.validity) && !report.offer.is_stuck)
        {
            self.reports.remove(host);
        }
    }
}

impl Validity {
    /// A message does not expire while its sender counts as failed.
    fn is_current(self, sender: &Text, cx: &Cx<'_>) -> bool {
        match MemberHead::named(cx.node, sender).map(|member| member.status) {
            Some(Status::Left) => false,
            Some(Status::Failed) => true,
            _ => cx.clock.now < self.until,
        }
    }
}

/// The addresses that the owner of a list has for a duty; `None` if it has not said so.
fn announced_addresses(list: &List, wanted: &Text) -> Option<Vec<IpAddr>> {
    Marker::all_in(list).find_map(|marker| match marker {
        Marker::Addresses { duty, ips } if duty == *wanted => Some(ips),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cx::testing::TestCx;
    use villein_config::testing::config;

    /// An agent before 0.7 has no marker that could supersede its messages.
    #[test]
    fn unlisted_messages_are_deleted_when_they_expire() {
        let mut test = TestCx::new(config());
        let mut table = OfferTable::default();
        let offer = Offer { name: "job".into(), why: Text::default(), is_stuck: false };
        table.on_reports(b"old", 1, vec![offer], test.cx().clock.now);
        table.on_objection(b"old", b"www", false, &test.cx());

        let start = test.cx().clock.now;
        for (lifetime, remaining) in [(QUORUM_OFFER_SILENCE, 1), (OFFER_SILENCE, 0)] {
            assert_eq!(table.deadline(), Some(start + lifetime));
            let wait = (start + lifetime).since(test.cx().clock.now);
            test.advance(wait);
            table.on_tick(&test.cx());
            assert_eq!(table.duties.len(), remaining);
        }
        assert_eq!(table.deadline(), None);
    }
}
