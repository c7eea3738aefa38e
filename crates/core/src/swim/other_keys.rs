//! Peers that encrypt with another key than this node: those that have only an older one, and those that no key of this
//! node can read. Peers of which only one side has a key are remembered here too.
//!
//! A peer with an older key that is still installed is answered with that key, and the layer above hands the newer one
//! on ([`Notice::OldKey`]). A peer that cannot be read is remembered, so that it is said once what to do. The
//! invariants: nothing is sent with a key that the peer has not used itself; the number of remembered peers is bounded.

use super::rules::State;
use super::{Notice, Swim};
use crate::crypto::Key;
use crate::cx::Cx;
use crate::limits;
use crate::member::WireAddr;
use crate::note::Note;
use crate::time::{Duration, Instant};
use crate::wire::message::{PushNode, PushPull};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

/// Time for which a peer must go on before it counts as a stranger. One that was away while the key was changed cannot
/// read the first packets either, and gets the key within milliseconds.
const PATIENCE: Duration = Duration::from_secs(5);
/// Time after which a peer that is silent is forgotten. One that goes on tries it every minute.
const FORGOTTEN_AFTER: Duration = Duration::from_mins(10);
/// The same for a peer of which only one side has a key. Some member of a cluster tries to reconnect about every 30 s.
const MISMATCH_MEMORY: Duration = Duration::from_mins(3);

/// Hosts that sent something that no key of this node decrypts.
#[derive(Debug, Default)]
pub(super) struct KeyMismatches {
    heard: BTreeMap<IpAddr, KeyMismatch>,
}

#[derive(Clone, Copy, Debug)]
struct KeyMismatch {
    first: Instant,
    last: Instant,
    is_reported: bool,
}

impl KeyMismatches {
    /// Records a host. Returns whether it has just turned out to be a stranger. Without room, it is not remembered.
    fn hear(&mut self, from: IpAddr, now: Instant) -> bool {
        self.heard.retain(|_, mismatch| now <= mismatch.last + FORGOTTEN_AFTER);
        if self.heard.len() >= limits::STRANGERS && !self.heard.contains_key(&from) {
            return false;
        }
        let new = KeyMismatch { first: now, last: now, is_reported: false };
        let mismatch = self.heard.entry(from).or_insert(new);
        mismatch.last = now;
        now >= mismatch.first + PATIENCE && !std::mem::replace(&mut mismatch.is_reported, true)
    }
}

/// Hosts with which a stream has failed because only one side has a key.
#[derive(Debug, Default)]
pub(super) struct EncryptionMismatches {
    /// When each has last answered or called without encryption.
    keyless: BTreeMap<IpAddr, Instant>,
    /// When each has last called this node, which has no key, with encryption.
    encrypted: BTreeMap<IpAddr, Instant>,
    /// The number of those calls since the last silence.
    encrypted_calls: u32,
}

/// Records a host. Without room, it is not remembered.
fn remember(hosts: &mut BTreeMap<IpAddr, Instant>, host: IpAddr, now: Instant) {
    hosts.retain(|_, last| now <= *last + MISMATCH_MEMORY);
    if hosts.len() < limits::STRANGERS || hosts.contains_key(&host) {
        hosts.insert(host, now);
    }
}

fn recent(hosts: &BTreeMap<IpAddr, Instant>, now: Instant) -> impl Iterator<Item = IpAddr> + '_ {
    hosts.iter().filter(move |(_, last)| now <= **last + MISMATCH_MEMORY).map(|(host, _)| *host)
}

impl Swim {
    /// Handles a stream without encryption, on a node that insists on it.
    pub(super) fn on_keyless_stream(&mut self, peer: SocketAddr, now: Instant) {
        remember(&mut self.encryption_mismatches.keyless, peer.ip().to_canonical(), now);
    }

    /// Handles an encrypted stream, on a node without a key.
    pub(super) fn on_encrypted_stream(&mut self, peer: SocketAddr, now: Instant) {
        let mismatches = &mut self.encryption_mismatches;
        if recent(&mismatches.encrypted, now).next().is_none() {
            mismatches.encrypted_calls = 0;
        }
        mismatches.encrypted_calls = mismatches.encrypted_calls.saturating_add(1);
        remember(&mut mismatches.encrypted, peer.ip().to_canonical(), now);
    }

