//! What one link answers. `cargo xtask sim store` tests links together.

use super::{envelope, list, stored};
use villein_core::store::kv::{
    self, Answer, Answers, Ask, Block, Error, Found, Item, Op, Page, Query, Read, ReplicaDetails, Scope,
    Verb, limits,
};
use villein_core::store::{
    Action, Body, Config, Envelope, Input, Leadership, LeaseStatus, Link, ListVersion, Local, LogVersion,
    Stored, ToAgent,
};
use villein_core::time::{Duration, Instant};

pub(super) fn config() -> Config {
    Config {
        name: "x".into(),
        may_vote: true,
        accepts_plaintext: false,
        token_store: None,
        static_voters: Vec::new(),
        lease_time: Duration::from_secs(3),
    }
}

/// The link of host `x`, which has no replica.
fn link(token_store: Option<u64>, has_list: bool) -> Link {
    let file = has_list.then(|| Stored { owner: "x".into(), id: None, ..stored(list()) }.encode());
    Link::new(Config { token_store, ..config() }, [1; 32], file.as_deref(), Instant::ORIGIN)
}

fn give(link: &mut Link, input: Input<'_>) -> Vec<Action> {
    give_at(link, Instant::ORIGIN, input)
}

pub(super) fn give_at(link: &mut Link, now: Instant, input: Input<'_>) -> Vec<Action> {
    let local = Local {
        addr: ([192, 0, 2, 9], 7946).into(),
        unix_seconds: 1,
        is_ephemeral: false,
        is_drained: false,
        lease_status: LeaseStatus::default(),
    };
    let mut out = Vec::new();
    link.handle(now, input, &local, &mut out);
    out
}

fn sent(actions: &[Action]) -> Vec<Body> {
    let body = |action: &Action| match action {
        Action::Send { bytes, .. } => Some(Envelope::decode(bytes).expect("it is valid").body),
        _ => None,
    };
    actions.iter().filter_map(body).collect()
}

#[test]
fn message_with_another_version_makes_the_newer_side_send_its_list() {
    let own = list().version;
    for (index, expected) in [
        (own.index - 1, vec![Body::List(list(), Leadership::Unknown)]),
        (own.index, vec![]),
        (own.index + 1, vec![Body::Hello]),
    ] {
        let hello = Envelope { version: Some(ListVersion { index, ..own }), ..envelope(Body::Hello) };
        assert_eq!(sent(&give(&mut link(None, true), Input::Message(hello))), expected, "{index}");
    }
}

#[test]
fn leadership_is_what_the_leader_has_reported_recently() {
    let (mut link, held) = (link(None, true), Leadership::Held(Box::default()));
    let leader = list().seat(list().leader).expect("the list has its leader").name.clone();
    for (from, expected) in [("other".into(), &Leadership::Unknown), (leader, &held)] {
        give(&mut link, Input::Message(Envelope { from, ..envelope(Body::List(list(), held.clone())) }));
        assert_eq!(link.leadership(Instant::ORIGIN), *expected);
    }
    let after = |seconds| link.leadership(Instant::ORIGIN + Duration::from_secs(seconds));
    assert!(matches!(after(189), Leadership::Held(observation) if observation.committed.as_secs() == 189));
    assert_eq!(after(190), Leadership::Vacant);
}

#[test]
fn join_token_refuses_an_init_but_not_a_recovery() {
    let (token, version) = (Some(list().version.log.store), Some(list().version));
    for (token, version, objects) in [(None, None, false), (token, None, true), (token, version, false)] {
        let request = Envelope { version, ..envelope(Body::ReportRequest(7)) };
        let answers = sent(&give(&mut link(token, false), Input::Message(request)));
        let Some(Body::ReportResponse(7, report)) = answers.last() else { panic!("{answers:?}") };
        assert_eq!(report.is_founding, objects, "{token:?}, {version:?}");
    }
}

