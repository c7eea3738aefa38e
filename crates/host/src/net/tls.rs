//! The client side of TLS, for health checks.
//!
//! The certificate authorities are those of this host, or of `SSL_CERT_FILE` and `SSL_CERT_DIR`. They are read by the first
//! check that needs them, and again after a certificate was refused: the read may have failed, or an authority may be new.

use super::TlsOptions;
use super::tls_errors::{Peer, cause, detail, explain};
use crate::limits::AUTHORITIES_REREAD;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms, ring};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, ClientConnection, DigitallySignedStruct, Error, RootCertStore,
    SignatureScheme, StreamOwned,
};
use std::io::{self, Read, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use villein_model::io::tls::Validity;
use villein_model::io::{ProbeError, ProbeErrorKind};
use villein_rpc::system::os_words;

/// The first second of the year 10000, which no certificate can name.
const END_OF_TIME: Duration = Duration::from_secs(253_402_300_800);

/// Completes a handshake with the server that has this name or address. `Err` is one line. `certificate` gets the dates of a
/// certificate that was verified, or refused as expired.
pub(crate) fn connect<S: Read + Write>(
    mut stream: S,
    name: &str,
    TlsOptions { skip_verify, is_http2 }: TlsOptions,
    certificate: &mut Option<Validity>,
) -> Result<impl Read + Write + use<S>, String> {
    static CONFIGS: [CachedConfig; 2] = [const { CachedConfig(Mutex::new(None)) }; 2];
    let cached = &CONFIGS[usize::from(skip_verify)];
    let mut config = cached.get(Instant::now(), || config(skip_verify));
    if is_http2 {
        Arc::make_mut(&mut config).alpn_protocols = vec![b"h2".to_vec()];
    }

    let name = ServerName::try_from(name.to_owned()).map_err(|_| "TLS: the server name is invalid")?;
    let mut client = ClientConnection::new(config, name).map_err(|error| format!("TLS: {error}"))?;
    client.complete_io(&mut stream).map_err(|error| match cause(&error) {
        Some(Error::InvalidMessage(_)) => {
            format!(
                "TLS: the server speaks another protocol; try {}://",
                if is_http2 { "grpc" } else { "http" }
            )
        }
        Some(refusal) => {
            if matches!(refusal, Error::InvalidCertificate(_)) {
                cached.on_refusal(Instant::now());
            }
            if let Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. }) = refusal {
                *certificate =
                    Some(Validity { not_before: seconds(*not_after), not_after: seconds(*not_after) });
            }
            format!("TLS: {}", explain(refusal, Peer::Server))
        }
        None => format!("TLS: {}", os_words(&error)),
    })?;

    // The rest of a chain may have certificates that no client needs, so only the server's own counts.
    if !skip_verify {
        *certificate = client.peer_certificates().and_then(<[_]>::first).and_then(validity);
    }
    Ok(Connection(StreamOwned::new(client, stream)))
}

/// The configuration that checks share, with the time at which its authorities were read.
struct CachedConfig(Mutex<Option<(Instant, Arc<ClientConfig>)>>);

impl CachedConfig {
    fn get(&self, now: Instant, read: impl FnOnce() -> ClientConfig) -> Arc<ClientConfig> {
        self.lock().get_or_insert_with(|| (now, read().into())).1.clone()
    }

    /// Has the next check read the authorities again, unless that was done recently.
    fn on_refusal(&self, now: Instant) {
        self.lock().take_if(|(read_at, _)| now >= *read_at + AUTHORITIES_REREAD);
    }

    fn lock(&self) -> MutexGuard<'_, Option<(Instant, Arc<ClientConfig>)>> {
        // The value is replaced as a whole, so a panic leaves it valid.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A connection whose errors are sentences. In TLS 1.3, a server refuses its client only after the client's handshake has ended.
struct Connection<S: Read + Write>(StreamOwned<ClientConnection, S>);

fn explained(error: io::Error) -> io::Error {
    match cause(&error) {
        Some(refusal) => {
            let message = format!("TLS: {}", explain(refusal, Peer::Server));
            io::Error::new(error.kind(), ProbeError::new(ProbeErrorKind::Tls, message))
        }
        None => error,
    }
}

impl<S: Read + Write> Read for Connection<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(explained)
    }
}

