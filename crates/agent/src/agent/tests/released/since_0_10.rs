//! What release 0.10.0 has added to the messages, the markers, the guard's protocol and the state files.
//!
//! Never rewrite `tests/golden/messages-0.10.0`, `problems-0.10.0` or the texts here: a failure means that this build and that
//! release no longer understand each other.

use super::since_0_7::{assert_json_is_released, encode, problem};
use super::{assert_codes_are_released, pinned};
use crate::features::files::verdicts;
use std::net::SocketAddr;
use villein_config::guard::protocol::{GuardOrder, RunOrder, RunReport, RunStage};
use villein_core::catalog::List;
use villein_model::jobs::Outcome;
use villein_model::marker::Marker;
use villein_model::outages::OutageDigest;
use villein_model::peer::{ExamKind, Examine, HostReport, PeerMessage, Recalled, trailer};
use villein_model::report_details::{ReportDetails, SiteChangeLine, SiteGroup};
use villein_model::site_change::{RecalledSite, SiteChange, SiteState};

/// One message in each line: its name, a space, and its bytes in hexadecimal.
const MESSAGES: &str = include_str!("../../../../tests/golden/messages-0.10.0");

/// One new problem in each line: its code, a space, and the ID of its alert with the name `web` on the host `b`.
const PROBLEMS: &str = include_str!("../../../../tests/golden/problems-0.10.0");

fn backends() -> Vec<SocketAddr> {
    ["10.0.0.2:80", "[2001:db8::2]:443"].map(|text| text.parse().expect("it is an address")).into()
}

/// With another ID, a problem would be reported a second time during an upgrade.
#[test]
fn codes_are_known_and_keep_their_alert_ids() {
    assert_codes_are_released(PROBLEMS, &[]);
}

#[test]
fn probes_of_backends_decode_and_are_sent_unchanged() {
    for (name, message) in [
        ("probe-backends", PeerMessage::ProbeBackends(backends())),
        ("unreachable-backends", PeerMessage::UnreachableBackends(backends())),
    ] {
        assert_eq!(PeerMessage::decode(&pinned(MESSAGES, name, &message.encode())), Some(message));
    }
}

#[test]
fn kinds_of_network_tests_decode_and_are_sent_unchanged() {
    let message = PeerMessage::Examine(Examine { node: b"b", from: b"a", test: 11 });
    for (name, kind) in [
        ("examine-slow", ExamKind::Slow),
        ("examine-fast", ExamKind::Fast),
        ("examine-reachability", ExamKind::Reachability),
    ] {
        let bytes = pinned(MESSAGES, name, &trailer::with_exam_kind(&message, kind));
        assert_eq!(PeerMessage::decode(&bytes).as_ref(), Some(&message));
        assert_eq!(trailer::exam_kind(&bytes), kind);
    }
}

#[test]
fn confirmations_of_drains_decode_and_are_sent_unchanged() {
    let message = PeerMessage::DrainProgress(None);
    for (name, lacks_consumers) in [("confirmed", false), ("confirmed-without-consumers", true)] {
        let bytes = pinned(MESSAGES, name, &trailer::with_lacks_consumers(&message, lacks_consumers));
        assert_eq!(PeerMessage::decode(&bytes).as_ref(), Some(&message));
        assert_eq!(trailer::lacks_consumers(&bytes), Some(lacks_consumers));
    }
}

/// `SNAPSHOT.history` has the changes in the same form.
#[test]
fn recalled_site_decodes_and_is_sent_unchanged() {
    let change = |state| SiteChange { site: "www".into(), host: Some("c".into()), state };
    let changes = vec![
        (11, SiteChange { host: None, ..change(SiteState::Answers) }),
        (12, change(SiteState::Intermittent("slow".into()))),
        (13, change(SiteState::Fails("refused".into()))),
        (14, change(SiteState::Unchecked)),
    ];
    let site = RecalledSite { services: vec!["web".into()], changes };
    let message = PeerMessage::Recalled(Recalled::default());

    let bytes = pinned(MESSAGES, "recalled-site", &trailer::with_recalled_site(&message, Some(&site)));
    assert_eq!((PeerMessage::decode(&bytes), trailer::recalled_site(&bytes)), (Some(message), Some(site)));
}

