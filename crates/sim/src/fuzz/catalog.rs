//! The catalog's datagrams, requests and responses, as any member may send them, and its file.
//!
//! The input consists of pieces. The low bits of the byte before each say what it is, and the high bits how much time
//! passes before.

use super::{Progress, SEPARATOR, pieces, twins};
use crate::containers::{self, Labels};
use std::collections::VecDeque;
use villein_agent::records::catalog_file::decode;
use villein_core::catalog::{Action, Catalog, Input, List, Lists, Peer, RequestId, Role, Size};
use villein_core::time::{Duration, Instant};
use villein_core::wire::native;
use villein_model::service::State;
use villein_model::service::endpoint::Endpoint;

/// Kinds of pieces. Any other changes the members, with one byte for the role of each.
const DATAGRAM: u8 = 0;
const REQUEST: u8 = 1;
const RESPONSE: u8 = 2;
const NO_RESPONSE: u8 = 3;
const FILE: u8 = 4;

/// Milliseconds that pass before a piece arrives.
const PAUSES: [u64; 4] = [0, 200, 1000, 11_000];

/// The members. The first is the one that is fuzzed.
const NAMES: [&str; 4] = ["a", "b", "c", "d"];

/// Requests that may be open at once: eight fetches and a comparison.
const OPEN: usize = 9;

/// Longest datagram of a catalog's own. One that it forwards is as long as it came, with another sender.
const PACKET: usize = 1100;

/// Two equal catalogs that get the same inputs.
struct Member {
    twins: [Catalog; 2],
    now: Instant,
    progress: Progress,
    peers: Vec<Peer>,
    open: VecDeque<(RequestId, Vec<u8>)>,
    sent: Vec<Vec<u8>>,
}

fn list_of(host: usize, first: State) -> List {
    containers::list(host, 2, Labels::Shared, first)
}

/// The members, of which the others have the roles that these bytes choose, or are live.
fn peers(roles: &[u8]) -> Vec<Peer> {
    let peer = |(at, name): (usize, &&str)| {
        let choice = at.checked_sub(1).and_then(|at| roles.get(at)).map_or(0, |byte| byte % 6);
        let role = *[Role::Live, Role::Restarting, Role::Silent, Role::Failed, Role::Left]
            .get(usize::from(choice))?;
        Some(Peer { name: (*name).into(), addr: twins::addr(at as u8), role })
    };
    NAMES.iter().enumerate().filter_map(peer).collect()
}

/// Checks that no peer changes the host's own list or makes the catalog exceed a limit, that equal inputs give equal
/// actions, and that an honest member still gets the host's list afterwards.
pub fn catalog(bytes: &[u8]) {
    let mut member = Member::new(0, Instant::ORIGIN);
    let own = list_of(0, State::Well);
    for (how, piece) in pieces(bytes) {
        member.pass(Duration::from_millis(PAUSES[usize::from(how >> 6)]));
        member.take(how & 7, piece);
        assert_eq!(member.twins[0].lists().get(b"a").map(|list| &**list), Some(&own));
        member.check_lists();
        for datagram in member.sent.drain(..) {
            assert!(datagram.len() <= PACKET.max(piece.len() + 1), "{} bytes", datagram.len());
        }
    }
    while !member.open.is_empty() {
        member.take(NO_RESPONSE, b"");
    }
    member.set_peers(peers(&[]));
    let mut honest = Member::new(1, member.now);
    converse(&mut member, &mut honest);
    assert_eq!(honest.twins[0].lists().get(b"a").map(|list| &**list), Some(&own));
}

impl Member {
    fn new(number: usize, now: Instant) -> Member {
        let twins = [(); 2].map(|()| Catalog::new(NAMES[number].into(), [7; 32]));
        let (progress, open, sent) = (Progress::default(), VecDeque::new(), Vec::new());
        let mut member = Member { twins, now, progress, peers: Vec::new(), open, sent };
        member.set_peers(peers(&[]));
        member.publish(&list_of(number, State::Well));
        member
    }

    fn set_peers(&mut self, peers: Vec<Peer>) {
        self.give(|| Input::Members(peers.clone()));
        self.peers = peers;
    }

    fn publish(&mut self, list: &List) {
        self.give(|| Input::Publish { list: list.clone(), unix_seconds: 1 });
    }

    /// Handles one piece. Returns the answer if it is a request.
    fn take(&mut self, kind: u8, piece: &[u8]) -> Option<Vec<u8>> {
        match kind {
            DATAGRAM => self.give(|| Input::Datagram(twins::addr(1), piece)),
            REQUEST => {
                let [answer, other] = self.twins.each_ref().map(|catalog| catalog.answer(piece));
                assert_eq!(answer, other);
                // A page, the list that has filled it, and the names and versions of their owners.
                assert!(answer.as_ref().is_none_or(|answer| answer.len() <= 6 * Size::HOST.bytes));
                return answer;
            }
            RESPONSE | NO_RESPONSE => {
                let id = self.open.pop_front().map_or(RequestId(0), |(id, _)| id);
                self.give(|| Input::Response(id, (kind == RESPONSE).then_some(piece)));
            }
            FILE => {
                for (owner, _, version, list) in decode(piece) {
                    self.give(|| Input::Restore(owner.clone(), version, list.clone()));
                }
            }
            _ => self.set_peers(peers(piece)),
        }
        None
    }

    fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some(at) = self.twins[0].deadline().filter(|at| *at <= end) {
            self.now = self.now.max(at);
            self.progress.on_tick(self.now);
            self.give(|| Input::Tick);
        }
        self.now = end;
    }

    fn give<'a>(&mut self, input: impl Fn() -> Input<'a>) {
        let [actions, others] = self.twins.each_mut().map(|catalog| {
            let mut actions = Vec::new();
            catalog.handle(self.now, input(), &mut actions);
            actions
        });
        assert_eq!((&actions, self.twins[0].deadline()), (&others, self.twins[1].deadline()));
        for action in actions {
            match action {
                Action::Send { to, bytes } => {
                    assert!((0..NAMES.len()).any(|at| to == twins::addr(at as u8)), "{to} is no member");
                    self.sent.push(bytes);
                }
                Action::Request { id, bytes, .. } => self.open.push_back((id, bytes)),
            }
        }
        assert!(self.open.len() <= OPEN, "{} requests", self.open.len());
    }

    fn check_lists(&self) {
        let (lists, mut total) = (self.twins[0].lists(), Size::default());
        for (owner, list) in lists.iter() {
            assert!(self.peers.iter().any(|peer| peer.name == *owner), "{owner} is no member");
            assert!(list.size().fits(Size::HOST));
            assert!(list.instances().is_sorted_by(|one, other| one.id < other.id));
            for endpoint in list.instances().iter().filter_map(Endpoint::read) {
                assert!(endpoint.label().bytes().all(|byte| byte.is_ascii_graphic()), "{endpoint:?}");
                assert_eq!(Endpoint::read(&endpoint.listed()), Some(endpoint));
            }
            total = total + list.size();
        }
        assert_eq!(total, lists.total());
        assert!(total.fits(Lists::LIMIT + Lists::LIMIT));
    }
}

/// Lets two members talk for three seconds; each gets all that the other sends. Returns what the first got, as pieces.
fn converse(first: &mut Member, second: &mut Member) -> Vec<Vec<u8>> {
    let mut heard = Vec::new();
    for _ in 0..15 {
        first.pass(Duration::from_millis(PAUSES[1]));
        second.pass(Duration::from_millis(PAUSES[1]));
        heard.push(vec![1 << 6 | REQUEST]);
        let mut tell = |first: &mut Member, kind: u8, piece: &[u8]| {
            heard.push([&[kind], piece].concat());
            first.take(kind, piece)
        };
        for datagram in std::mem::take(&mut second.sent) {
            tell(first, DATAGRAM, &datagram);
        }
        for datagram in std::mem::take(&mut first.sent) {
            second.take(DATAGRAM, &datagram);
        }
        while let Some((_, request)) = second.open.front().cloned() {
            second.take(RESPONSE, &tell(first, REQUEST, &request).expect("an honest request is answered"));
        }
        while let Some((_, request)) = first.open.front().cloned() {
            tell(first, RESPONSE, &second.take(REQUEST, &request).expect("an honest request is answered"));
        }
    }
    heard
}

/// A `SNAPSHOT.catalog` with the lists of all members.
pub(super) fn file() -> Vec<u8> {
    let host = |(at, name): (usize, &&'static str)| {
        (*name, vec![10, 0, 0, at as u8 + 1], 5000_u64, list_of(at, State::Ill))
    };
    let mut file = b"villein catalog 1\n".to_vec();
    native::append(&NAMES.iter().enumerate().map(host).collect::<Vec<_>>(), &mut file);
    file
}

/// Conversations with an honest member whose list changes, and the file of an earlier run.
pub(super) fn seeds() -> Vec<Vec<u8>> {
    let changes = [
        list_of(1, State::Ill),
        list_of(2, State::Well),
        containers::list(1, 6, Labels::WithPort, State::Well),
    ];
    let conversation = |list: &List| {
        let [mut first, mut second] = [0, 1].map(|number| Member::new(number, Instant::ORIGIN));
        // The first list gets lost, so a comparison has to find it.
        second.sent.clear();
        let before = converse(&mut first, &mut second);
        second.publish(list);
        [before, converse(&mut first, &mut second)].concat().join(SEPARATOR)
    };
    let restart = [[&[FILE], &file()[..]].concat(), vec![0xc5, 1, 2, 3], vec![0xc5]].join(SEPARATOR);
    changes.iter().map(conversation).chain([restart]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_carry_remote_catalog() {
        let sizes = seeds().into_iter().map(|seed| {
            let mut member = Member::new(0, Instant::ORIGIN);
            for (how, piece) in pieces(&seed) {
                member.pass(Duration::from_millis(PAUSES[usize::from(how >> 6)]));
                member.take(how & 7, piece);
            }
            member.twins[0].lists().get(b"b").map(|list| list.instances().len())
        });
        assert_eq!(sizes.collect::<Vec<_>>(), [2, 2, 6, 2].map(Some));
    }
}
