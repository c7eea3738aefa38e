//! Elects the leader of one duty among the hosts that offer it, without a quorum (elections.md).
//!
//! Hosts send each other adverts. The best standby that hears no leader claims the duty, and leads once all others have seen
//! that claim or are silent. Of two leaders that meet, one gives way. Finding the hosts and stopping the work are left to the
//! driver, whose clock is that of [leases](crate::lease).
//!
//! Invariant: while the hosts hear each other, at most one leads. Debug builds assert this host's share of that: it begins no
//! term while it believes another, it renews no expired lease, and each lease ends before the others stop believing it. No
//! advert can make an assertion fail.

mod advert;
mod io;
mod number;
mod peer;
mod stall;
#[cfg(test)]
mod tests;

use self::advert::AdvertId;
pub use self::advert::{Advert, Bid, Leadership, Role};
pub use self::io::{Action, Cause, Input, Lease};
pub use self::number::LeaseNumber;
use self::peer::Peer;
use self::stall::Stall;
use crate::limits::{ADVERT_INTERVAL, ADVERT_REPEAT, ELECTION_PEERS, ELECTION_REDIAL, LEASE_ENDS_IN};
use crate::rng::Rng;
use crate::text::Text;
use crate::time::{Duration, Instant};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Set in the number of each term. Fencing tokens count microseconds, so none has it.
const TERM_MARK: u64 = 1 << 63;

/// Whether the number of a lease is that of a term without a quorum, and so no fencing token.
fn is_term(number: u64) -> bool {
    number & TERM_MARK != 0
}

/// One host's part in the election of one duty.
#[derive(Clone, Debug)]
pub struct Election {
    own: Text,
    lease_time: Duration,
    rng: Rng,
    now: Instant,
    state: State,
    peers: BTreeMap<Text, Peer>,
    /// Set while there may be a leader that this host has never heard.
    listening: Option<Listening>,
    last_stall: Option<Stall>,
    /// Earliest time at which a leader that knows no other host looks for one again.
    dial_at: Instant,
    is_vetoed: bool,
    is_leaving: bool,
    released: Option<u64>,
    /// The last advert, and the time of the next one.
    sent: AdvertId,
    advert_at: Instant,
    /// Whether the others should hear of a change at once.
    has_news: bool,
}

#[derive(Clone, Debug)]
enum State {
    Idle,
    Standby { bid: Bid, claim: Option<Claim> },
    Leader { bid: Bid, lease: Lease, renew_at: Instant, stop: Option<Cause> },
}

#[derive(Clone, Copy, Debug)]
struct Claim {
    /// The first advert that the others must acknowledge.
    advert: AdvertId,
    /// A host that has not done so by then cannot hear this one, or hears a leader that this one cannot.
    until: Instant,
}

#[derive(Clone, Copy, Debug)]
struct Listening {
    until: Instant,
    /// After a stall this host still knows the others, so their answers can end the wait. After a boot, or on a new link,
    /// the leader may be a host that it does not know.
    follows_stall: bool,
}

impl Election {
    /// An idle host that knows no other.
    pub fn new(own: Text, lease_time: Duration, seed: [u8; 32], now: Instant) -> Election {
        let mut rng = Rng::new(seed);
        Election {
            sent: AdvertId { run: rng.u64(), sequence: 0 },
            own,
            lease_time,
            rng,
            now,
            state: State::Idle,
            peers: BTreeMap::new(),
            listening: Some(Listening { until: now, follows_stall: false }),
            last_stall: None,
            dial_at: now,
            is_vetoed: false,
            is_leaving: false,
            released: None,
            advert_at: now,
            has_news: false,
        }
    }

    /// Handles an input, and appends the resulting actions in their order.
    pub fn handle(&mut self, now: Instant, input: Input<'_>, out: &mut Vec<Action>) {
        self.now = self.now.max(now);
        self.detect_stall();
        self.apply(input, out);

        let now = self.now;
        self.peers.retain(|_, peer| peer.is_expected || peer.role(now).is_some());
        self.poll_standby();
        self.poll_leader(out);

        if self.has_news || now >= self.advert_at {
            self.advertise(out);
        } else if let Input::Advert(from, Advert { wants_reply: true, .. }) = input {
            self.sent = self.sent.next();
            out.extend(self.peers.get(from).map(|peer| Action::Send(from.into(), self.advert(peer))));
        }
        self.assert_invariants();
    }

