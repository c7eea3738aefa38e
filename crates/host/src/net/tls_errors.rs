//! Says why a TLS handshake has failed, and what to do about it. The library's own texts are often the names of Rust types.

use rustls::{AlertDescription, CertificateError, Error};
use std::io;

/// The other side of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Peer {
    /// The target of a check.
    Server,
    /// A client of a listener.
    Client,
}

/// The error of TLS within an error of a stream.
pub(super) fn cause(error: &io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}

/// The verifier's reason, if `rustls` has no name of its own for it.
pub(super) fn detail(error: &CertificateError) -> Option<&webpki::Error> {
    if let CertificateError::Other(other) = error { other.0.downcast_ref() } else { None }
}

/// One line with the cause and a remedy.
pub(super) fn explain(error: &Error, peer: Peer) -> String {
    use AlertDescription::{
        CertificateRequired, HandshakeFailure, InsufficientSecurity, NoApplicationProtocol, ProtocolVersion,
    };

    let text = match (error, peer) {
        (Error::InvalidCertificate(error), Peer::Server) => {
            return format!("the server's certificate {}", of_certificate(error, peer));
        }
        (Error::InvalidCertificate(error), Peer::Client) => {
            return format!("the client's certificate {}", of_certificate(error, peer));
        }
        (Error::NoCertificatesPresented, Peer::Client) => {
            "the client has sent no certificate; give it one from an authority in client_ca_file"
        }
        (Error::NoCertificatesPresented, Peer::Server) => "the server has sent no certificate; give it one",
        (Error::AlertReceived(alert), Peer::Server)
            if *alert == CertificateRequired || is_about_certificate(*alert) =>
        {
            "the server demands a client certificate, which a URL check cannot send; use a command such as 'curl --cert'"
        }
        (Error::AlertReceived(alert), Peer::Client) if is_about_certificate(*alert) => {
            "the client has refused this listener's certificate; have it trust the authority, and use a name that the certificate has"
        }
        (Error::AlertReceived(HandshakeFailure), Peer::Server) => {
            "the server has refused the handshake; it may demand a client certificate, or offer only old ciphers: see its log"
        }
        (Error::AlertReceived(AlertDescription::UnrecognisedName), Peer::Server) => {
            "the server has no certificate for this name; give it one, or correct the name"
        }
        (Error::AlertReceived(NoApplicationProtocol) | Error::NoApplicationProtocol, _) => {
            "the two sides have no version of HTTP in common; gRPC needs HTTP/2, and all else HTTP/1.1"
        }
        (Error::PeerIncompatible(_) | Error::AlertReceived(ProtocolVersion | InsufficientSecurity), _) => {
            "the two sides have no version, cipher or signature in common; enable TLS 1.2 or 1.3, with ECDHE and AES-GCM"
        }
        (Error::AlertReceived(alert), _) => {
            return format!(
                "the other side has ended the connection with TLS alert {}; see its log",
                u8::from(*alert)
            );
        }
        _ => "the other side has sent data that is not valid TLS; check its address, its port and its log",
    };
    text.to_owned()
}

fn is_about_certificate(alert: AlertDescription) -> bool {
    use AlertDescription::{
        BadCertificate, CertificateExpired, CertificateRevoked, CertificateUnknown, UnknownCA,
        UnsupportedCertificate,
    };

    matches!(
        alert,
        BadCertificate
            | UnsupportedCertificate
            | CertificateRevoked
            | CertificateExpired
            | CertificateUnknown
            | UnknownCA
    )
}

