//! A rustls client talks to the server through a socket pair. The certificates are made here, so that no other program is needed.

use super::*;
use crate::fs::files::tests::TempDir;
use crate::net::tls::Trusted;
use crate::net::tls_errors::{Peer, explain};
use base64::prelude::{BASE64_STANDARD, Engine};
use futures_lite::future::block_on;
use futures_lite::io::AssertAsync;
use proptest::prelude::*;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, ClientConnection, RootCertStore, SignatureScheme, StreamOwned};
use std::io::{Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use villein_config::diagnostic::Severity;

/// Each party is a number, from which its name and its Ed25519 key follow.
const AUTHORITY: u8 = 1;
const OTHER_AUTHORITY: u8 = 2;
const SERVER: u8 = 3;
const RENEWED: u8 = 4;
const CLIENT: u8 = 5;
const EXPIRED: u8 = 6;
/// Its certificate says that it is an authority, as those of `openssl req -x509` do.
const SELF_SIGNED: u8 = 7;

const ED25519: &[u8] = b"\x30\x05\x06\x03\x2b\x65\x70";

fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let body = parts.concat();
    let head = match body.len() {
        length @ ..128 => vec![tag, length as u8],
        length @ 128..256 => vec![tag, 0x81, length as u8],
        length => vec![tag, 0x82, (length >> 8) as u8, length as u8],
    };
    [head, body].concat()
}

fn sequence(parts: &[&[u8]]) -> Vec<u8> {
    der(0x30, parts)
}

fn key(party: u8) -> PrivateKeyDer<'static> {
    PrivateKeyDer::Pkcs8(sequence(&[b"\x02\x01\x00", ED25519, b"\x04\x22\x04\x20", &[party; 32]]).into())
}

/// A certificate for `localhost` (RFC 5280, 4.1).
fn certificate(party: u8, issuer: u8) -> Vec<u8> {
    let signer = |party| provider().key_provider.load_private_key(key(party)).expect("it is a key");
    let name = |party: u8| {
        sequence(&[&der(0x31, &[&sequence(&[b"\x06\x03\x55\x04\x03\x0c\x01", &[b'0' + party]])])])
    };
    let end = if party == EXPIRED { b"20010101000000Z" } else { b"29990101000000Z" };
    let alt_name = sequence(&[b"\x06\x03\x55\x1d\x11", &der(4, &[&sequence(&[b"\x82\x09localhost"])])]);
    let is_authority = sequence(&[b"\x06\x03\x55\x1d\x13", &der(4, &[&sequence(&[b"\x01\x01\xff"])])]);
    let body = sequence(&[
        b"\xa0\x03\x02\x01\x02",
        &der(2, &[&[party]]),
        ED25519,
        &name(issuer),
        &sequence(&[&der(0x18, &[b"20000101000000Z"]), &der(0x18, &[end])]),
        &name(party),
        signer(party).public_key().expect("it is known").as_ref(),
        &der(0xa3, &[&sequence(&[&alt_name, if party == SELF_SIGNED { &is_authority } else { &[] }])]),
    ]);

    let issuer = signer(issuer).choose_scheme(&[SignatureScheme::ED25519]).expect("it is such a key");
    sequence(&[&body, ED25519, &der(3, &[&[0], &issuer.sign(&body).expect("it signs")])])
}

fn armored(label: &str, bytes: &[u8]) -> String {
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", BASE64_STANDARD.encode(bytes))
}

/// A key and a certificate in one file.
fn pair(certified: u8, key_owner: u8) -> String {
    armored("PRIVATE KEY", key(key_owner).secret_der())
        + &armored("CERTIFICATE", &certificate(certified, AUTHORITY))
}

struct Lab {
    dir: TempDir,
    server: Arc<TlsServer>,
}

struct Connected {
    client: StreamOwned<ClientConnection, UnixStream>,
    socket: UnixStream,
    session: Session,
    admission: Admission,
}

impl Lab {
    fn new() -> Lab {
        Lab { dir: TempDir::new(), server: Arc::new(TlsServer::new().expect("threads start")) }
    }

    fn serving() -> Lab {
        let lab = Lab::new();
        assert_eq!(lab.load(&pair(SERVER, SERVER), None), TlsOutcome::Loaded);
        lab
    }

