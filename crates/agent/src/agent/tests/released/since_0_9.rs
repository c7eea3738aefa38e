//! What release 0.9.0 has added to the messages, the markers, the guard's protocol and the state files.
//!
//! Never rewrite `tests/golden/messages-0.9.0`, `problems-0.9.0` or the texts here: a failure means that this build and that
//! release no longer understand each other.

use super::group;
use super::since_0_7::{assert_json_is_released, encode, ledger, problem};
use super::{assert_codes_are_released, pinned};
use crate::features::files::verdicts;
use crate::records::departures;
use villein_config::guard::protocol::GuardStatus;
use villein_core::catalog::List;
use villein_core::time::Duration;
use villein_model::alerts::{AlertId, Exchange, Ledger, News};
use villein_model::marker::Marker;
use villein_model::outages::{DepartureMemory, OutageDigest, Outages};
use villein_model::peer::{HostReport, PeerMessage, trailer};
use villein_model::report_details::{JobCheck, ReportDetails, SiteRequest, SiteResult};

/// One message in each line: its name, a space, and its bytes in hexadecimal.
const MESSAGES: &str = include_str!("../../../../tests/golden/messages-0.9.0");

/// One new problem in each line: its code, a space, and the ID of its alert with the name `web` on the host `b`.
const PROBLEMS: &str = include_str!("../../../../tests/golden/problems-0.9.0");

/// With another ID, a problem would be reported a second time during an upgrade.
#[test]
fn codes_are_known_and_keep_their_alert_ids() {
    // This note of `doctor` was never an alert, and its cause is gone.
    assert_codes_are_released(PROBLEMS, &["file-loaded-unset"]);
}

/// With another digest for the same ledger, the hosts would send each other all alerts in every exchange.
#[test]
fn alerts_with_a_digest_decode_and_are_sent_unchanged() {
    for (name, sent) in [("alerts", ledger()), ("alerts-omitted", Ledger::default())] {
        let exchange = Exchange {
            group: group(),
            from: "a".into(),
            ledger: sent,
            attempt: None,
            approved: Some(vec![News { id: AlertId(202), sequence: 11 }]),
            digest: Some(ledger().digest()),
        };
        assert_eq!(Exchange::decode(&pinned(MESSAGES, name, &exchange.clone().encode())), Some(exchange));
    }
}

#[test]
fn outages_with_departure_memory_decode_and_are_sent_unchanged() {
    let message = PeerMessage::Outages(Outages { departed: vec![("web".into(), 12)], ..Outages::default() });
    let memories = [
        ("outages", DepartureMemory { is_established: true, own_losses: Some(vec!["db".into()]) }),
        ("outages-unknown-losses", DepartureMemory { is_established: false, own_losses: None }),
    ];

    for (name, memory) in memories {
        let bytes = pinned(MESSAGES, name, &trailer::with_departure_memory(&message, &memory));
        assert_eq!(PeerMessage::decode(&bytes).as_ref(), Some(&message));
        assert_eq!(trailer::departure_memory(&bytes), Some(memory));
    }
}

#[test]
fn report_with_sites_and_job_checks_decodes_and_is_sent_unchanged() {
    let site =
        SiteResult { request: SiteRequest { site: "www".into(), host: Some("c".into()) }, is_up: false };
    let job = JobCheck { label: "backup".into(), every: Duration::from_mins(1) };
    let report = HostReport {
        version: "0.9.0".into(),
        unix_seconds: 12,
        problems: vec![problem("job-overdue", false), problem("file-not-loaded", false)],
        details: ReportDetails { sites: vec![site], job_checks: vec![job], ..ReportDetails::default() },
        ..HostReport::default()
    };
    let outages: OutageDigest = postcard::from_bytes(&[21, 22, 23, 24, 25, 26, 1]).expect("it is a digest");

    let decoded = HostReport::decode(&pinned(MESSAGES, "report", &report.clone().encode(outages, &[])));
    assert_eq!(decoded, Some(report));
}

#[test]
fn markers_decode_and_are_sent_unchanged() {
    let markers = [Marker::EncryptedPrefix("secret/".into()), Marker::HostWarning];
    let sent = List::new(markers.iter().map(Marker::encode).collect()).expect("it is valid");

    let list: List =
        postcard::from_bytes(&pinned(MESSAGES, "markers", &encode(&sent))).expect("it is a list");
    assert_eq!(Marker::all_in(&list).collect::<Vec<_>>(), markers);
}

#[test]
fn guard_status_decodes_and_keeps_its_fields() {
    let status =
        GuardStatus { grants: Some(12), revision: 2, only_awaits_retry: true, ..GuardStatus::default() };
    let released = concat!(
        r#"{"work":0,"stops_at_once":false,"is_claimed":false,"release_reason":null,"degraded":null,"conflicts":[],"#,
        r#""occupied":null,"has_no_quorum":false,"grants":12,"revision":2,"unreachable":[],"started":null,"#,
        r#""only_awaits_retry":true}"#,
    );
    assert_json_is_released(released, &status);
}

/// The file with the key 11 was accepted with the hashes 12, 13 and 14, and its program has rejected the templates 15 and 16.
#[test]
fn verdicts_decode_and_are_stored_unchanged() {
    let file = b"villein file-verdicts 1\n\x01\x0b\x01\x0c\x0d\x0e\x02\x0f\x10";
    assert_eq!(verdicts::rewrite(file), Some(file.to_vec()));
}

/// No hosts follow the departures. The service `web` was retired 12 s ago, and this host had the service `db`.
#[test]
fn retirements_and_own_services_decode_and_are_stored_unchanged() {
    let file = b"villein departures 1\n\x16\x01\x00\x00\x00\x00\x01\x03web\x0c\x00\x01\x02db";
    assert_eq!(departures::rewrite(file), Some(file.to_vec()));
}
