//! The clients that follow the health of services, and the last change that each has fetched.
//!
//! HTTP has no sessions, so a client is known by its address, its `User-Agent` and the names of its parameters. It counts
//! for as long as it is likely to ask again. Invariant: a client that has gone is forgotten within [`READER_RECENT`].

use super::index::{Index, Topic};
use crate::cx::Cx;
use crate::cx::faults::ReaderKind;
use crate::limits::DRAIN_READERS;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use villein_core::time::{Duration, Instant};

/// Pairs of a client and a service that a drain can wait for.
const READERS: usize = 1 << 14;

/// Time after its last request for which a client that keeps its connection counts as a reader.
const READER_RECENT: Duration = Duration::from_mins(2);

/// Time after a start in which the readers of the previous agent are expected back.
const READER_RETURN: Duration = Duration::from_secs(30);

/// Time in which a client that has closed its connection may come back late.
const READER_SLACK: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(crate) struct Readers {
    all: BTreeMap<Subscription, Reader>,
    /// The open connections over which a reader has asked, and whether a query is blocked on each.
    open: BTreeMap<u64, bool>,
    /// The clients that wait for any change, by their connections. After one, Traefik reads its services again.
    followers: BTreeMap<u64, Client>,
    /// Requests that were not tracked because there were too many readers.
    pub(crate) untracked: u64,
}

/// A program, as far as its requests tell.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Client {
    /// Unspecified on a Unix socket.
    pub(crate) address: IpAddr,
    pub(crate) user_agent: String,
}

/// One kind of request that a client repeats.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Subscription {
    pub(crate) topic: Topic,
    pub(crate) client: Client,
    /// Fingerprint of the names of its parameters. Traefik and Prometheus send the same `User-Agent`.
    pub(crate) shape: u32,
    /// Whether it makes blocking queries.
    pub(crate) is_watch: bool,
}

#[derive(Debug)]
struct Reader {
    /// `None` if only the previous agent has seen it.
    conn: Option<u64>,
    /// The highest index of the agent at its last request, and the time of that.
    fetched: u64,
    at: Instant,
    /// Time between its last two requests.
    interval: Option<Duration>,
    /// When it last got a change.
    news_at: Instant,
    /// Since when it is known to lack one.
    behind_since: Option<Instant>,
}

/// How far the readers of some services have followed a change.
#[derive(Debug)]
pub(crate) struct Progress<'a> {
    pub(crate) behind: BTreeSet<&'a Client>,
    /// When a poller has last fetched a change.
    pub(crate) polled_at: Option<Instant>,
}

impl Readers {
    /// Takes note that a client has the present state of its topic.
    pub(crate) fn on_read(&mut self, subscription: Subscription, conn: u64, index: &Index, now: Instant) {
        let current = index.of(&subscription.topic);
        if let Some(reader) = self.on_request(subscription, conn, now) {
            if reader.fetched < current {
                reader.news_at = now;
            }
            (reader.fetched, reader.behind_since) = (index.last(), None);
        }
    }

    /// Takes note of a request that has failed. Its client keeps what it had.
    pub(crate) fn on_refused(&mut self, subscription: Subscription, conn: u64, now: Instant) {
        if let Some(reader) = self.on_request(subscription, conn, now) {
            reader.behind_since = None;
        }
    }

    fn on_request(&mut self, subscription: Subscription, conn: u64, now: Instant) -> Option<&mut Reader> {
        self.followers.remove(&conn);
        if subscription.is_watch {
            // The first request of a watcher has no index yet, and looks like that of a poller.
            let first = Subscription { is_watch: false, ..subscription.clone() };
            if self.all.get(&first).is_some_and(|reader| reader.interval.is_none()) {
                self.all.remove(&first);
            }
        }
        let is_known = self.all.contains_key(&subscription);
        if !is_known && self.all.len() >= READERS {
            self.untracked += 1;
            return None;
        }
        let is_watch = subscription.is_watch;
        let reader = self.all.entry(subscription).or_insert(Reader::new(now));
        // The time since a restart says nothing of the interval of a client that the previous agent has known.
        reader.interval =
            is_known.then(|| if reader.conn.is_some() { now.since(reader.at) } else { DRAIN_READERS });
        reader.at = now;
        // A command that looks like a poller must not take it along when it exits.
        if is_watch || reader.conn.is_none_or(|old| !self.open.contains_key(&old)) {
            reader.conn = Some(conn);
        }
        self.open.insert(conn, false);
        Some(reader)
    }

    /// Expects the readers of the previous agent back.
    pub(super) fn restore(&mut self, subscriptions: Vec<Subscription>, now: Instant) {
        for subscription in subscriptions.into_iter().take(READERS) {
            self.all.entry(subscription).or_insert(Reader::new(now));
        }
    }

    /// The readers that are expected back.
    pub(crate) fn expected(&self, now: Instant) -> impl Iterator<Item = &Subscription> {
        let followers = self.followers(now);
        let all = self.all.iter().filter(move |(subscription, reader)| {
            reader.is_expected(subscription, &self.open, &followers, now)
        });
        all.map(|(subscription, _)| subscription)
    }