    fn files(&self, pair: &str, authorities: Option<&[u8]>) -> TlsFiles {
        let root = |party: &u8| armored("CERTIFICATE", &certificate(*party, *party));
        TlsFiles {
            address: String::new(),
            cert_file: self.dir.with("pair", pair),
            key_file: self.dir.at("pair"),
            client_ca_file: authorities
                .map(|all| self.dir.with("ca", all.iter().map(root).collect::<String>())),
        }
    }

    fn load(&self, pair: &str, authorities: Option<&[u8]>) -> TlsOutcome {
        self.server.load(&self.files(pair, authorities))
    }

    /// Connects with a client certificate from this issuer, if any.
    fn connect(&self, issuer: Option<u8>) -> io::Result<Connected> {
        let mut roots = RootCertStore::empty();
        roots.add(certificate(AUTHORITY, AUTHORITY).into()).expect("it is a certificate");
        let builder = ClientConfig::builder_with_provider(provider().into())
            .with_safe_default_protocol_versions()
            .expect("ring supports them")
            .with_root_certificates(roots);
        let config = match issuer {
            Some(issuer) => builder
                .with_client_auth_cert(vec![certificate(CLIENT, issuer).into()], key(CLIENT))
                .expect("they match"),
            None => builder.with_no_client_auth(),
        };
        let name = ServerName::try_from("localhost").expect("it is a name");
        let connection = ClientConnection::new(config.into(), name).expect("the configuration is valid");

        let (socket, theirs) = UnixStream::pair()?;
        let client = thread::spawn(move || {
            let mut client = StreamOwned::new(connection, theirs);
            // The server's result tells whether this has worked.
            let _ = client.write_all(b"request");
            client.sock.shutdown(Shutdown::Write).expect("it is a socket");
            client
        });
        let (session, admission) =
            block_on(self.server.clone().accept(&mut AssertAsync::new(&socket), |_| ()))?;
        Ok(Connected { client: client.join().expect("it does not panic"), socket, session, admission })
    }

    fn presents(&self, party: u8) -> bool {
        let client = self.connect(None).expect("it serves").client;
        *client.conn.peer_certificates().expect("there is one")[0] == *certificate(party, AUTHORITY)
    }

    /// The server's error and its answer.
    fn refuse(&self, bytes: &[u8]) -> (String, Vec<u8>) {
        let (socket, mut client) = UnixStream::pair().expect("there are descriptors");
        client.write_all(bytes).and_then(|()| client.shutdown(Shutdown::Write)).expect("they fit");
        let result = block_on(self.server.clone().accept(&mut AssertAsync::new(&socket), |_| ()));

        let mut answer = Vec::new();
        socket.shutdown(Shutdown::Write).and_then(|()| client.read_to_end(&mut answer)).expect("it is open");
        (result.expect_err("it is no handshake").to_string(), answer)
    }
}

#[test]
fn bad_pair_leaves_the_previous_state() {
    let lab = Lab::new();
    assert!(matches!(lab.load("", None), TlsOutcome::Unavailable(_)));
    assert!(lab.connect(None).is_err());

    assert_eq!(lab.load(&pair(SERVER, SERVER), None), TlsOutcome::Loaded);
    assert!(matches!(lab.load(&pair(RENEWED, SERVER), None), TlsOutcome::Outdated(_)));
    assert!(lab.presents(SERVER));

    assert_eq!(lab.load(&pair(SERVER, SERVER), None), TlsOutcome::Unchanged);
    assert_eq!(lab.load(&pair(RENEWED, RENEWED), None), TlsOutcome::Loaded);
    assert!(lab.presents(RENEWED));
}

#[test]
fn expired_certificate_does_not_replace_a_valid_one() {
    let lab = Lab::serving();
    assert!(matches!(lab.load(&pair(EXPIRED, EXPIRED), None), TlsOutcome::Outdated(_)));
    assert!(lab.presents(SERVER));

    assert_eq!(Lab::new().load(&pair(EXPIRED, EXPIRED), None), TlsOutcome::Loaded);
}

