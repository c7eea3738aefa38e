//! The certificate of a host, which its frontend and the TLS listener of its agent present.

use super::SiteWorld;
use crate::agents::planted::Fault;
use crate::agents::world::EPOCH;
use crate::network::HostId;
use serde_json::{Value, json};
use villein_agent::io::Input;
use villein_core::time::{Duration, Instant};
use villein_model::io::Signal;
use villein_model::io::tls::{TlsFiles, TlsOutcome, Validity};

pub(super) const TLS_ADDRESS: &str = "127.0.0.1:7381";

const DAY: i64 = 24 * 60 * 60;
const LASTING: Validity = Validity { not_before: EPOCH - 30 * DAY, not_after: EPOCH + 60 * DAY };

pub(in crate::agents) struct Certificate {
    /// The frontend uses this one at once.
    pub(in crate::agents) on_disk: Validity,
    /// The one that the agent has read last.
    of_listener: Validity,
}

impl Default for Certificate {
    fn default() -> Certificate {
        Certificate { on_disk: LASTING, of_listener: LASTING }
    }
}

impl Certificate {
    /// Whether one of the two is about to expire, or has expired. A step of the clock is too small to change that.
    pub(in crate::agents) fn is_short(&self) -> bool {
        self.on_disk != LASTING || self.of_listener != LASTING
    }

    pub(in crate::agents) fn renew(&mut self) {
        self.on_disk = LASTING;
    }
}

/// The entry of the setting `tls`.
pub(super) fn tls_entry() -> Value {
    json!({"address": TLS_ADDRESS, "cert_file": "/etc/villein/host.crt", "key_file": "/etc/villein/host.key"})
}

impl SiteWorld<'_> {
    /// Installs a certificate that expires after this time, or else one that lasts.
    pub(super) fn install_certificate(&mut self, id: HostId, life: Option<Duration>) {
        let expiry = |life| EPOCH + (self.now + life).since(Instant::ORIGIN).as_secs() as i64;
        let not_after = life.map_or(LASTING.not_after, expiry);

        let host = &mut self.hosts[id.index()];
        host.certificate.on_disk = Validity { not_after, ..LASTING };
        host.reloaded = self.now;
        self.post(id, Duration::ZERO, Input::Signal(Signal::Hangup));
    }

    pub(super) fn load_tls(&mut self, id: HostId, files: &TlsFiles) {
        let is_stuck = self.has(Fault::StuckCertificate);
        let certificate = &mut self.hosts[id.index()].certificate;
        if !is_stuck || certificate.of_listener == LASTING {
            certificate.of_listener = certificate.on_disk;
        }

        let (address, dates) = (files.address.clone(), certificate.of_listener);
        self.post(id, Duration::ZERO, Input::ListenerCertificate { address: address.clone(), dates });
        self.post(id, Duration::ZERO, Input::TlsLoaded { address, outcome: TlsOutcome::Loaded });
    }
}