    /// Time at which [`Input::Tick`] is wanted next.
    pub fn deadline(&self) -> Instant {
        match self.state {
            State::Idle => self.advert_at,
            State::Leader { renew_at, .. } => self.advert_at.min(renew_at),
            State::Standby { claim, .. } => {
                let own = [
                    self.listening.map(|listening| listening.until),
                    self.last_stall.map(|stall| stall.awake_at),
                    claim.map(|claim| claim.until),
                ];
                let timeouts = self.peers.values().flat_map(Peer::timeouts).chain(own.into_iter().flatten());
                timeouts.filter(|at| *at > self.now).fold(self.advert_at, Instant::min)
            }
        }
    }

    /// The role that this host advertises.
    pub fn role(&self) -> Role {
        match self.state {
            State::Leader { bid, lease, ref stop, .. } => {
                let (age, is_stopping) = (self.now.since(lease.since), stop.is_some());
                // The others must outwait a lease that was granted under a longer stop time or lease time.
                let left = lease.until.since(self.now + self.hold_time()).min(LEASE_ENDS_IN);
                let bid = Bid { ends_in: bid.ends_in.max(left), ..bid };
                Role::Leader(Leadership { term: lease.term, bid, age, is_stopping })
            }
            _ if self.is_leaving => Role::Leaving,
            // A leader must not give way to a host that does not hear it.
            State::Standby { bid, .. } if !self.is_vetoed => {
                Role::Standby(Bid { preempts: bid.preempts && self.listening.is_none(), ..bid })
            }
            State::Standby { .. } | State::Idle => Role::Idle,
        }
    }

    /// The other hosts, each with its role unless it is silent.
    pub fn peers(&self) -> impl Iterator<Item = (&Text, Option<Role>)> {
        self.peers.iter().map(|(name, peer)| (name, peer.role(self.now)))
    }

    /// Whether this host is a standby that has heard no leader since it got its link.
    pub fn is_listening(&self) -> bool {
        self.listening.is_some() && matches!(self.state, State::Standby { .. })
    }

    /// The last term that each other host has released, even if this host has never heard it lead.
    pub fn released_terms(&self) -> impl Iterator<Item = u64> {
        self.peers.values().filter_map(Peer::released)
    }

    /// An advert for all hosts which says that this term has ended. A guard that outlives its agent can send it.
    pub fn release_advert(&self, term: u64) -> Advert {
        let id = AdvertId { sequence: 0, ..self.sent };
        Advert { id, role: Role::Idle, released: Some(term), ..self.advert(&Peer::new(self.now)) }
    }

    fn interval(&self) -> Duration {
        (self.lease_time / 10).min(ADVERT_INTERVAL)
    }

    /// Duration of a lease, without the time that its work needs to stop.
    fn hold_time(&self) -> Duration {
        self.lease_time / 10 * 9
    }

    /// An advert that is long overdue shows that this host has not run.
    fn detect_stall(&mut self) {
        let tolerance = self.interval() * 2;
        if self.now <= self.advert_at + tolerance {
            return;
        }

        self.last_stall = Some(Stall {
            ended: self.now,
            awake_at: self.now + tolerance,
            advert: self.sent.next(),
            had_link: !matches!(self.state, State::Idle),
        });
        self.has_news = true;
    }

    fn apply(&mut self, input: Input<'_>, out: &mut Vec<Action>) {
        self.has_news |= !matches!(input, Input::Tick | Input::Hosts(_) | Input::Advert(..));
        match input {
            Input::Tick => {}
            Input::Hosts(hosts) => self.expect(hosts),
            Input::Advert(from, advert) => self.receive(from, advert, out),
            Input::Want(bid) => self.want(bid, out),
            Input::Resume(bid, lease) => self.resume(bid, lease, out),
            Input::Release => {
                if let State::Leader { lease, .. } = std::mem::replace(&mut self.state, State::Idle) {
                    self.released = Some(lease.term);
                }
            }
            Input::Abandon => self.state = State::Idle,
            Input::Extend => {
                if let State::Leader { renew_at, .. } = &mut self.state {
                    *renew_at = self.now;
                }
            }
            Input::Veto(is_vetoed) => self.is_vetoed = is_vetoed,
            Input::Leave => self.is_leaving = true,
        }
    }

    /// What holds after each input.
    fn assert_invariants(&self) {
        debug_assert!(!self.peers.contains_key(&self.own), "a host is not its own rival");
        match &self.state {
            State::Idle | State::Standby { claim: None, .. } => {}
            State::Standby { claim: Some(claim), .. } => {
                debug_assert!(self.sent.covers(claim.advert), "a claim is advertised at once");
            }
            State::Leader { lease, stop, .. } => {
                debug_assert!(self.listening.is_none(), "a leader does not listen for another");
                debug_assert!(
                    self.now < lease.until || stop.is_some(),
                    "the work stops when its lease expires"
                );
            }
        }
    }