#[test]
fn check_of_a_bad_file_names_the_cause() {
    let lab = Lab::new();
    let leaf = armored("CERTIFICATE", &certificate(SERVER, AUTHORITY));
    for (contents, expected) in [
        (String::new(), "contains no certificate"),
        (leaf[..100].to_owned(), "is truncated"),
        (leaf.clone(), "no complete private key"),
        (armored("ENCRYPTED PRIVATE KEY", b"x") + &leaf, "has a passphrase"),
        (armored("PRIVATE KEY", b"x") + &leaf, "unsupported key"),
        (armored("CERTIFICATE", b"x") + &pair(SERVER, SERVER), "valid X.509"),
        (pair(RENEWED, SERVER), "does not match"),
        (pair(EXPIRED, EXPIRED), "has expired"),
    ] {
        let found = check(&lab.files(&contents, None));
        assert!(matches!(&found[..], [one] if one.reason.contains(expected)), "{expected}: {found:?}");
    }
    assert_eq!(check(&lab.files(&pair(SERVER, SERVER), Some(&[AUTHORITY]))), []);
}

#[test]
fn chain_as_people_join_it_is_read_whole_or_refused_with_the_cause() {
    let lab = Lab::new();
    let (first, issuer) = (pair(SERVER, SERVER), armored("CERTIFICATE", &certificate(AUTHORITY, AUTHORITY)));
    let indented: String = issuer.lines().flat_map(|line| ["  ", line, " \r\n"]).collect();
    for (contents, expected) in [
        (format!("\u{feff}{first}\u{feff}{issuer}"), Ok(2)),
        (format!("{}{issuer}", first.trim_end()), Ok(2)),
        (format!("{}\u{feff}{issuer}", first.trim_end()), Ok(2)),
        (format!("{first}{indented}"), Ok(2)),
        (format!("{first}# {issuer}"), Ok(1)),
        (format!("{first}issuer: {issuer}"), Err("has other text on a line")),
        (format!("{first}{}", &issuer[40..]), Err("is truncated")),
        (format!("{first}{}", issuer.replace("CERT", "TRUSTED CERT")), Err("convert it with 'openssl x509'")),
    ] {
        match (pem::pair(&lab.files(&contents, None)), expected) {
            (Ok(pair), Ok(length)) => assert_eq!(pair.cert.len(), length, "{contents}"),
            (Err(error), Err(cause)) => assert!(error.reason.contains(cause), "{error:?}"),
            (result, _) => panic!("{contents}: {result:?}"),
        }
    }
}

#[test]
fn self_signed_server_passes_only_if_it_is_trusted_and_has_its_name_and_dates() {
    let own = CertificateDer::from(certificate(SELF_SIGNED, SELF_SIGNED));
    let (in_2033, in_1990, in_3000) = (2_000_000_000, 640_000_000, 32_600_000_000);
    for (trusted, name, time, expected) in [
        (SELF_SIGNED, "localhost", in_2033, ""),
        (AUTHORITY, "localhost", in_2033, "does not trust it"),
        (SELF_SIGNED, "example.com", in_2033, "is not valid for example.com"),
        (SELF_SIGNED, "localhost", in_1990, "is not valid yet"),
        (SELF_SIGNED, "localhost", in_3000, "has expired"),
    ] {
        let verifier = Trusted::new(vec![certificate(trusted, trusted).into()]);
        let (name, now) =
            (name.try_into().expect("it is a name"), UnixTime::since_unix_epoch(Duration::from_secs(time)));
        let refusal = verifier.verify_server_cert(&own, &[], &name, &[], now).err();
        let why = refusal.map_or_default(|error| explain(&error, Peer::Server));
        assert!(why.contains(expected) && why.is_empty() == expected.is_empty(), "{why}");
    }
}

#[test]
fn removing_the_last_authority_admits_no_client() {
    let lab = Lab::new();
    lab.load(&pair(SERVER, SERVER), Some(&[AUTHORITY]));
    let mut open = lab.connect(Some(AUTHORITY)).expect("it is admitted");

    let found = check(&lab.files(&pair(SERVER, SERVER), Some(&[])));
    assert!(
        matches!(&found[..], [one] if one.severity == Severity::Warning),
        "an error stops the reload: {found:?}"
    );
    assert!(matches!(lab.load(&pair(SERVER, SERVER), Some(&[])), TlsOutcome::Unavailable(_)));
    assert!(block_on(open.admission.confirm()).is_err());
    assert!(lab.connect(Some(AUTHORITY)).is_err());
}