#[test]
fn result_takes_only_the_next_page_of_the_same_state() {
    let link = &mut link(None, true);
    let read = Read { query: Query::Get(Scope::Tree("".into())), is_stale: false };
    let asked = sent(&give(link, Input::Request(1, kv::Request::Read(read, None))));
    let [Body::Asks(kv::Asks { run, .. })] = asked[..] else { panic!("{asked:?}") };
    let mut give_page = |key: &str, applied, offset| {
        let found = Found { index: 1, applied, items: vec![Item::Key(key.into(), kv::Entry::default())] };
        let page = Answer::Page(Page { found, offset, is_last: offset > 0 });
        let answers = Answers {
            run,
            leads: Some(1),
            applied,
            answers: vec![(1, page)],
            details: ReplicaDetails::default(),
        };
        give(link, Input::Message(envelope(Body::Answers(answers)))).into_iter().find_map(|action| {
            match action {
                Action::Answered(_, Ok(found)) => {
                    Some(found.entries().map(|(key, _)| key.to_string()).collect::<Vec<_>>())
                }
                _ => None,
            }
        })
    };
    assert_eq!(give_page("first", 5, 0), None);
    assert_eq!(give_page("of another state", 6, 1), None);
    assert_eq!(give_page("third", 5, 2), None);
    assert_eq!(give_page("second", 5, 1), Some(vec!["first".to_owned(), "second".to_owned()]));
}

const NEW: ReplicaDetails = ReplicaDetails {
    is_current: false,
    supports: LogVersion::LATEST,
    log_version: LogVersion::FIRST,
    follows: false,
    usage: kv::Usage { keys: 0, bytes: 0, sessions: 0 },
};

/// Begins request 1, and returns an answer of the leader to its search.
fn begin(link: &mut Link, request: kv::Request) -> Answers {
    let asked = sent(&give(link, Input::Request(1, request)));
    let [Body::Asks(kv::Asks { run, .. })] = asked[..] else { panic!("{asked:?}") };
    Answers { run, leads: Some(1), applied: 5, answers: Vec::new(), details: NEW }
}

fn answer(link: &mut Link, answers: Answers) -> Vec<Action> {
    give(link, Input::Message(envelope(Body::Answers(answers))))
}

fn asked(actions: &[Action]) -> Vec<Ask> {
    let asks = |body| if let Body::Asks(kv::Asks { asks, .. }) = body { asks } else { Vec::new() };
    sent(actions).into_iter().flat_map(asks).map(|(_, ask)| ask).collect()
}

fn failure(actions: &[Action]) -> Option<Error> {
    actions
        .iter()
        .find_map(|action| if let Action::Answered(1, Err(error)) = action { Some(*error) } else { None })
}

fn long_key() -> Op {
    Op::new(Verb::Set, "k".repeat(limits::SHORT_KEY + 1).into())
}

#[test]
fn failure_names_what_the_replicas_have_answered() {
    for (leads, follows, is_silent, expected) in [
        (None, false, true, Error::Unreachable),
        (None, false, false, Error::NoLeader),
        (None, true, false, Error::LeaderUnreachable),
        (Some(1), false, false, Error::LeaderStalled),
    ] {
        let link = &mut link(None, true);
        let read = Read { query: Query::Get(Scope::Key("k".into())), is_stale: false };
        let answers = Answers {
            leads,
            details: ReplicaDetails { follows, ..NEW },
            ..begin(link, kv::Request::Read(read, None))
        };
        let end = Instant::ORIGIN + limits::PATIENCE;
        let answered_at =
            if is_silent { Instant::ORIGIN } else { Instant::ORIGIN + limits::PATIENCE * 9 / 10 };
        give_at(link, answered_at, Input::Message(envelope(Body::Answers(answers))));
        assert_eq!(failure(&give_at(link, end, Input::Tick)), Some(expected));
    }
}

/// The hosts that get a question, and not just a search.
fn asked_hosts(actions: &[Action]) -> Vec<String> {
    let host = |action: &Action| match action {
        Action::Send { to, .. } if !asked(std::slice::from_ref(action)).is_empty() => Some(to.to_string()),
        _ => None,
    };
    actions.iter().filter_map(host).collect()
}

