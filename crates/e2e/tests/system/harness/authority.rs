//! Certificates from `openssl`, for one test.
//!
//! An intermediate authority signs them and clients trust only the root, so a server must send its chain.

use crate::support::{TempDir, run};
use serde_json::{Value, json};
use std::process::Command;

/// Kinds of keys, as `openssl req -newkey` takes them.
pub(crate) const ECDSA: &str = "ec -pkeyopt ec_paramgen_curve:P-256";
pub(crate) const RSA: &str = "rsa:2048";

pub(crate) struct Authority {
    /// Has `root.pem`, and the files of each certificate.
    pub(crate) dir: TempDir,
}

impl Authority {
    pub(crate) fn new() -> Authority {
        let authority = Authority { dir: TempDir::new("authority") };
        authority.create("root", ECDSA, "");
        authority.create("intermediate", ECDSA, "-CA root.pem -CAkey root.key");
        authority
    }

    /// Writes the chain `NAME.pem`, `NAME.key` and the public key `NAME.pub`, for 127.0.0.1 and 127.0.0.2.
    pub(crate) fn issue(&self, name: &str, key: &str) {
        let flags = "-CA intermediate.pem -CAkey intermediate.key -addext basicConstraints=CA:FALSE \
                     -addext subjectAltName=IP:127.0.0.1,IP:127.0.0.2";
        self.create(name, key, flags);
        self.shell(&format!(
            "cat intermediate.pem >> {name}.pem && openssl pkey -in {name}.key -pubout -out {name}.pub"
        ));
    }

    /// The entry of `tls` that serves the certificate with this name.
    pub(crate) fn entry(&self, address: &str, name: &str) -> Value {
        let [cert_file, key_file] =
            ["pem", "key"].map(|extension| self.dir.path(&format!("{name}.{extension}")));
        json!({"address": address, "cert_file": cert_file, "key_file": key_file})
    }

    /// Runs a command in its directory, and returns the output.
    pub(crate) fn shell(&self, line: &str) -> String {
        let printed = run(Command::new("sh").args(["-c", line]).current_dir(self.dir.root()));
        assert_eq!(printed.status, Some(0), "{line}: {printed:?}");
        printed.stdout
    }

    fn create(&self, name: &str, key: &str, flags: &str) {
        self.shell(&format!("openssl req -x509 -newkey {key} -nodes -subj /CN={name} -keyout {name}.key -out {name}.pem {flags}"));
    }
}