#[test]
fn withdrawn_authority_ends_only_its_clients_even_with_a_bad_pair() {
    let lab = Lab::new();
    lab.load(&pair(SERVER, SERVER), Some(&[AUTHORITY, OTHER_AUTHORITY]));
    assert!(lab.connect(None).is_err());
    let mut open =
        [AUTHORITY, OTHER_AUTHORITY].map(|issuer| lab.connect(Some(issuer)).expect("it is admitted"));
    let mut admitted = || open.each_mut().map(|one| block_on(one.admission.confirm()).is_ok());

    lab.load(&pair(RENEWED, RENEWED), Some(&[AUTHORITY, OTHER_AUTHORITY]));
    assert_eq!(admitted(), [true, true]);

    lab.load("", Some(&[AUTHORITY]));
    assert_eq!(admitted(), [true, false]);
    assert!(lab.connect(Some(OTHER_AUTHORITY)).is_err());
}

#[test]
fn first_authority_file_that_is_unusable_admits_no_client() {
    let lab = Lab::serving();
    let mut open = lab.connect(None).expect("it is admitted");

    assert!(matches!(lab.load(&pair(SERVER, SERVER), Some(&[])), TlsOutcome::Unavailable(_)));
    assert!(block_on(open.admission.confirm()).is_err());
    assert!(lab.connect(None).is_err());
}

#[test]
fn session_on_a_congested_socket_delivers_each_byte_once_and_closes_cleanly() {
    let Connected { mut client, mut socket, mut session, .. } =
        Lab::serving().connect(None).expect("it serves");
    let mut cx = Context::from_waker(Waker::noop());
    for expected in [&b"request"[..], b""] {
        let mut buffer = [0; 16];
        let read = session.poll_read(&mut cx, &mut buffer, |_, space| Poll::Ready(socket.read(space)));
        assert!(matches!(read, Poll::Ready(Ok(length)) if buffer[..length] == *expected));
    }

    let mut is_full = false;
    let mut send = |bytes: &[u8]| {
        is_full = !is_full;
        if is_full { Poll::Pending } else { Poll::Ready(socket.write(&bytes[..bytes.len().min(5000)])) }
    };
    let response: Vec<u8> = (0..251).cycle().take(70_000).collect();
    let mut rest = &response[..];
    while !rest.is_empty() {
        if let Poll::Ready(written) = session.poll_write(rest, &mut send) {
            rest = &rest[written.expect("it is open")..];
        }
    }
    while session.poll_close(&mut send).is_pending() {}
    drop(socket);

    let mut received = Vec::new();
    client.read_to_end(&mut received).expect("it ends with close_notify");
    assert_eq!(received, response);
}

#[test]
fn response_of_several_records_is_sent_in_one_write() {
    let Connected { mut session, .. } = Lab::serving().connect(None).expect("it serves");
    let mut writes = 0;
    let written = session.poll_write(&vec![0; 50_000], |records| {
        writes += 1;
        Poll::Ready(Ok(records.len()))
    });
    assert!(matches!(written, Poll::Ready(Ok(50_000))));
    assert_eq!(writes, 1);
}

#[test]
fn plain_request_gets_a_hint_of_https_even_without_a_certificate() {
    let (_, answer) = Lab::new().refuse(b"GET / HTTP/1.1\r\n\r\n");
    assert!(answer.starts_with(b"HTTP/1.1 400 ") && answer.ends_with(b"use https:// instead of http://\n"));
}

#[test]
fn oversized_handshake_is_refused_before_it_is_read() {
    let (why, _) = Lab::serving().refuse(&[22, 3, 1, 0xff, 0xff]);
    assert!(why.contains("too large"), "{why}");
}

#[test]
fn random_record_gets_at_most_an_alert() {
    let lab = Lab::serving();
    let records = proptest::collection::vec(any::<u8>(), 0..64);
    let result = proptest::test_runner::TestRunner::deterministic().run(&records, |body| {
        let (_, answer) = lab.refuse(&[vec![22, 3, 1, 0, body.len() as u8], body].concat());
        prop_assert!(matches!(answer[..], [] | [21, ..]));
        Ok(())
    });
    result.expect("it holds for all records");
}
