//! Reads certificates, keys and authorities. Invariant: no message quotes a file's contents, which may be a private key.

use crate::fs::files::{open_regular, path_error, read_whole};
use crate::limits;
use crate::net::tls::provider;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, Error, RootCertStore};
use std::path::Path;
use std::sync::Arc;
use villein_config::diagnostic::{Diagnostic, Severity};
use villein_model::io::tls::TlsFiles;
use villein_model::text::encoding;

/// The authorities of client certificates.
#[derive(Debug)]
pub(super) struct Authorities {
    certificates: Vec<CertificateDer<'static>>,
    pub(super) verifier: Arc<dyn ClientCertVerifier>,
}

impl PartialEq for Authorities {
    fn eq(&self, other: &Authorities) -> bool {
        self.certificates == other.certificates
    }
}

/// Finds what is wrong with these files. The keys are relative to their entry of `tls`.
pub(crate) fn check(files: &TlsFiles) -> Vec<Diagnostic> {
    let of_pair = pair(files).map_or_else(Some, |pair| check_dates(&pair, &files.cert_file));
    let of_authorities = files.client_ca_file.as_deref().and_then(|path| match authorities(path) {
        Ok(found) => found.is_none().then(|| no_authority(path)),
        Err(error) => Some(error),
    });
    of_pair.into_iter().chain(of_authorities).collect()
}

pub(super) fn pair(files: &TlsFiles) -> Result<CertifiedKey, Diagnostic> {
    let cert_file = PemFile::read("cert_file", &files.cert_file)?;
    let chain = cert_file.certificates()?;
    let key_file = PemFile::read("key_file", &files.key_file)?;

    CertifiedKey::from_der(chain, key_file.private_key()?, &provider()).map_err(|error| match error {
        Error::InconsistentKeys(_) => key_file.error(&format!(
            "does not match the first certificate in {}: install the matching key, and put the server's certificate \
             before its chain",
            files.cert_file.display()
        )),
        Error::InvalidCertificate(_) => cert_file
            .error("does not begin with a valid X.509 version 3 certificate: issue one with a subjectAltName"),
        _ => key_file
            .error("has an unsupported key: use RSA with 2048, 3072 or 4096 bits, ECDSA with P-256 or P-384, or Ed25519"),
    })
}

/// Only a warning, because an error would stop the reload that withdraws the last authority.
pub(super) fn no_authority(path: &Path) -> Diagnostic {
    let why =
        format!("{} has no authority, so no client is admitted: add the certificate of one", path.display());
    Diagnostic::new(Severity::Warning, "client_ca_file", why)
}

/// `None` if all authorities have been removed from the file.
pub(super) fn authorities(path: &Path) -> Result<Option<Authorities>, Diagnostic> {
    let file = PemFile::read("client_ca_file", path)?;
    if !file.text.contains("-----BEGIN") && !file.text.contains(char::REPLACEMENT_CHARACTER) {
        return Ok(None);
    }
    let certificates = file.certificates()?;
    let invalid = || file.error("has an invalid certificate: copy the authority's certificate again");

    let mut roots = RootCertStore::empty();
    for certificate in &certificates {
        roots.add(certificate.clone()).map_err(|_| invalid())?;
    }
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider().into()).build();
    Ok(Some(Authorities { certificates, verifier: verifier.map_err(|_| invalid())? }))
}

/// Without a better one, the agent still serves such a certificate, because its own clock may be wrong.
pub(super) fn check_dates(pair: &CertifiedKey, path: &Path) -> Option<Diagnostic> {
    // The verifier checks the dates before it looks for an issuer, so it needs no authorities for this.
    let leaf = ParsedCertificate::try_from(pair.cert.first()?).ok()?;
    let verdict =
        verify_server_cert_signed_by_trust_anchor(&leaf, &RootCertStore::empty(), &[], UnixTime::now(), &[]);
    let what = match verdict.err()? {
        Error::InvalidCertificate(CertificateError::Expired | CertificateError::ExpiredContext { .. }) => {
            "has expired: renew it"
        }
        Error::InvalidCertificate(CertificateError::NotValidYetContext { .. }) => {
            "is not valid yet: check this host's clock"
        }
        _ => return None,
    };
    Some(Diagnostic::new(
        Severity::Warning,
        "cert_file",
        format!("the certificate in {} {what}", path.display()),
    ))
}

struct PemFile<'a> {
    setting: &'static str,
    path: &'a Path,
    /// With each marker at the beginning of a line, and without comments.
    text: String,
    /// Whether a certificate has its last line, but not its first.
    lacks_beginning: bool,
}

impl<'a> PemFile<'a> {
    /// A failure is only a warning: the file may come later, and the agent may have other rights than `validate`.
    fn read(setting: &'static str, path: &'a Path) -> Result<PemFile<'a>, Diagnostic> {
        let bytes = open_regular(path)
            .map_err(|error| path_error("open", path, &error))
            .and_then(|file| read_whole(&file, path, limits::PEM_FILE))
            .map_err(|why| Diagnostic::new(Severity::Warning, setting, why))?;

        // `cat` joins files that have a byte-order mark, or no final newline.
        let whole = String::from_utf8_lossy(&encoding::utf8(&bytes))
            .replace('\u{feff}', "")
            .replace("----------BEGIN ", "-----\n-----BEGIN ");
        let lines: Vec<&str> = whole
            .split(['\n', '\r'])
            .map(str::trim)
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
            .collect();
        let lacks_beginning =
            whole.matches("END CERTIFICATE-").count() > whole.matches("BEGIN CERTIFICATE-").count();
        Ok(PemFile { setting, path, text: lines.join("\n"), lacks_beginning })
    }

    /// All certificates of the file. The parser skips what it does not recognise, which would leave a gap in a chain.
    fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, Diagnostic> {
        let all = CertificateDer::pem_slice_iter(self.text.as_bytes()).collect::<Result<Vec<_>, _>>();
        let has = |label: &str| self.text.contains(&format!("BEGIN {label}-"));
        let why = match all {
            _ if has("TRUSTED CERTIFICATE") || has("X509 CERTIFICATE") => {
                "has a block 'TRUSTED CERTIFICATE' or 'X509 CERTIFICATE': convert it with 'openssl x509'"
            }
            _ if has("PKCS7") => "has a PKCS #7 block: convert it with 'openssl pkcs7 -print_certs'",
            Ok(all) if all.len() < self.text.matches("BEGIN CERTIFICATE-").count() => {
                "has other text on a line 'BEGIN CERTIFICATE': give that marker a line of its own"
            }
            Ok(all) if all.is_empty() => {
                "contains no certificate: use a PEM file with a line 'BEGIN CERTIFICATE'"
            }
            Ok(all) if !self.lacks_beginning => return Ok(all),
            _ => "is truncated or damaged: copy it again",
        };
        Err(self.error(why))
    }

    fn private_key(&self) -> Result<PrivateKeyDer<'static>, Diagnostic> {
        PrivateKeyDer::from_pem_slice(self.text.as_bytes()).map_err(|_| {
            self.error(if self.text.contains("ENCRYPTED") {
                "has a passphrase: remove it with 'openssl pkey'"
            } else {
                "contains no complete private key: use a PEM file in PKCS #8, PKCS #1 or SEC 1 format"
            })
        })
    }

    fn error(&self, what: &str) -> Diagnostic {
        Diagnostic::new(Severity::Error, self.setting, format!("{} {what}", self.path.display()))
    }
}