    /// Hosts that have lately used no encryption.
    pub(crate) fn keyless_peers(&self, now: Instant) -> impl Iterator<Item = IpAddr> + '_ {
        recent(&self.encryption_mismatches.keyless, now)
    }

    /// Hosts that keep calling with encryption. One call proves nothing, because a port scanner may send the same first byte.
    pub(crate) fn encrypted_callers(&self, now: Instant) -> impl Iterator<Item = IpAddr> + '_ {
        let mismatches = &self.encryption_mismatches;
        recent(&mismatches.encrypted, now).filter(|_| mismatches.encrypted_calls > 1)
    }

    /// Handles something that no key of this node decrypts. A node with company takes the sender for a stranger. A node
    /// that is alone says once that it may be the stranger itself.
    pub(crate) fn on_undecryptable(&mut self, from: SocketAddr, cx: &mut Cx<'_>) {
        let from = from.ip().to_canonical();
        let is_first = self.key_mismatches(cx.now).next().is_none();
        if !self.key_mismatches.hear(from, cx.now) {
            return;
        }
        if self.others_live() {
            cx.note(Note::KeyOfStranger { from });
        } else if is_first {
            cx.note(Note::KeyOutdated { at: from });
        }
    }

    /// Forgets a stranger, because a member has joined from its address.
    pub(crate) fn forget_key_mismatch(&mut self, at: IpAddr) {
        self.key_mismatches.heard.remove(&at.to_canonical());
        self.encryption_mismatches.keyless.remove(&at.to_canonical());
    }

    /// Hosts that go on sending what no key of this node decrypts.
    pub(crate) fn key_mismatches(&self, now: Instant) -> impl Iterator<Item = IpAddr> + '_ {
        let goes_on =
            move |mismatch: &KeyMismatch| mismatch.is_reported && now <= mismatch.last + FORGOTTEN_AFTER;
        self.key_mismatches.heard.iter().filter(move |(_, mismatch)| goes_on(mismatch)).map(|(from, _)| *from)
    }

    /// Notice about a peer that joins with another installed key. The peer is found among the nodes of its own state: it
    /// is at the address from which it connected, or this node does not know yet that it is alive.
    pub(super) fn of_old_key(&self, key: &Key, from: SocketAddr, theirs: &PushPull<'_>) -> Option<Notice> {
        let is_absent =
            |name: &[u8]| self.table.find(name).is_none_or(|idx| !self.table.get(idx).state.is_live());
        let place = |node: &PushNode<'_>| {
            let ip = WireAddr::from_bytes(node.addr)?.ip();
            let port = if node.port == 0 { self.port } else { node.port };
            let is_wanted = node.state == State::Alive as i64
                && *node.name != *self.name.as_bytes()
                && (ip.to_canonical() == from.ip().to_canonical() || is_absent(node.name));
            is_wanted.then_some(SocketAddr::new(ip, port))
        };
        let to: Vec<SocketAddr> = theirs.nodes.iter().filter_map(place).take(limits::NEWCOMERS).collect();
        (!to.is_empty()).then(|| Notice::OldKey { key: key.clone(), to })
    }

    /// Notice about a peer whose periodic exchange, in either dialect, uses another installed key: it has missed the
    /// change of the key, and was not restarted. It is one of the known nodes at the address from which it connected.
    pub(super) fn at_work_with_old_key(&self, key: &Key, from: SocketAddr) -> Option<Notice> {
        let places = self.table.iter().map(|(_, entry)| entry.identity.socket_addr());
        let is_there = |place: &SocketAddr| place.ip().to_canonical() == from.ip().to_canonical();
        let to: Vec<SocketAddr> = places.filter(is_there).take(limits::NEWCOMERS).collect();
        (!to.is_empty()).then(|| Notice::OldKey { key: key.clone(), to })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_mismatch_is_reported_once() {
        let mut key_mismatches = KeyMismatches::default();
        let ip = |last: u8| IpAddr::from([10, 0, 0, last]);
        let at = |seconds| Instant::ORIGIN + Duration::from_secs(seconds);
        let reported: Vec<u64> = (0..2000).filter(|second| key_mismatches.hear(ip(1), at(*second))).collect();
        assert_eq!(reported, [5]);
        // One that was silent for long begins anew.
        assert!(!key_mismatches.hear(ip(1), at(3000)) && key_mismatches.hear(ip(1), at(3005)));

        for last in 2..=limits::STRANGERS as u8 {
            assert!(!key_mismatches.hear(ip(last), at(3005)));
        }
        assert!(
            !key_mismatches.hear(ip(255), at(3005)) && !key_mismatches.hear(ip(255), at(3010)),
            "there is no room"
        );
        assert!(key_mismatches.hear(ip(2), at(3010)));
        assert!(!key_mismatches.hear(ip(255), at(4000)) && key_mismatches.hear(ip(255), at(4005)));
    }
}
