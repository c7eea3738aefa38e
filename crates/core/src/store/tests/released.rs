//! Every kind of message about the store, as the release that added it has sent it.
//!
//! The format is positional, so any change to a type in a message changes it. Never rewrite `tests/released/store-*`: a
//! failure here means that agents of that release no longer understand this one.

use super::{envelope, list};
use std::fmt::Write as _;
use villein_core::store::kv::{
    Answer, Answers, Ask, Asks, Change, Conflict, Entry, Error, Found, Item, Limit, ListedWatch, Op, Page,
    Query, Read, ReplicaDetails, Scope, Session, Usage, Verb, Write,
};
use villein_core::store::{
    Body, Envelope, Host, HostChange, HostDetails, HostReport, Intent, Leadership, LeaseStatus, LogVersion,
    Margin, Observation, Part, Poll, Position, Progress, ProgressDetails, Refusal, Replication, Request,
    StaticList, Status, Step, ToReplica, UnownedLog, encode,
};
use villein_core::text::Text;
use villein_core::time::Duration;

/// One message in each line: its name, a space, and its bytes in hexadecimal.
const MESSAGES: &str = include_str!("../../../tests/released/store-0.5.0");
const MESSAGES_0_6: &str = include_str!("../../../tests/released/store-0.6.0");

fn names() -> Vec<Text> {
    vec!["b".into(), "c".into()]
}

/// The reports of a host. Each has another flag set, so that two flags cannot change places unnoticed.
fn reports() -> [HostReport; 6] {
    let lease_status = LeaseStatus {
        list: 21,
        votes: false,
        is_ready: false,
        ballot: 22,
        earlier: Duration::from_millis(23),
        longest: Duration::from_secs(24),
    };
    let replica = Status {
        id: 9,
        log: list().version.log,
        position: Position { term: 25, index: 26 },
        leader: Some(27),
        usage: Usage { keys: 28, bytes: 29, sessions: 30 },
        lagging: Some(31),
    };
    let report = HostReport {
        run: 32,
        id: Some(9),
        stored: Some(list().version),
        confirms: Some(33),
        replica: Some(replica),
        lease_status,
        since: 34,
        static_list: Some(StaticList { voters: names(), lease_time: Duration::from_secs(35) }),
        ..HostReport::default()
    };
    [
        HostReport { is_eligible: true, ..report.clone() },
        HostReport { is_ephemeral: true, ..report.clone() },
        HostReport { yields: true, ..report.clone() },
        HostReport { is_founding: true, ..report.clone() },
        HostReport { lease_status: LeaseStatus { votes: true, ..lease_status }, ..report.clone() },
        HostReport { lease_status: LeaseStatus { is_ready: true, ..lease_status }, ..report },
    ]
}

fn responses() -> Vec<Result<Progress, Refusal>> {
    let steps =
        [Step::Preparing(names()), Step::Confirming(names()), Step::Expiring(Duration::from_secs(41))];
    let progress = |step| {
        Ok(Progress {
            silent: vec![(42, Duration::from_millis(43))],
            step: Some(step),
            ..Progress::default()
        })
    };
    let refusals = [
        Refusal::NoStore,
        Refusal::Invited,
        Refusal::Ineligible("b".into()),
        Refusal::Unreachable(names()),
        Refusal::ListsDiffer("b".into(), "c".into()),
        Refusal::Busy("b".into()),
        Refusal::Answers("b".into()),
        Refusal::HasQuorum,
        Refusal::Count,
    ];
    steps.map(progress).into_iter().chain(refusals.map(Err)).collect()
}

fn session() -> Session {
    Session {
        id: 1 << 100,
        name: "job".into(),
        node: "b".into(),
        ttl: Some(Duration::from_secs(51)),
        lock_delay: Duration::from_millis(52),
        deletes: true,
        index: 53,
    }
}

fn asks() -> Vec<Ask> {
    let verbs = [
        Verb::Set,
        Verb::Cas(61),
        Verb::Lock(62),
        Verb::Unlock(63),
        Verb::Delete,
        Verb::DeleteCas(64),
        Verb::DeleteTree,
        Verb::Get,
        Verb::GetOrEmpty,
        Verb::GetTree,
        Verb::CheckIndex(65),
        Verb::CheckSession(66),
        Verb::CheckNotExists,
    ];
    let ops = verbs.map(|verb| Op { verb, key: "key".into(), value: "value".into(), flags: 67 });
    let read = |query| Ask::Read(Read { query, is_stale: true });
    let write = |change| Ask::Write(Write { floor: 68, after: 69, change });
    vec![
        read(Query::Get(Scope::Key("key".into()))),
        read(Query::Get(Scope::Tree("tree/".into()))),
        read(Query::Get(Scope::Sessions)),
        read(Query::Names { prefix: "tree".into(), separator: "/".into() }),
        read(Query::Session(70)),
        read(Query::Transaction(ops[7..].to_vec())),
        write(Change::Transaction(ops.to_vec())),
        write(Change::CreateSession(session().into())),
        write(Change::DestroySession(71)),
        Ask::Renew(72),
        Ask::More { applied: 73, offset: 74 },
        Ask::Watch(Scope::Sessions),
        Ask::Ping(vec![ListedWatch { number: 75, index: Some(76) }, ListedWatch { number: 77, index: None }]),
    ]
}