fn of_certificate(error: &CertificateError, peer: Peer) -> String {
    use CertificateError as Refusal;

    let text = match (error, peer) {
        (Refusal::Expired | Refusal::ExpiredContext { .. }, _) => "has expired; renew it",
        (Refusal::NotValidYet | Refusal::NotValidYetContext { .. }, _) => {
            "is not valid yet; check the clocks of both hosts"
        }
        (Refusal::UnknownIssuer, Peer::Server) => UNTRUSTED_SERVER,
        (Refusal::UnknownIssuer, Peer::Client) => {
            "is not from an authority in client_ca_file; add its authority there, and have the client send its whole chain"
        }
        (Refusal::NotValidForNameContext { expected, presented }, _) => {
            let name = expected.to_str();
            return if presented.is_empty() {
                format!(
                    "has no subjectAltName, and a common name does not count; issue one for {name}, or set tls_skip_verify"
                )
            } else {
                format!(
                    "is not valid for {name}; use one of its names in the URL or the header Host, or set tls_skip_verify"
                )
            };
        }
        (Refusal::InvalidPurpose | Refusal::InvalidPurposeContext { .. }, Peer::Server) => {
            "is not meant for servers; issue one with extendedKeyUsage=serverAuth"
        }
        (Refusal::InvalidPurpose | Refusal::InvalidPurposeContext { .. }, Peer::Client) => {
            "is not meant for clients; issue one with extendedKeyUsage=clientAuth"
        }
        (Refusal::BadSignature, _) => {
            "has a signature that does not verify; another authority with the same name may have issued it, so issue it again"
        }
        (
            Refusal::UnsupportedSignatureAlgorithmContext { .. }
            | Refusal::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
            _,
        ) => {
            "uses an unsupported algorithm; issue one with SHA-256, and with RSA of 2048 bits or more, P-256, P-384 or Ed25519"
        }
        _ => of_detail(detail(error), peer),
    };
    text.to_owned()
}

const UNTRUSTED_SERVER: &str = "is not trusted; install its authority on this host and restart the agent, have the server send \
                                its whole chain, or set tls_skip_verify";

fn of_detail(error: Option<&webpki::Error>, peer: Peer) -> &'static str {
    use webpki::Error as Refusal;

    match (error, peer) {
        (Some(Refusal::CaUsedAsEndEntity), Peer::Server) => {
            "is self-signed or an authority's, and this host does not trust it; install it on this host and restart the agent, or set tls_skip_verify"
        }
        (Some(Refusal::CaUsedAsEndEntity), Peer::Client) => {
            "is an authority's, as 'openssl req -x509' makes it; issue one with basicConstraints=CA:FALSE and extendedKeyUsage=clientAuth"
        }
        (Some(Refusal::UnsupportedCertVersion), Peer::Server) => {
            "has version 1 of X.509; issue one with a subjectAltName, or set tls_skip_verify"
        }
        (Some(Refusal::UnsupportedCertVersion), Peer::Client) => {
            "has version 1 of X.509, as 'openssl x509 -req' makes it without extensions; issue one with extendedKeyUsage=clientAuth"
        }
        (Some(Refusal::EndEntityUsedAsCa), _) => {
            "was signed by a certificate that is no authority; give its issuer basicConstraints=CA:TRUE"
        }
        (Some(Refusal::NameConstraintViolation | Refusal::PathLenConstraintViolated), _) => {
            "exceeds what its authority may sign; compare it with that authority's nameConstraints and pathlen"
        }
        (Some(Refusal::UnsupportedCriticalExtension), _) => {
            "has an unknown critical extension; issue one without it"
        }
        _ => "is malformed or unsupported; inspect it with 'openssl x509 -text', and issue it again",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::OtherError;
    use std::sync::Arc;

    #[test]
    fn every_refusal_is_a_sentence_with_a_remedy() {
        use webpki::Error::{
            CaUsedAsEndEntity, EndEntityUsedAsCa, MalformedExtensions, NameConstraintViolation,
            UnsupportedCertVersion,
        };

        let details = [
            CaUsedAsEndEntity,
            UnsupportedCertVersion,
            EndEntityUsedAsCa,
            NameConstraintViolation,
            MalformedExtensions,
        ];
        let details = details.map(|error| CertificateError::Other(OtherError(Arc::new(error))));
        let named = [
            CertificateError::BadEncoding,
            CertificateError::UnknownIssuer,
            CertificateError::InvalidPurpose,
        ];
        let certificates = details.into_iter().chain(named).map(Error::InvalidCertificate);
        let alerts = (0..=u8::MAX).map(|number| Error::AlertReceived(number.into()));

        for error in certificates.chain(alerts).chain([Error::NoCertificatesPresented, Error::DecryptError]) {
            for peer in [Peer::Server, Peer::Client] {
                let text = explain(&error, peer);
                assert!(text.contains("; ") && !text.contains('(') && !text.contains("Error"), "{text}");
            }
        }
    }
}
