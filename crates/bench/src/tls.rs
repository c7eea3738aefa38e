//! A certificate for the servers of a benchmark, and client sessions that trust it.

use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

/// A self-signed ECDSA certificate for `localhost`.
pub(crate) struct Certificate {
    pub(crate) cert_file: PathBuf,
    pub(crate) key_file: PathBuf,
    client: Arc<ClientConfig>,
}

impl Certificate {
    /// Creates its files in a directory. `None` if `openssl` is not installed.
    pub(crate) fn create(directory: &Path) -> io::Result<Option<Certificate>> {
        let arguments = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem \
                         -subj /CN=localhost -addext subjectAltName=DNS:localhost -addext basicConstraints=CA:FALSE";
        let output = match Command::new("openssl").args(arguments.split(' ')).current_dir(directory).output()
        {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            output => output?,
        };
        if !output.status.success() {
            return Err(io::Error::other(format!("openssl: {}", String::from_utf8_lossy(&output.stderr))));
        }

        let cert_file = directory.join("cert.pem");
        let mut roots = RootCertStore::empty();
        roots
            .add(CertificateDer::from_pem_file(&cert_file).map_err(io::Error::other)?)
            .map_err(io::Error::other)?;
        #[expect(deprecated, reason = "the agent uses this provider too")]
        let client = ClientConfig::builder_with_provider(ring::default_provider().into())
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(Some(Certificate { cert_file, key_file: directory.join("key.pem"), client: client.into() }))
    }

    pub(crate) fn session(&self) -> io::Result<ClientConnection> {
        let name = ServerName::try_from("localhost").expect("it is a host name");
        ClientConnection::new(self.client.clone(), name).map_err(io::Error::other)
    }
}