    fn expect(&mut self, hosts: &[Text]) {
        for name in hosts.iter().filter(|name| **name != self.own) {
            if !self.peers.contains_key(name) {
                self.peers.insert(name.clone(), Peer::new(self.now + self.lease_time));
                self.has_news = true;
            }
        }
        for (name, peer) in &mut self.peers {
            peer.is_expected = hosts.contains(name);
        }
    }

    fn receive(&mut self, from: &[u8], advert: Advert, out: &mut Vec<Action>) {
        let has_room = self.peers.len() < ELECTION_PEERS || self.peers.contains_key(from);
        if !advert.is_valid() || !has_room || *from == *self.own {
            return;
        }
        let now = self.now;
        let peer = self.peers.entry(from.into()).or_insert_with(|| Peer::new(now));
        let (was_silent, was_rival) = (peer.is_silent(now), peer.rival(now).is_some());
        peer.receive(now, advert);
        if peer.leadership(now).is_some() {
            self.listening = None;
        }
        let is_rival = peer.rival(now).is_some();
        if matches!(self.state, State::Leader { stop: None, .. }) {
            self.has_news |= is_rival && !was_rival;
            if !is_rival && (was_rival || was_silent) {
                out.push(Action::Announce);
            }
        }
    }

    fn want(&mut self, bid: Bid, out: &mut Vec<Action>) {
        self.state = State::Standby { bid, claim: None };

        let hears_a_host = self.peers.values().any(|peer| peer.is_heard(self.now));
        if hears_a_host && self.listening.is_none() {
            return;
        }

        // The link may have come up only now. A stall does not shorten a wait that had another cause.
        let follows_stall =
            self.last_stall.is_some_and(|stall| stall.explains_silence(self.now, self.lease_time))
                && self.listening.is_none_or(|listening| listening.follows_stall);
        self.listening = Some(Listening { until: self.now + self.lease_time, follows_stall });
        out.push(Action::Dial);
    }

    fn resume(&mut self, bid: Bid, lease: Lease, out: &mut Vec<Action>) {
        let (lease, stop) = match &self.state {
            State::Leader { lease: known, stop, .. } if known.term == lease.term => (*known, stop.clone()),
            _ => (lease, None),
        };
        // A guard ignores what answers its earlier request.
        out.extend(stop.clone().map(Action::Stop));

        self.state = State::Leader { bid, lease, renew_at: self.now, stop };
        self.listening = None;
    }

    fn poll_standby(&mut self) {
        let now = self.now;
        let may_claim = self.is_next() && self.has_listened();
        let State::Standby { bid, claim } = &mut self.state else { return };
        if !may_claim {
            *claim = None;
            return;
        }

        self.has_news |= claim.is_none();
        let claim = claim.get_or_insert(Claim { advert: self.sent.next(), until: now + self.lease_time });

        if now >= claim.until || self.peers.values().all(|peer| peer.consents(now, claim.advert)) {
            let bid = *bid;
            self.begin_term(bid);
        }
    }

    /// Whether this host is a standby that knows neither a leader nor a better standby.
    fn is_next(&self) -> bool {
        let Role::Standby(own) = self.role() else { return false };
        let is_ahead = |(name, peer): (&Text, &Peer)| {
            let is_better = |bid: Bid| (bid.priority, Reverse(name)) > (own.priority, Reverse(&self.own));
            peer.leadership(self.now).is_some() || peer.bid(self.now).is_some_and(is_better)
        };
        !self.peers.iter().any(is_ahead)
    }

    /// Whether this host would have heard of a leader by now.
    fn has_listened(&self) -> bool {
        let is_awake = self.last_stall.is_none_or(|stall| self.now >= stall.awake_at);
        let is_confirmed =
            self.last_stall.is_some_and(|stall| stall.is_vacancy_confirmed(self.now, &self.peers));

        match self.listening {
            None => is_awake || is_confirmed,
            Some(Listening { follows_stall: true, .. }) if is_confirmed => true,
            Some(Listening { until, .. }) => is_awake && self.now >= until,
        }
    }

    fn begin_term(&mut self, bid: Bid) {
        debug_assert!(!self.is_vetoed && !self.is_leaving, "a host that is vetoed or leaves begins no term");
        debug_assert!(
            self.peers.values().all(|peer| peer.leadership(self.now).is_none()),
            "no term begins while another is believed"
        );

        // The first renewal follows within this input, and reports the lease.
        let until = self.now + self.hold_time() + bid.ends_in;
        let lease = Lease { term: self.rng.u64() | TERM_MARK, since: self.now, until };
        self.state = State::Leader { bid, lease, renew_at: self.now, stop: None };
        self.listening = None;
        self.has_news = true;
    }

