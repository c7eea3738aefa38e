//! What release 0.8.0 has added to the messages, the markers, the store's values, the guard's protocol, the recordings and the
//! state files. The scenarios in `released.rs` have the facts that travel as text.
//!
//! Never rewrite `tests/golden/messages-0.8.0`, `problems-0.8.0` or the texts here: a failure means that this build and that
//! release no longer understand each other.

use super::since_0_7::{amended, assert_json_is_released, encode, problem};
use super::{assert_codes_are_released, pinned};
use crate::cx::file_stamps::{FileKey, FileStamp};
use crate::features::duties::standbys;
use crate::features::files::wanted_services::{self, Supply};
use crate::records::{catalog_file, departures};
use std::path::Path;
use std::sync::Arc;
use villein_config::guard::protocol::{self, GuardOrder, GuardStatus};
use villein_core::catalog::List;
use villein_core::member::Tags;
use villein_core::store::kv::{Op, Verb};
use villein_core::text::Text;
use villein_model::encryption::{EncryptedPrefixes, Mode, Prefix, ValueKey};
use villein_model::exposure::{Exposure, Kind};
use villein_model::io::tls::Validity;
use villein_model::marker::{CheckStage, Marker};
use villein_model::outages::OutageDigest;
use villein_model::peer::{HostReport, PeerMessage, trailer};
use villein_model::problem::Dependency;
use villein_model::service::endpoint::Endpoint;
use villein_model::service::testing::{provider, shown};
use villein_model::service::twin::Twin;
use villein_model::service::{Provider, Service, State};

/// One message in each line: its name, a space, and its bytes in hexadecimal.
const MESSAGES: &str = include_str!("../../../../tests/golden/messages-0.8.0");

/// One new problem in each line: its code, a space, and the ID of its alert with the name `web` on the host `b`.
const PROBLEMS: &str = include_str!("../../../../tests/golden/problems-0.8.0");

const VALIDITY: Validity = Validity { not_before: -11, not_after: 12 };

/// With another ID, a problem would be reported a second time during an upgrade.
#[test]
fn codes_are_known_and_keep_their_alert_ids() {
    // This release never reports these notes, and passes them on like the codes of any other release.
    assert_codes_are_released(PROBLEMS, &["registration-name-lost", "file-mounted"]);
}

#[test]
fn report_with_dependencies_decodes_and_is_sent_unchanged() {
    let dependencies =
        [Dependency::Service("web".into()), Dependency::Member("c".into()), Dependency::Bootstrap];
    let report = HostReport {
        version: "0.8.0".into(),
        unix_seconds: 12,
        problems: vec![
            problem("site-down", false),
            problem("file-too-few-members", false).depending_on(dependencies),
        ],
        ..HostReport::default()
    };
    let outages: OutageDigest = postcard::from_bytes(&[21, 22, 23, 24, 25, 26, 1]).expect("it is a digest");

    let bytes = pinned(MESSAGES, "report", &report.clone().encode(outages, &[]));
    assert_eq!(HostReport::decode(&bytes), Some(report));
    assert_eq!(trailer::outage_digest(&bytes), Some(outages));
}

#[test]
fn audit_with_an_accepted_finding_decodes_and_is_sent_unchanged() {
    let mut findings = [Kind::ConfigWritable, Kind::TokenReused, Kind::RpcOpen]
        .map(|kind| Exposure::new(kind, "what", "remedy"));
    for finding in &mut findings {
        finding.accept(&[Kind::RpcOpen]);
    }
    assert_eq!(findings[2].weight_and_code(), ("note", "rpc-open"));

    let message = PeerMessage::Audited(findings.into());
    assert_eq!(PeerMessage::decode(&pinned(MESSAGES, "audited", &message.encode())), Some(message));
}

#[test]
fn markers_of_checks_decode_and_are_sent_unchanged() {
    let stages = [CheckStage::Overlapping, CheckStage::Passing, CheckStage::Shared];
    let markers = stages.map(|stage| Marker::Check { duty: "job".into(), stage });
    let sent = List::new(markers.iter().map(Marker::encode).collect()).expect("it is valid");

    let list: List =
        postcard::from_bytes(&pinned(MESSAGES, "markers", &encode(&sent))).expect("it is a list");
    assert_eq!(Marker::all_in(&list).collect::<Vec<_>>(), markers);
}

