//! What the agent knows of TLS: paths, whether their files work, and when certificates expire. Certificates and keys stay with the driver.

use serde::{Deserialize, Serialize, Serializer};
use std::path::{Path, PathBuf};

/// The PEM files of one listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The address, as the settings name it.
    pub address: String,
    /// The certificate, followed by its chain.
    pub cert_file: PathBuf,
    /// The private key.
    pub key_file: PathBuf,
    /// The authorities of client certificates, if clients need one.
    pub client_ca_file: Option<PathBuf>,
}

impl TlsFiles {
    pub fn uses(&self, path: &Path) -> bool {
        self.paths().any(|own| own == path)
    }

    fn paths(&self) -> impl Iterator<Item = &Path> {
        [&*self.cert_file, &*self.key_file].into_iter().chain(self.client_ca_file.as_deref())
    }
}

/// Paths are serialized as bytes, because they need not be UTF-8.
impl Serialize for TlsFiles {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let paths: Vec<&[u8]> = self.paths().map(|path| path.as_os_str().as_encoded_bytes()).collect();
        (&self.address, paths).serialize(serializer)
    }
}

/// The result of reading those files. A reason never quotes their contents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TlsOutcome {
    /// New contents are in use.
    Loaded,
    /// Their contents were in use already.
    Unchanged,
    /// A file is unusable for this reason, and its earlier contents stay in use.
    Outdated(String),
    /// A file is unusable for this reason, and the listener refuses all clients.
    Unavailable(String),
}

/// The period in which a certificate is valid, in seconds since 1970. Guards send it as JSON, so its fields keep their names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Validity {
    /// Its beginning. A handshake that has failed reveals only the end, which then stands here too.
    pub not_before: i64,
    /// Its last second.
    pub not_after: i64,
}

impl Validity {
    /// Of two certificates, the one that expires first.
    pub fn earliest(one: Option<Validity>, other: Option<Validity>) -> Option<Validity> {
        one.into_iter().chain(other).min_by_key(|validity| validity.not_after)
    }
}
