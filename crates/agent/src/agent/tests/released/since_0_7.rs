//! What release 0.7.0 has added to the messages, the markers, the guard's protocol, the recordings and the state files.
//!
//! Never rewrite `tests/golden/messages-0.7.0`, `problems-0.7.0` or the texts here: a failure means that this build and that
//! release no longer understand each other.

use super::group;
use super::{assert_codes_are_released, pinned};
use crate::cx::host_records;
use crate::records::{catalog_file, catch_up};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use std::fmt::Debug;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use villein_config::enrollment::Enrollment;
use villein_config::guard::protocol::{self, EndedTerm, GuardOrder, GuardSettings, GuardStatus};
use villein_core::catalog::List;
use villein_core::member::{Status, Tags};
use villein_core::text::Text;
use villein_model::alerts::{Alert, AlertId, Details, End, Exchange, Ledger, News, Shared, State};
use villein_model::exposure::{Exposure, Kind};
use villein_model::https;
use villein_model::leaders::{OUTRANKED, Table, Term, TermId};
use villein_model::marker::Marker;
use villein_model::outages::OutageDigest;
use villein_model::peer::{HostReport, PeerMessage, trailer};
use villein_model::problem::{Acceptance, Age, Coding, Problem, ReleasedProblem, Severity};
use villein_model::service::Provider;
use villein_model::service::testing::provider;

/// One message in each line: its name, a space, and its bytes in hexadecimal.
const MESSAGES: &str = include_str!("../../../../tests/golden/messages-0.7.0");

/// One problem in each line: its code, a space, and the ID of its alert with the name `web` on the host `b`.
const PROBLEMS: &str = include_str!("../../../../tests/golden/problems-0.7.0");

pub(super) fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(value).expect("a vector has room")
}

fn assert_is_released(name: &str, message: &PeerMessage<'_>) {
    let bytes = pinned(MESSAGES, name, &message.encode());
    assert_eq!(PeerMessage::decode(&bytes).as_ref(), Some(message), "{name}");
}

/// Fields may be added to these objects, so only the released fields are compared.
pub(super) fn assert_json_is_released<T: Debug + DeserializeOwned + PartialEq + Serialize>(
    released: &str,
    value: &T,
) {
    assert_eq!(&serde_json::from_str::<T>(released).expect("it is valid"), value);

    let encoded = serde_json::to_value(value).expect("it has a JSON form");
    let fields: Map<String, Value> = serde_json::from_str(released).expect("it is an object");
    for (key, field) in &fields {
        assert_eq!(encoded.get(key), Some(field), "{key}");
    }
}

#[test]
fn start_of_a_moved_duty_decodes_and_is_sent_unchanged() {
    let claimed = PeerMessage::Claimed(Ok(11));
    let bytes = pinned(MESSAGES, "claimed", &trailer::with_reports_start(&claimed, true));
    assert_eq!((PeerMessage::decode(&bytes), trailer::reports_start(&bytes)), (Some(claimed), true));

    assert_is_released("ask-started", &PeerMessage::AskStarted(b"job"));
    assert_is_released("started", &PeerMessage::Started(Some(1 << 60)));
    assert_is_released("not-started", &PeerMessage::Started(None));
}

#[test]
fn audit_decodes_and_is_sent_unchanged() {
    let kinds = [
        Kind::GossipUnencrypted,
        Kind::ExecUnsigned,
        Kind::TokenInClear,
        Kind::SecretReadable,
        Kind::RpcOpen,
        Kind::LocalChanges,
        Kind::NotExamined,
    ];
    let findings = kinds.map(|kind| Exposure::new(kind, "what", "remedy"));
    assert_is_released("audit", &PeerMessage::Audit { node: b"b" });
    assert_is_released("audited", &PeerMessage::Audited(findings.into()));
}

pub(super) fn problem(code: &str, is_accepted: bool) -> Problem {
    let released = ReleasedProblem {
        severity: Severity::Warning,
        kind: "kind".into(),
        subject: "subject".into(),
        what: "what".into(),
        why: "why".into(),
        remedy: "remedy".into(),
        age: Age::For(11),
    };
    released.decode(Some(Coding { code: code.into(), name: "web".into(), is_accepted, ..Coding::default() }))
}

#[test]
fn report_with_codes_decodes_and_is_sent_unchanged() {
    let report = HostReport {
        version: "0.7.0".into(),
        unix_seconds: 12,
        // The report has frozen words for the second problem, and the third has a code of a later release.
        problems: vec![
            problem("instance-failing", true),
            problem("host-failed", false),
            problem("later", false),
        ],
        accepted: vec![Acceptance::parse("instance-failing:web").expect("it is a warning")],
        uptime_seconds: Some(13),
        ..HostReport::default()
    };
    let outages: OutageDigest = postcard::from_bytes(&[21, 22, 23, 24, 25, 26, 1]).expect("it is a digest");

    let bytes = pinned(MESSAGES, "report", &report.clone().encode(outages, &[]));
    assert_eq!(HostReport::decode(&bytes), Some(report));
    assert_eq!(trailer::outage_digest(&bytes), Some(outages));
}