    /// Takes note that a client has the present state, and waits for the next one.
    pub(crate) fn on_blocked(&mut self, subscription: &Subscription, conn: u64, index: &Index, now: Instant) {
        self.on_read(subscription.clone(), conn, index, now);
        self.block(subscription, conn);
    }

    /// Takes note that a client keeps what it had, and waits until the agent can answer.
    pub(crate) fn on_held(&mut self, subscription: &Subscription, conn: u64, now: Instant) {
        self.on_refused(subscription.clone(), conn, now);
        self.block(subscription, conn);
    }

    fn block(&mut self, subscription: &Subscription, conn: u64) {
        if let Some(is_blocked) = self.open.get_mut(&conn) {
            *is_blocked = true;
        }
        if subscription.topic == Topic::All {
            self.followers.insert(conn, subscription.client.clone());
        }
    }

    /// A client that hangs up on its `blocked` query has gone.
    pub(crate) fn on_closed(&mut self, conn: u64, blocked: Option<&Subscription>) {
        self.open.remove(&conn);
        self.followers.remove(&conn);
        if let Some(subscription) =
            blocked.filter(|key| self.all.get(key).is_some_and(|reader| reader.conn == Some(conn)))
        {
            self.all.remove(subscription);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Forgets the readers that are not expected back.
    pub(crate) fn sweep(&mut self, index: &Index, now: Instant) {
        let followers = self.followers(now);
        self.all.retain(|subscription, reader| {
            if reader.fetched < index.of(&subscription.topic) {
                reader.behind_since.get_or_insert(now);
            }
            // Only its next request tells a poller from a single command.
            now.since(reader.at) <= DRAIN_READERS
                || reader.is_expected(subscription, &self.open, &followers, now)
        });
    }

    /// Who reads this service, or any if there is none, and has not fetched it since the agent had the index `target`.
    pub(crate) fn progress(
        &self,
        service: Option<&Topic>,
        target: u64,
        index: &Index,
        now: Instant,
    ) -> Progress<'_> {
        let is_meant = |topic: &Topic| *topic == Topic::All || service.is_none_or(|service| service == topic);
        let (followers, mut progress) =
            (self.followers(now), Progress { behind: BTreeSet::new(), polled_at: None });
        for (subscription, reader) in
            self.all.iter().filter(|(subscription, _)| is_meant(&subscription.topic))
        {
            if !reader.is_expected(subscription, &self.open, &followers, now) {
                continue;
            }
            if reader.fetched < target.min(index.of(&subscription.topic)) {
                progress.behind.insert(&subscription.client);
            } else if !subscription.is_watch {
                progress.polled_at = progress.polled_at.max(Some(reader.news_at));
            }
        }
        progress
    }

    /// The clients that watch everything, including those that are between two queries.
    fn followers(&self, now: Instant) -> BTreeSet<Client> {
        let of_all = self.all.iter().rev().take_while(|(subscription, _)| subscription.topic == Topic::All);
        let recent = of_all.filter(|(subscription, reader)| {
            subscription.is_watch && reader.is_open(&self.open) && now.since(reader.at) < READER_RECENT
        });
        recent.map(|(subscription, _)| &subscription.client).chain(self.followers.values()).cloned().collect()
    }
}

impl Subscription {
    pub(super) fn kind(&self) -> ReaderKind {
        (self.client.user_agent.clone(), self.shape)
    }

    /// Notes that its client is no longer missing, whatever else that has read before.
    pub(crate) fn on_seen(&self, cx: &mut Cx<'_>) {
        let missing = &mut cx.faults.missing_readers;
        if !missing.is_empty()
            && let Some((client, _)) = missing.remove(&self.kind())
        {
            missing.retain(|_, (other, _)| *other != client);
        }
    }
}

impl Reader {
    fn new(now: Instant) -> Reader {
        Reader { conn: None, fetched: 0, at: now, interval: None, news_at: now, behind_since: None }
    }

    fn is_open(&self, open: &BTreeMap<u64, bool>) -> bool {
        self.conn.is_some_and(|conn| open.contains_key(&conn))
    }

    fn is_expected(
        &self,
        subscription: &Subscription,
        open: &BTreeMap<u64, bool>,
        followers: &BTreeSet<Client>,
        now: Instant,
    ) -> bool {
        let patience = match self.interval {
            _ if subscription.is_watch && self.conn.is_some_and(|conn| open.get(&conn) == Some(&true)) => {
                Duration::MAX
            }
            _ if self.conn.is_none() => READER_RETURN,
            _ if self.is_open(open) => READER_RECENT,
            _ if subscription.is_watch => READER_SLACK,
            Some(interval) if interval <= DRAIN_READERS => interval * 2 + READER_SLACK,
            // A single request of a command such as `curl`, or a poller that no drain would outlast.
            _ => Duration::ZERO,
        };
        let follows = followers.contains(&subscription.client)
            && self.behind_since.is_none_or(|since| now.since(since) < READER_RECENT);
        follows || now.since(self.at) < patience
    }
}

impl fmt::Display for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = if self.user_agent.is_empty() { "a client" } else { &self.user_agent };
        if self.address.is_unspecified() {
            write!(f, "{name} on the Unix socket")
        } else {
            write!(f, "{name} at {}", self.address)
        }
    }
}