impl<S: Read + Write> Write for Connection<S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes).map_err(explained)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush().map_err(explained)
    }
}

/// The dates of a certificate. The verifier names them when it refuses a time outside them, which spares a second parser.
pub(super) fn validity(certificate: &CertificateDer<'_>) -> Option<Validity> {
    let parsed = ParsedCertificate::try_from(certificate).ok()?;
    let refusal_at = |time: Duration| {
        let time = UnixTime::since_unix_epoch(time);
        match verify_server_cert_signed_by_trust_anchor(&parsed, &RootCertStore::empty(), &[], time, &[]) {
            Err(Error::InvalidCertificate(refusal)) => Some(refusal),
            _ => None,
        }
    };

    let CertificateError::ExpiredContext { not_after, .. } = refusal_at(END_OF_TIME)? else { return None };
    let not_before = match refusal_at(Duration::ZERO) {
        Some(CertificateError::NotValidYetContext { not_before, .. }) => seconds(not_before),
        _ => 0,
    };
    Some(Validity { not_before, not_after: seconds(not_after) })
}

fn seconds(time: UnixTime) -> i64 {
    i64::try_from(time.as_secs()).unwrap_or(i64::MAX)
}

#[expect(deprecated, reason = "the provider with a post-quantum key exchange is a much larger build")]
pub(super) fn provider() -> CryptoProvider {
    ring::default_provider()
}

fn config(skip_verify: bool) -> ClientConfig {
    // The process's default provider belongs to the program that embeds the agent.
    let builder = ClientConfig::builder_with_provider(provider().into())
        .with_safe_default_protocol_versions()
        .expect("ring supports the default versions");
    let verifier: Arc<dyn ServerCertVerifier> = if skip_verify {
        Arc::new(AnyCertificate)
    } else {
        Arc::new(Trusted::new(rustls_native_certs::load_native_certs().certs))
    };
    let mut config = builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth();
    // A resumed session would hide a certificate that has expired.
    config.resumption = Resumption::disabled();
    config
}

/// Accepts the servers whose certificates are among the trusted ones, or were issued by those.
#[derive(Debug)]
pub(super) struct Trusted {
    certificates: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Trusted {
    pub(super) fn new(certificates: Vec<CertificateDer<'static>>) -> Trusted {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(
            certificates.iter().map(|certificate| CertificateDer::from(&**certificate)),
        );
        Trusted { certificates, roots, algorithms: provider().signature_verification_algorithms }
    }

    /// Whether a certificate is itself trusted, and valid now. `openssl req -x509` marks its certificates as authorities, which the
    /// usual rules do not allow for a server.
    fn has(&self, certificate: &CertificateDer<'_>, now: UnixTime) -> bool {
        self.certificates.iter().any(|trusted| trusted == certificate)
            && validity(certificate)
                .is_some_and(|dates| (dates.not_before..=dates.not_after).contains(&seconds(now)))
    }
}

impl ServerCertVerifier for Trusted {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        match verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, chain, now, self.algorithms.all)
        {
            Err(Error::InvalidCertificate(refusal))
                if detail(&refusal) == Some(&webpki::Error::CaUsedAsEndEntity)
                    && self.has(certificate, now) => {}
            result => result?,
        }
        verify_server_name(&parsed, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Accepts every server. A signature by an unknown key proves nothing, and verifying it would refuse the version 1
/// certificates that many people have signed themselves.
#[derive(Debug)]
struct AnyCertificate;

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn authorities_are_read_again_only_after_a_refusal_and_a_pause() {
        let (cached, start) = (CachedConfig(Mutex::new(None)), Instant::now());
        let first = cached.get(start, || config(true));
        let is_kept = |now| Arc::ptr_eq(&first, &cached.get(now, || config(true)));

        cached.on_refusal(start + AUTHORITIES_REREAD / 2);
        assert!(is_kept(start + AUTHORITIES_REREAD * 2));
        cached.on_refusal(start + AUTHORITIES_REREAD * 2);
        assert!(!is_kept(start + AUTHORITIES_REREAD * 2));
    }
}
