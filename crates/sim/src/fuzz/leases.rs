//! Messages about leases, as any member may send them to a voter that also holds a lease.

use super::pieces;
use villein_core::election::{self, Bid, Election, Role};
use villein_core::lease::{Action, Input, Leases, Message, Past, TIMES, Terms, Want};
use villein_core::limits::{LEASE_ENDS_IN, LEASE_PLACES};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

/// Checks that what is understood can be written down again, that a voter grants no more places than there can be, and
/// that it sends only packets that others understand.
pub fn leases(bytes: &[u8]) {
    adverts(bytes);
    let mut now = Instant::from_nanos(1 << 40);
    let mut voter = Leases::new(terms(), [7; 32], Past { bound: 1, ..Past::default() }, now);
    now = now + Duration::from_secs(6);
    let want = Want {
        name: "vip".into(),
        at_most: 1,
        priority: 0,
        takes_back: false,
        waits: true,
        ends_in: Duration::from_secs(1),
    };
    give(&mut voter, now, Input::Want { id: 1, want });
    for (how, message) in pieces(bytes) {
        if let Some(message) = Message::decode(message) {
            assert_eq!(Message::decode(&message.encode()), Some(message));
        }
        now = now + Duration::from_millis(u64::from(how) * 10);
        let from = if how % 2 == 0 { b"b" } else { b"c" };
        give(&mut voter, now, Input::Message { from, bytes: message });
        assert!(voter.deadline() > now, "a voter has done what was due");
    }
}

/// Checks that no advert keeps an election without a quorum from ending once its sender is silent.
fn adverts(bytes: &[u8]) {
    let (mut now, mut actions) = (Instant::ORIGIN, Vec::new());
    let mut host = Election::new("b".into(), TIMES[0], [7; 32], now);
    host.handle(now, election::Input::Want(Bid::default()), &mut actions);
    for (how, message) in pieces(bytes) {
        let Ok(advert) = postcard::from_bytes(message) else { continue };
        now = now + Duration::from_millis(u64::from(how) * 10);
        host.handle(
            now,
            election::Input::Advert(if how % 2 == 0 { b"a" } else { b"c" }, advert),
            &mut actions,
        );
        assert!(host.deadline() > now, "an election has done what was due");
    }
    now = now + TIMES[1] + LEASE_ENDS_IN;
    let end = now + TIMES[0];
    while now < end {
        host.handle(now, election::Input::Tick, &mut actions);
        now = host.deadline();
    }
    assert!(matches!(host.role(), Role::Leader(_)), "{host:?}");
}

/// The advert of a host that leads.
pub(super) fn advert() -> Vec<u8> {
    let (now, mut actions) = (Instant::ORIGIN, Vec::new());
    let mut host = Election::new("a".into(), TIMES[0], [1; 32], now);
    let lease = election::Lease { term: u64::MAX, since: now, until: Instant::NEVER };
    host.handle(now, election::Input::Resume(Bid::default(), lease), &mut actions);
    host.handle(now, election::Input::Hosts(&["b".into()]), &mut actions);
    let Some(election::Action::Send(_, advert)) = actions.pop() else {
        unreachable!("a new host gets an advert")
    };
    postcard::to_vec(&advert).expect("a vector has room")
}

/// Terms of the voter `a`.
pub(super) fn terms() -> Terms {
    let voters = ["a", "b", "c"].map(Text::from);
    Terms::new("a".into(), voters.to_vec(), Duration::from_secs(5)).expect("they are sound")
}

fn give(voter: &mut Leases, now: Instant, input: Input<'_>) {
    let mut inputs = Vec::new();
    let mut actions = Vec::new();
    voter.handle(now, input, &mut actions);
    for action in actions {
        match action {
            Action::Send { bytes, .. } => {
                assert!(bytes.len() <= 1300 && Message::decode(&bytes).is_some(), "{} bytes", bytes.len());
            }
            Action::Save(bound) => inputs.push(Input::Saved(bound)),
            Action::SaveTime(time) => inputs.push(Input::SavedTime(time)),
            Action::Spread(bytes) => assert!(Message::decode(&bytes).is_some()),
            Action::Event(..) => {}
        }
    }
    for known in voter.known().expect("it votes") {
        assert!(known.holders.len() <= usize::from(LEASE_PLACES), "{known:?}");
    }
    for input in inputs {
        give(voter, now, input);
    }
}
