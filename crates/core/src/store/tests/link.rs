//! What one link answers. `cargo xtask sim store` tests links together.

use super::{envelope, list, stored};
use villein_core::internal::store::kv::{self, Answer, Answers, Found, Item, Page, Query, Read, Scope};
use villein_core::internal::store::{
    Action, Body, Config, Envelope, Input, LeaseStatus, Link, ListVersion, Local, Stored,
};
use villein_core::time::{Duration, Instant};

/// The link of host `x`, which has no replica.
fn link(token_store: Option<u64>, has_list: bool) -> Link {
    let lease_time = Duration::from_secs(3);
    let config =
        Config { name: "x".into(), may_vote: true, token_store, static_voters: Vec::new(), lease_time };
    let file = has_list.then(|| Stored { owner: "x".into(), id: None, ..stored(list()) }.encode());
    Link::new(config, [1; 32], file.as_deref(), Instant::ORIGIN)
}

fn give(link: &mut Link, input: Input<'_>) -> Vec<Action> {
    let local = Local {
        addr: ([192, 0, 2, 9], 7946).into(),
        unix_seconds: 1,
        is_ephemeral: false,
        is_drained: false,
        lease_status: LeaseStatus::default(),
    };
    let mut out = Vec::new();
    link.handle(Instant::ORIGIN, input, &local, &mut out);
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
    for (index, expected) in
        [(own.index - 1, vec![Body::List(list())]), (own.index, vec![]), (own.index + 1, vec![Body::Hello])]
    {
        let hello = Envelope { version: Some(ListVersion { index, ..own }), ..envelope(Body::Hello) };
        assert_eq!(sent(&give(&mut link(None, true), Input::Message(hello))), expected, "{index}");
    }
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
        let answers = Answers { run, leads: Some(1), applied, answers: vec![(1, page)] };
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