/// The only voter in the list is the favourite `a`, and `b` has become the leader.
#[test]
fn stale_read_goes_to_the_favourite_only_if_that_is_current() {
    for (is_stale, is_current, expected) in [(true, true, &["a"][..]), (true, false, &[]), (false, true, &[])]
    {
        let link = &mut link(None, true);
        let read = Read { query: Query::Get(Scope::Key("k".into())), is_stale };
        let of_leader = begin(link, kv::Request::Read(read, None));
        let from_b = Envelope { from: "b".into(), ..envelope(Body::Answers(of_leader.clone())) };
        assert_eq!(asked_hosts(&give(link, Input::Message(from_b))), ["b"]);
        let details = ReplicaDetails { follows: true, is_current, ..NEW };
        assert_eq!(asked_hosts(&answer(link, Answers { leads: None, details, ..of_leader })), expected);
    }
}

#[test]
fn agent_that_has_waited_asks_for_tcp() {
    let link = &mut link(None, true);
    let read = Read { query: Query::Get(Scope::Key("k".into())), is_stale: false };
    let answers = begin(link, kv::Request::Read(read, None));
    for (seconds, expected) in [(0, true), (1, true), (2, false)] {
        let now = Instant::ORIGIN + Duration::from_secs(seconds);
        let bodies = sent(&give_at(link, now, Input::Message(envelope(Body::Answers(answers.clone())))));
        assert!(
            matches!(bodies[..], [Body::Asks(kv::Asks { takes_parts, .. })] if takes_parts == expected),
            "{bodies:?}"
        );
    }
}

#[test]
fn long_key_is_not_sent_to_a_replica_that_would_drop_it() {
    let read = Read { query: Query::Get(long_key().scope()), is_stale: false };
    let block = Block { index: 1, wait: Duration::from_mins(1) };
    for request in [
        kv::Request::transaction(vec![long_key()], false),
        kv::Request::Read(read.clone(), None),
        kv::Request::Read(read, Some(block)),
    ] {
        let link = &mut link(None, true);
        let old = Answers { details: ReplicaDetails::default(), ..begin(link, request) };
        let actions = answer(link, old);
        assert_eq!(failure(&actions), Some(Error::NotUpgraded));
        assert!(asked(&actions).iter().all(|ask| matches!(ask, Ask::Ping(_))), "{actions:?}");
    }
}

#[test]
fn write_waits_for_its_upgrade_and_then_ignores_a_late_refusal() {
    for is_upgraded in [false, true] {
        let link = &mut link(None, true);
        let first = begin(link, kv::Request::transaction(vec![long_key()], false));
        assert_eq!(asked(&answer(link, first.clone())), [Ask::Upgrade(LogVersion::LONG_KEYS)]);
        if is_upgraded {
            let details = ReplicaDetails { log_version: LogVersion::LONG_KEYS, ..NEW };
            let asks = asked(&answer(link, Answers { details, ..first.clone() }));
            assert!(matches!(asks[..], [Ask::Write(_)]), "{asks:?}");
        }
        let refusal = Answers { answers: vec![(1, Answer::Refused(Error::NotUpgraded))], ..first };
        assert_eq!(failure(&answer(link, refusal)), (!is_upgraded).then_some(Error::NotUpgraded));
    }
}

#[test]
fn dismissal_is_confirmed_only_once_it_is_stored() {
    let link = &mut link(None, true);
    give(link, Input::FromReplica(ToAgent::Diverged("a".into())));
    give(link, Input::Saved(true));
    let is_still_reported =
        |link: &mut Link| match &sent(&give(link, Input::Message(envelope(Body::Dismiss(7)))))[..] {
            [Body::ReportResponse(7, report)] => report.details.has_divergence,
            other => panic!("{other:?}"),
        };
    assert!(is_still_reported(link));
    give(link, Input::Saved(true));
    assert!(!is_still_reported(link));
}