fn errors() -> Vec<Error> {
    let limits = [
        Limit::Key,
        Limit::Value,
        Limit::Transaction,
        Limit::Operations,
        Limit::Result,
        Limit::Keys,
        Limit::Bytes,
        Limit::Sessions,
        Limit::Ttl,
        Limit::Watches,
        Limit::Requests,
    ];
    let conflicts = [
        Conflict::Missing,
        Conflict::Exists,
        Conflict::Modified,
        Conflict::NoSession,
        Conflict::Locked,
        Conflict::Delayed,
        Conflict::NotHeld,
    ];
    let mut errors = vec![Error::NoStore, Error::NoLeader, Error::Unknown, Error::InvalidKey];
    errors.extend(limits.map(Error::Exceeds));
    errors.extend(conflicts.map(|conflict| Error::Conflict(81, conflict)));
    errors
}

fn answers() -> Vec<Answer> {
    let entry = Entry {
        value: "value".into(),
        flags: 91,
        create_index: 92,
        modify_index: 93,
        lock_index: 94,
        session: Some(Box::new(95)),
    };
    let found = Found {
        index: 96,
        applied: 97,
        items: vec![Item::Key("key".into(), entry), Item::Session(session().into())],
    };
    let mut answers = vec![
        Answer::Page(Page { found, offset: 98, is_last: true }),
        Answer::Lost,
        Answer::Watching(99),
        Answer::Changed(100),
        Answer::Pong { missing: vec![101], has_quorum: true },
    ];
    answers.extend(errors().into_iter().map(Answer::Refused));
    answers
}

fn every_message() -> Vec<(String, Envelope)> {
    let mut messages = Vec::new();
    let mut add = |name: &str, bodies: Vec<Body>| {
        messages.extend(
            bodies.into_iter().zip(1..).map(|(body, number)| (format!("{name}-{number}"), envelope(body))),
        );
    };
    add("hello", vec![Body::Hello]);
    add("list", vec![Body::List(list(), Leadership::Unknown)]);
    add("packet", vec![Body::Log("packet".into())]);
    add("poll", [true, false].map(|invites| Body::Poll(Poll { invites, keeps: !invites })).into());
    add("report", reports().map(Body::HostReport).into());
    add("report-request", vec![Body::ReportRequest(11)]);
    add("report-response", vec![Body::ReportResponse(12, reports()[0].clone())]);
    add("found", vec![Body::Found(13, list())]);
    let requests = [Request::Describe, Request::Pin(names()), Request::Evict("b".into())];
    add("request", requests.map(|request| Body::Request(14, request)).into());
    add("response", responses().into_iter().map(|response| Body::Response(15, response)).collect());
    let ask = |ask| Body::Asks(Asks { run: 16, asks: vec![(17, ask)], takes_parts: false });
    add("ask", asks().into_iter().map(ask).collect());
    let answer = |answer| {
        Body::Answers(Answers {
            run: 16,
            leads: Some(18),
            applied: 19,
            answers: vec![(17, answer)],
            details: ReplicaDetails::default(),
        })
    };
    add("answer", answers().into_iter().map(answer).collect());
    messages
}

fn observation() -> Observation {
    Observation {
        committed: Duration::from_millis(111),
        waiting: Duration::from_secs(112),
        replicas: vec![Replication { id: 113, answers: true, lag: Duration::from_secs(114) }],
        changing: Some(Duration::from_secs(115)),
        usage: Usage { keys: 116, bytes: 117, sessions: 118 },
    }
}

/// Each has another flag set.
fn host_details() -> [HostDetails; 4] {
    let unowned = UnownedLog {
        owner: "b".into(),
        log: list().version.log,
        position: Position { term: 121, index: 122 },
        modified: Some(123),
        keys: 124,
        lease_time: Duration::from_secs(12),
        floor: 126,
        first_token: 125,
        size: 5,
    };
    let details = HostDetails {
        supports: LogVersion::LONG_KEYS,
        token_store: Some(127),
        unowned_log: Some(unowned.into()),
        ..HostDetails::default()
    };
    [
        HostDetails { has_divergence: true, ..details.clone() },
        HostDetails { is_departing: true, ..details.clone() },
        HostDetails { consents_to_recovery: true, ..details.clone() },
        HostDetails { accepts_plaintext: true, ..details },
    ]
}

