//! The clients that follow the health of services, and the last change that each has fetched.
//!
//! HTTP has no sessions, so a client is known by its address, its `User-Agent` and the names of its parameters. It counts
//! for as long as it is likely to ask again. Invariant: a client that has gone is forgotten within [`READER_RECENT`].

use super::index::{Index, Topic};
use crate::limits::{DRAIN_READERS, READER_RECENT, READER_SLACK, READERS};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use villein_core::time::{Duration, Instant};

#[derive(Debug, Default)]
pub(crate) struct Readers {
    all: BTreeMap<Subscription, Reader>,
    /// The open connections over which a reader has asked.
    open: BTreeSet<u64>,
    /// The clients that wait for any change, by their connections. After one, Traefik reads its services again.
    followers: BTreeMap<u64, Client>,
}

/// A program, as far as its requests tell.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Client {
    /// Unspecified on a Unix socket.
    pub(crate) address: IpAddr,
    pub(crate) user_agent: String,
}

/// One kind of request that a client repeats.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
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
    conn: u64,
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
        self.followers.remove(&conn);
        if subscription.is_watch {
            // The first request of a watcher has no index yet, and looks like that of a poller.
            let first = Subscription { is_watch: false, ..subscription.clone() };
            if self.all.get(&first).is_some_and(|reader| reader.interval.is_none()) {
                self.all.remove(&first);
            }
        }
        let before = self.all.get(&subscription);
        if before.is_none() && self.all.len() >= READERS {
            return;
        }
        let news_at =
            before.filter(|old| old.fetched >= index.of(&subscription.topic)).map_or(now, |old| old.news_at);
        let interval = before.map(|old| now.since(old.at));
        self.all.insert(
            subscription,
            Reader { conn, fetched: index.last(), at: now, interval, news_at, behind_since: None },
        );
        self.open.insert(conn);
    }

    /// Takes note that a client has the present state, and waits for the next one.
    pub(crate) fn on_blocked(&mut self, subscription: &Subscription, conn: u64, index: &Index, now: Instant) {
        self.on_read(subscription.clone(), conn, index, now);
        if subscription.topic == Topic::All {
            self.followers.insert(conn, subscription.client.clone());
        }
    }

    /// A client that hangs up on its `blocked` query has gone.
    pub(crate) fn on_closed(&mut self, conn: u64, blocked: Option<&Subscription>) {
        self.open.remove(&conn);
        self.followers.remove(&conn);
        if let Some(subscription) =
            blocked.filter(|key| self.all.get(key).is_some_and(|reader| reader.conn == conn))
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

    /// Who reads any of these topics, and has not fetched them since the agent had the index `target`.
    pub(crate) fn progress(
        &self,
        topics: &BTreeSet<Topic>,
        target: u64,
        index: &Index,
        now: Instant,
    ) -> Progress<'_> {
        let (followers, mut progress) =
            (self.followers(now), Progress { behind: BTreeSet::new(), polled_at: None });
        for (subscription, reader) in
            self.all.iter().filter(|(subscription, _)| topics.contains(&subscription.topic))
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
            subscription.is_watch && self.open.contains(&reader.conn) && now.since(reader.at) < READER_RECENT
        });
        recent.map(|(subscription, _)| &subscription.client).chain(self.followers.values()).cloned().collect()
    }
}

impl Reader {
    fn is_expected(
        &self,
        subscription: &Subscription,
        open: &BTreeSet<u64>,
        followers: &BTreeSet<Client>,
        now: Instant,
    ) -> bool {
        let patience = match self.interval {
            _ if open.contains(&self.conn) => READER_RECENT,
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