    fn poll_leader(&mut self, out: &mut Vec<Action>) {
        let now = self.now;
        let hold_end = now + self.hold_time();
        let cause = self.cause_to_stop();
        let State::Leader { bid, lease, renew_at, stop } = &mut self.state else { return };

        if let Some(cause) = cause {
            out.push(Action::Stop(cause.clone()));
            *stop = Some(cause);
            self.has_news = true;
        }

        // Hosts that have never met get no adverts from each other when a partition heals.
        if self.peers.is_empty() && now >= self.dial_at {
            self.dial_at = now + ELECTION_REDIAL;
            out.push(Action::Dial);
        }

        if now >= lease.until {
            *renew_at = Instant::NEVER;
        } else if now >= *renew_at {
            debug_assert!(*stop != Some(Cause::Expired), "an expired lease is not renewed");

            // These are the times of a lease with a quorum, so a guard survives the same stalls and restarts.
            let tenth = self.lease_time / 10;
            let stop_at = now + tenth * 6;
            *renew_at = now + tenth * 3;
            // A lease never gets shorter, because the kernel keeps an address for as long as it was once told. No advert
            // can cover more than the longest stop time, though.
            lease.until = lease.until.min(hold_end + LEASE_ENDS_IN).max(hold_end + bid.ends_in);
            debug_assert!(stop_at <= lease.until, "work begins to stop before its lease ends");
            out.push(Action::Lead(*lease, stop_at));

            // The others count from the last advert, so each renewal needs one.
            self.advert_at = now;
            let until = lease.until;
            debug_assert!(
                matches!(self.role(), Role::Leader(own) if now + self.lease_time + own.bid.ends_in >= until + self.interval()),
                "a lease ends before a standby takes over, even if one advert is lost"
            );
        }
    }

    /// A cause that the leader has not been given yet.
    fn cause_to_stop(&self) -> Option<Cause> {
        let State::Leader { lease, stop: None | Some(Cause::Preempted), .. } = self.state else {
            return None;
        };
        let (now, Role::Leader(own)) = (self.now, self.role()) else { return None };
        if now >= lease.until {
            return Some(Cause::Expired);
        }
        for (name, peer) in &self.peers {
            // Each sees the other's term shorter by the time of a packet, so both may think theirs the longer. Then the host
            // with the lower name decides.
            let is_overruled = *name < self.own && peer.outranks(own.term);
            let wins = |rival: &Leadership| {
                rival.bid.displaces(own.bid)
                    || !own.bid.displaces(rival.bid) && (rival.age > own.age || is_overruled)
            };
            if let Some(rival) = peer.rival(now).filter(|rival| own.is_stopping || wins(rival)) {
                return Some(Cause::Outranked(name.clone(), rival.age.min(own.age)));
            }
        }
        // A new leader is about to replace the bid with which it has waited.
        let is_settled = !own.is_stopping && own.age >= self.interval();
        let mut bids = self.peers.values().filter_map(|peer| peer.bid(now));
        (is_settled && bids.any(|bid| bid.displaces(own.bid))).then_some(Cause::Preempted)
    }

    fn advertise(&mut self, out: &mut Vec<Action>) {
        let now = self.now;
        let hears_leader =
            self.peers.values().any(|peer| peer.leadership(now).is_some() && peer.is_heard(now));
        let wants_reply = matches!(self.state, State::Standby { .. }) && !hears_leader;
        let pause = if std::mem::take(&mut self.has_news) {
            ADVERT_REPEAT
        } else if wants_reply || matches!(self.state, State::Leader { .. }) {
            self.interval()
        } else {
            self.interval() * 2
        };
        self.advert_at = now + pause;
        self.sent = self.sent.next();
        for (name, peer) in &self.peers {
            out.push(Action::Send(name.clone(), Advert { wants_reply, ..self.advert(peer) }));
        }
    }

    fn advert(&self, to: &Peer) -> Advert {
        let is_active_leader = matches!(self.state, State::Leader { stop: None, .. });
        Advert {
            id: self.sent,
            ack: to.last_id(),
            wants_reply: false,
            hears_leader: self
                .peers
                .values()
                .any(|peer| peer.rival(self.now).is_some() && peer.is_heard(self.now)),
            lease_time: self.lease_time,
            role: self.role(),
            released: self.released,
            outranks: if is_active_leader { to.rival(self.now).map(|rival| rival.term) } else { None },
        }
    }
}