fn responses_of_0_6() -> Vec<Body> {
    let progress = [Margin::Holds, Margin::Pending, Margin::Needed].map(|margin| {
        let details = ProgressDetails {
            log_version: LogVersion::LONG_KEYS,
            margin: Some(margin),
            earlier: names(),
            observation: Some(observation().into()),
        };
        Ok(Progress { details, ..Progress::default() })
    });
    let refusals = [
        Refusal::Unsaved(names()),
        Refusal::UnownedLog("b".into()),
        Refusal::LostStore("b".into()),
        Refusal::AcceptsPlaintext("b".into()),
        Refusal::TooFew(131),
    ];
    progress.into_iter().chain(refusals.map(Err)).map(|response| Body::Response(15, response)).collect()
}

fn answers_of_0_6(follows: bool) -> Body {
    let errors = [
        Error::NotUpgraded,
        Error::NotJoined,
        Error::Unreachable,
        Error::LeaderUnreachable,
        Error::LeaderStalled,
        Error::ResultDropped,
        Error::Undelivered,
        Error::Exceeds(Limit::Unread),
        Error::Exceeds(Limit::Reserve),
    ];
    let details = ReplicaDetails {
        supports: LogVersion::LONG_KEYS,
        log_version: LogVersion::FIRST,
        follows,
        usage: observation().usage,
        is_current: !follows,
    };
    let answers = errors.map(|error| (17, Answer::Refused(error))).into();
    Body::Answers(Answers { run: 16, leads: Some(18), applied: 19, answers, details })
}

/// The variants and the appended fields that are new in release 0.6.0.
fn messages_of_0_6() -> Vec<(&'static str, Vec<Body>)> {
    let leaderships = [Leadership::Vacant, Leadership::Held(observation().into())];
    let report = |details| Body::HostReport(HostReport { details, ..reports()[0].clone() });
    let requests = [
        Request::Margin,
        Request::Reserve(Intent::DrainServices),
        Request::Reserve(Intent::Drain),
        Request::Reserve(Intent::Leave),
        Request::Release,
    ];
    let asks = Asks { run: 16, asks: vec![(17, Ask::Upgrade(LogVersion::LONG_KEYS))], takes_parts: true };
    vec![
        ("list", leaderships.map(|leadership| Body::List(list(), leadership)).into()),
        ("report", host_details().map(report).into()),
        ("request", requests.map(|request| Body::Request(14, request)).into()),
        ("response", responses_of_0_6()),
        ("ask", vec![Body::Asks(asks)]),
        ("answer", [true, false].map(answers_of_0_6).into()),
        ("dismiss", vec![Body::Dismiss(141)]),
        ("part", vec![Body::Part(Part { message: 142, index: 2, count: 3, bytes: "part".into() })]),
    ]
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

#[test]
fn released_messages_decode_and_are_sent_unchanged() {
    let messages = every_message();
    assert_eq!(messages.len(), MESSAGES.lines().count());
    for ((name, message), released) in messages.into_iter().zip(MESSAGES.lines()) {
        let bytes = encode(&message);
        assert_eq!(format!("{name} {}", hex(&bytes)), released);
        assert_eq!(Envelope::decode(&bytes), Some(message), "{name}");
    }
}

#[test]
fn messages_of_0_6_decode_and_are_sent_unchanged() {
    let mut lines = Vec::new();
    for (name, bodies) in messages_of_0_6() {
        for (message, number) in bodies.into_iter().map(envelope).zip(1..) {
            let bytes = encode(&message);
            assert_eq!(Envelope::decode(&bytes), Some(message), "{name}-{number}");
            lines.push(format!("{name}-{number} {}", hex(&bytes)));
        }
    }
    assert_eq!(lines, MESSAGES_0_6.lines().collect::<Vec<_>>());
}

/// Only an agent and its replica exchange this frame, but recordings contain it.
#[test]
fn host_changes_of_0_7_decode_and_are_sent_unchanged() {
    let host =
        Host { name: "b".into(), addr: ([10, 0, 0, 2], 7946).into(), zone: "z".into(), is_alive: true };
    let changes = ToReplica::HostChanges(vec![
        HostChange { name: "b".into(), host: Some(host), in_maintenance: false },
        HostChange { name: "c".into(), host: None, in_maintenance: true },
    ]);
    let released = b"\x08\x02\x01b\x01\x01b\x00\x0a\x00\x00\x02\x8a\x3e\x01z\x01\x00\x01c\x00\x01";
    assert_eq!(encode(&changes), released);
    assert_eq!(postcard::from_bytes(released), Ok(changes));
}