#[test]
fn coding_with_own_words_decodes_and_is_sent_unchanged() {
    let coding = Coding {
        code: "code".into(),
        name: "name".into(),
        is_accepted: true,
        what: Some("what".into()),
        remedy: Some("remedy".into()),
    };
    assert_eq!(postcard::from_bytes(&pinned(MESSAGES, "coding", &encode(&coding))), Ok(coding));
}

/// With another ID, a problem would be reported a second time during an upgrade.
#[test]
fn codes_are_known_and_keep_their_alert_ids() {
    // This release never reports this warning, and passes it on like the codes of any other release.
    assert_codes_are_released(PROBLEMS, &["duty-ends-in-ignored"]);
}

/// A ledger with each kind of end, and with one alert that has no details.
pub(super) fn ledger() -> Ledger {
    let details = |end| Details {
        code: "instance-failing".into(),
        name: "web".into(),
        end: Some(end),
        is_announced: true,
        side: vec!["a".into(), "c".into()],
        shared: Some(Shared { count: 21, keys: vec![22, 23] }),
        rank: Some(24),
    };
    let ended = [End::Repaired, End::Unobservable, End::Accepted].map(|end| Some(details(end)));

    let mut ledger = Ledger::default();
    for (details, id) in ended.into_iter().chain([Some(Details::default()), None]).zip(201..) {
        let alert = Alert {
            sequence: 11,
            unsent: 12,
            state: State::Ended,
            severity: Severity::Warning,
            began: 13,
            time: 14,
            flaps: 15,
            kind: "kind".into(),
            subject: "subject".into(),
            host: "b".into(),
            sentence: "sentence".into(),
            remedy: "remedy".into(),
            effects: Vec::new(),
            details,
        };
        ledger.put(AlertId(id), alert);
    }
    ledger
}

#[test]
fn alerts_with_details_decode_and_are_sent_unchanged() {
    let approved = Some(vec![News { id: AlertId(202), sequence: 11 }]);
    let exchange = Exchange {
        group: group(),
        from: "a".into(),
        ledger: ledger(),
        attempt: Some(17),
        approved,
        digest: None,
    };
    assert_eq!(Exchange::decode(&pinned(MESSAGES, "alerts", &exchange.clone().encode())), Some(exchange));
    assert_eq!(Ledger::decode(&pinned(MESSAGES, "alerts-file", &ledger().encode())), Some(ledger()));
}

#[test]
fn catalog_markers_decode_and_are_sent_unchanged() {
    let ips: [IpAddr; 2] = ["10.0.0.9", "fd00::9"].map(|ip| ip.parse().expect("it is an address"));
    let markers = [
        Marker::Addresses { duty: "job".into(), ips: Vec::new() },
        Marker::Addresses { duty: "www".into(), ips: ips.into() },
        Marker::Https(7381),
        Marker::LostStandby { duty: "job".into(), host: "b".into() },
        Marker::Offer { duty: "job".into() },
        Marker::RemovedHost("c".into()),
    ];
    let entries: Vec<_> = markers.iter().map(Marker::encode).collect();
    let ids: Vec<String> = entries.iter().map(|entry| entry.id.to_string()).collect();
    assert_eq!(
        ids,
        ["~addresses:job", "~addresses:www", "~https:7381", "~lost:3:job:b", "~offer:job", "~removed:c"]
    );

    let sent = List::new(entries).expect("it is valid");
    let list: List =
        postcard::from_bytes(&pinned(MESSAGES, "markers", &encode(&sent))).expect("it is a list");
    assert_eq!(Marker::all_in(&list).collect::<Vec<_>>(), markers);

    let host = Provider::new(provider("", "").member, Some(&Arc::new(list)));
    assert_eq!(https::ports(&host).collect::<Vec<_>>(), [7381]);
    assert_eq!(host.all_instances().count(), 0);
}

/// Hosts recognise an overlap of two leaders by these words in the record of a term.
#[test]
fn reason_of_an_overlap_is_unchanged() {
    assert_eq!(OUTRANKED, "it ran for ");
}