#[test]
fn twins_and_sent_addresses_decode_and_are_sent_unchanged() {
    let registration = |id: &str, state| {
        let service = Service { name: "web".into(), port: 80, tags: Tags::new(), state };
        Endpoint { id: id.into(), sent_address: Some("b.example".into()), ..service.into() }
    };
    let second = Twin { instance: "a".into(), order: 1 };
    let entries = [
        Twin::first("a").own_entry(registration("a", State::Ill)),
        second.own_entry(registration("b", State::Well)),
        second.shared_entry(registration("b", State::Well)),
    ];
    let sent = List::new(entries.iter().map(Endpoint::listed).collect()).expect("it is valid");

    let list: List = postcard::from_bytes(&pinned(MESSAGES, "twins", &encode(&sent))).expect("it is a list");
    let host = Provider::new(provider("", "").member, Some(&Arc::new(list)));
    assert_eq!(shown(host.all_instances()), "web:a healthy");
    assert_eq!(shown(host.consul_instances()), "web:a unhealthy, web:b healthy");

    let named = registration("c", State::Well);
    let entry = postcard::from_bytes::<List>(&pinned(
        MESSAGES,
        "sent-address",
        &encode(&List::new(vec![named.listed()]).expect("it is valid")),
    ));
    assert_eq!(Endpoint::read(&entry.expect("it is a list").instances()[0]), Some(named));
}

#[test]
fn encrypted_values_are_decrypted_and_stored_unchanged() {
    let key = ValueKey::new("2027-01", b"made-up key of release 0.8.0 ...");
    let prefix = Prefix {
        name: "secret/".into(),
        accepts_plain: false,
        keys: vec![key.clone()],
        encrypts_with: Some(key),
    };
    let prefixes = EncryptedPrefixes(vec![prefix]);

    for (name, plain) in
        [("encrypted-empty", &b""[..]), ("encrypted-value", b"\0\xff more than one block of the cipher")]
    {
        let mut ops = [Op { value: plain.into(), ..Op::new(Verb::Set, "secret/a".into()) }];
        prefixes.encrypt(&mut ops, Mode::Usual).expect("it has the key");
        let stored = Text::from(pinned(MESSAGES, name, &ops[0].value));
        assert_eq!(prefixes.decrypt(b"secret/a", &stored), Ok(plain.into()));
    }
}

#[test]
fn guard_ping_and_status_decode_and_keep_their_fields() {
    assert_eq!(protocol::encode(&GuardOrder::Ping), br#""Ping""#);
    assert_eq!(serde_json::from_str(r#""Ping""#).ok(), Some(GuardOrder::Ping));

    let status = GuardStatus {
        revision: protocol::REVISION,
        passes: 13,
        certificate: Some(VALIDITY),
        ..GuardStatus::default()
    };
    let released = concat!(
        r#"{"work":0,"stops_at_once":false,"is_claimed":false,"release_reason":null,"degraded":null,"conflicts":[],"#,
        r#""occupied":null,"has_no_quorum":false,"grants":null,"revision":2,"unreachable":[],"started":null,"#,
        r#""passes":13,"certificate":{"not_before":-11,"not_after":12}}"#,
    );
    assert_json_is_released(released, &status);
}

/// With other hashes, a host that boots alone after its upgrade would hold all its files.
#[test]
fn stamp_has_the_released_hashes() {
    assert_eq!(FileKey::of(Path::new("lb.cfg")), FileKey(0x628e_2352_09a1_93ab));

    let released = "b ef46db3751d8e999 ad76b347f221a69d";
    let stamp = FileStamp::new(11, b"", b"DB_PASSWORD=correct horse\n");
    assert_eq!((&*stamp.to_string(), FileStamp::parse(released.as_bytes())), (released, Some(stamp)));
}

#[test]
fn stamps_in_the_catalog_are_no_hosts() {
    let stamp = |name: &str, text: &str| (Text::from(name), text.as_bytes().to_vec(), 0_u64, List::default());
    let host = (Text::from("a"), vec![10, 0, 0, 1], 11, List::default());
    let entries = [host.clone(), stamp("\0file a9", "1 2 3"), stamp("\0file b9", "4 5 6")];
    let file = pinned(
        MESSAGES,
        "catalog-file",
        &amended(b"villein catalog 1\n", &entries, &stamp("\0file a9", "1 3 7")),
    );
    assert_eq!(catalog_file::decode(&file), [host]);
}

#[test]
fn services_of_files_decode_and_are_stored_unchanged() {
    let file = b"villein file-services 1\n\x01\x06lb.cfg\x03\x01a\x00\x01b\x01\x01c\x02";
    assert_eq!(wanted_services::rewrite(file), Some(file.to_vec()));
    assert_eq!(encode(&[Supply::Offered, Supply::Unknown, Supply::Lost]), [0, 1, 2]);
}

/// After the host `b` of the duty `job` comes the fingerprint 300 of its shared check.
#[test]
fn shared_checks_decode_and_are_stored_unchanged() {
    let file = b"villein standbys 1\n\x01\x03job\x01b\x00\x01\x03job\xac\x02";
    assert_eq!(standbys::rewrite(file), Some(file.to_vec()));
}

/// The service `web` has lost an instance 12 s before the time 11. The trailer says that the hosts were `b` and `c`.
#[test]
fn hosts_of_departures_decode_and_are_stored_unchanged() {
    let file = b"villein departures 1\n\x16\x01\x00\x01\x03web\x0c\x00\x01\x03web\x02\x01b\x01c";
    assert_eq!(departures::rewrite(file), Some(file.to_vec()));
}