#[test]
fn report_with_backends_and_site_groups_decodes_and_is_sent_unchanged() {
    let mut unreachable = problem("backend-unreachable", false);
    unreachable.backends = backends();
    let group = SiteGroup { check: "sites".into(), sites: vec!["a.example".into(), "b.example".into()] };
    let report = HostReport {
        version: "0.10.0".into(),
        unix_seconds: 12,
        problems: vec![problem("sites-unchecked", false), unreachable],
        details: ReportDetails {
            site_groups: vec![group],
            site_changes: vec![SiteChangeLine { age_seconds: 13, text: "text".into() }],
            probes_backends: true,
            ..ReportDetails::default()
        },
        ..HostReport::default()
    };
    let outages: OutageDigest = postcard::from_bytes(&[21, 22, 23, 24, 25, 26, 1]).expect("it is a digest");

    let decoded = HostReport::decode(&pinned(MESSAGES, "report", &report.clone().encode(outages, &[])));
    assert_eq!(decoded, Some(report));
}

#[test]
fn markers_decode_and_are_sent_unchanged() {
    let markers = [Marker::MayFail("db".into()), Marker::MayFail("db:main".into()), Marker::SiteChecks];
    let sent = List::new(markers.iter().map(Marker::encode).collect()).expect("it is valid");

    let list: List =
        postcard::from_bytes(&pinned(MESSAGES, "markers", &encode(&sent))).expect("it is a list");
    assert_eq!(Marker::all_in(&list).collect::<Vec<_>>(), markers);
}

/// The record of a job in the store has its outcomes in the same form.
#[test]
fn reports_of_runs_decode_and_keep_their_fields() {
    for (released, stage) in [
        (r#""Claiming""#, RunStage::Claiming),
        (r#""Running""#, RunStage::Running),
        (r#"{"Ended":"succeeded"}"#, RunStage::Ended(Outcome::Succeeded)),
        (r#"{"Ended":{"failed":3}}"#, RunStage::Ended(Outcome::Failed(3))),
        (r#"{"Ended":"timed_out"}"#, RunStage::Ended(Outcome::TimedOut)),
        (r#"{"Ended":"stopped"}"#, RunStage::Ended(Outcome::Stopped)),
        (r#"{"Ended":"lost"}"#, RunStage::Ended(Outcome::Lost)),
    ] {
        assert_json_is_released(
            &format!(r#"{{"lease":11,"stage":{released}}}"#),
            &RunReport { lease: 11, stage },
        );
    }
}

#[test]
fn orders_for_runs_decode_and_are_sent_unchanged() {
    for (released, order) in [
        (r#"{"Run":"Start"}"#, RunOrder::Start),
        (r#"{"Run":"Skip"}"#, RunOrder::Skip),
        (r#"{"Run":"Stored"}"#, RunOrder::Stored),
    ] {
        assert_json_is_released(released, &GuardOrder::Run(order));
    }
}

/// No file has a verdict. The file with the key 11 has the mark 12 and a secret. Its program 13 was seen in the boot 14, and
/// `reload` has reached the process 15 with the start 16. The file with the key 17 has only a sighting, in the other view.
#[test]
fn histories_of_files_decode_and_are_stored_unchanged() {
    let file = b"villein file-verdicts 1\n\x00\x02\x0b\x01\x0c\x01\x01\x0d\x0e\x01\x01\x0f\x10\x11\x00\x00\x01\x0d\x0e\x00\x00";
    assert_eq!(verdicts::rewrite(file), Some(file.to_vec()));
}