#[test]
fn guard_orders_decode_and_are_sent_unchanged() {
    let orders = [
        (GuardOrder::Observe(true), r#"{"Observe":true}"#),
        (
            GuardOrder::Ended(vec![EndedTerm { number: 1 << 63, has_stopped: true }]),
            r#"{"Ended":[{"number":9223372036854775808,"has_stopped":true}]}"#,
        ),
        (GuardOrder::Reloaded, r#""Reloaded""#),
    ];
    for (order, released) in orders {
        assert_eq!(protocol::encode(&order), released.as_bytes());
        assert_eq!(serde_json::from_str(released).ok(), Some(order));
    }
}

#[test]
fn guard_settings_and_status_decode_and_keep_their_fields() {
    let settings = GuardSettings { fingerprint: 11, start_after_overlap: true, ..GuardSettings::default() };
    let released = concat!(
        r#"{"fingerprint":11,"priority":0,"take_back":false,"take_back_after":null,"grace":0,"ends_in":0,"#,
        r#""check":null,"leader_check":null,"every":0,"timeout":0,"failures":0,"successes":0,"may_fail":false,"#,
        r#""standby":null,"start_after_overlap":true}"#,
    );
    assert_json_is_released(released, &settings);

    let status = GuardStatus {
        grants: Some(12),
        revision: 1,
        unreachable: vec![IpAddr::from([10, 0, 0, 9])],
        started: Some(13),
        ..GuardStatus::default()
    };
    let released = concat!(
        r#"{"work":0,"stops_at_once":false,"is_claimed":false,"release_reason":null,"degraded":null,"conflicts":[],"#,
        r#""occupied":null,"has_no_quorum":false,"grants":12,"revision":1,"unreachable":["10.0.0.9"],"started":13}"#,
    );
    assert_json_is_released(released, &status);
    assert!(!status.is_current());
}

/// A file with the hosts `a`, `b` and `c`. Its amendment replaces the entry of `b`, and removes that of `c`.
pub(super) fn amended<T: Serialize>(magic: &[u8], entries: &[T; 3], newer: &T) -> Vec<u8> {
    let hosts = ["b", "c"].map(Text::from).into_iter().collect();
    [host_records::whole(magic, entries), host_records::amendment(&hosts, &[newer])].concat()
}

#[test]
fn catalog_amendment_is_applied_and_stored_unchanged() {
    let entry = |host: &str, version: u64, port: u16| {
        let list = List::new(vec![Marker::Https(port).encode()]).expect("it is valid");
        (Text::from(host), vec![10_u8, 0, 0, 1], version, list)
    };
    let entries = [entry("a", 11, 1), entry("b", 12, 2), entry("c", 13, 3)];
    let file =
        pinned(MESSAGES, "catalog-file", &amended(b"villein catalog 1\n", &entries, &entry("b", 14, 4)));
    assert_eq!(catalog_file::decode(&file), [entry("a", 11, 1), entry("b", 14, 4)]);
}

#[test]
fn members_amendment_is_applied_and_stored_unchanged() {
    let addr = SocketAddr::from(([10, 0, 0, 1], 7946));
    let entry = |host: &str, has_failed: bool| {
        (Text::from(host), addr, has_failed, Tags::new(), [1_u8, 2, 3, 4, 5, 6])
    };
    let entries = ["a", "b", "c"].map(|host| entry(host, false));
    let file =
        pinned(MESSAGES, "members-file", &amended(b"villein members 1\n", &entries, &entry("b", true)));

    let members: Vec<_> =
        catch_up::decode(&file).into_iter().map(|member| (member.name, member.status)).collect();
    assert_eq!(members, [(Text::from("a"), Status::Alive), (Text::from("b"), Status::Failed)]);
}

#[test]
fn heartbeat_after_the_terms_decodes_and_is_stored_unchanged() {
    let id = TermId { duty: "job".into(), slot: 0, rank: 11 };
    let term = Term { id, node: "b".into(), token: 11_u64.into(), began: 12, is_claimed: false, end: None };
    let mut table = Table::default();
    table.merge(vec![term.clone()]);

    let stored =
        Table::decode(&pinned(MESSAGES, "leaders-file", &table.encode(Some(13)))).expect("it is intact");
    assert_eq!((stored.terms, stored.heartbeat), (vec![term], Some(13)));
}

/// The host `b` is in service, and `c` is drained until the time 13.
#[test]
fn standbys_decode_and_are_stored_unchanged() {
    let file = b"villein standbys 1\n\x02\x03job\x01b\x00\x03job\x01c\x01\x1a";
    assert_eq!(crate::features::duties::standbys::rewrite(file), Some(file.to_vec()));
}

#[test]
fn barred_hosts_decode_and_keep_their_field() {
    let enrollment = Enrollment { barred: vec![b"b".to_vec()], ..Enrollment::default() };
    assert_json_is_released(r#"{"barred":[[98]]}"#, &enrollment);
}
