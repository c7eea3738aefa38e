//! The optional features of a world, and the operations that use them. Each has its own randomness.

use super::{FIRST_STEP, Kind, Operation, Plan, Step, Store, VOTERS, Zones};
use crate::network::HostId;
use serde::{Deserialize, Serialize};
use villein_core::rng::Rng;
use villein_core::time::Duration;

/// The first hosts have the keys of the encrypted prefix.
pub(in crate::agents) const KEY_HOLDERS: u32 = 2;

/// Names below that prefix.
pub(in crate::agents) const SECRETS: u8 = 2;

/// Keys below the mirrored prefix.
pub(in crate::agents) const MIRRORED: u8 = 3;

/// IDs of the registrations that may be twins, and the ports among which they move.
pub(in crate::agents) const TWINS: u8 = 3;
pub(in crate::agents) const TWIN_PORTS: [u16; 2] = [9100, 9101];

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Features {
    /// Whether the duty has floating addresses, and each of its hosts a frontend, site checks and a TLS listener.
    pub has_site: bool,
    /// Whether the store has an encrypted prefix.
    pub has_secrets: bool,
    /// Whether clients of the Consul API register instances that share a port.
    pub has_twins: bool,
    /// Set if hosts have a job that runs every minute.
    pub job: Option<Zones>,
    /// Set if the load balancers mirror a prefix into a directory, and list that in a file.
    pub mirror: Option<Reloads>,
    /// Whether the load balancers probe the backends of the web service.
    pub probes_backends: bool,
}

/// The `reload` commands of a mirrored directory and of the file that lists it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reloads {
    Shared,
    Separate,
}

/// A value below the mirrored prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Payload {
    Sound,
    FailsCheck,
    /// It passes the `check`, but the `reload` fails with it.
    Unloadable,
}

/// What the operator makes of the template of a frontend.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Template {
    #[default]
    Sound,
    /// It reads a service that does not exist.
    Misspelled,
    /// It has a syntax error.
    Malformed,
    /// Its file fails the `check`.
    FailsCheck,
    /// Its file passes the `check`, but the frontend cannot load it.
    Unloadable,
    /// The frontend loads its file, and answers 503.
    BreaksSite,
}

/// A step of a key rotation on one host, or a mistake in place of one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyChange {
    Add,
    /// The newest key encrypts.
    Use,
    /// The oldest key goes, unless it is the only one.
    Drop,
    /// A new key replaces all others.
    Replace,
}

impl Template {
    pub(in crate::agents) const ALL: [Template; 6] = [
        Template::Sound,
        Template::Misspelled,
        Template::Malformed,
        Template::FailsCheck,
        Template::Unloadable,
        Template::BreaksSite,
    ];
}

impl Plan {
    /// Whether this host has a frontend.
    pub(in crate::agents) fn has_frontend(&self, host: HostId) -> bool {
        self.features.has_site && host.0 < VOTERS
    }

    pub(in crate::agents) fn holds_keys(&self, host: HostId) -> bool {
        self.features.has_secrets && host.0 < KEY_HOLDERS
    }

    /// Whether the operator edits the settings of this host, and applies them with `villein reload`.
    pub(in crate::agents) fn is_edited(&self, host: HostId) -> bool {
        self.has_frontend(host) || self.holds_keys(host)
    }

    /// Gives a site to half of the worlds with a duty, twins to a third of those with instances, and probes to half of all.
    pub(super) fn draw_features(&mut self) {
        let rng = &mut self.seed.rng("features");
        let [has_site, has_twins] = [2, 3].map(|one_in| rng.below(one_in) == 0);
        if self.has_duty && has_site {
            self.add_site();
        }
        if self.has_instances && has_twins {
            self.add_twins();
        }
        self.scatter(&[Kind::Inspect], 3, self.roles.len(), rng);
        if rng.below(2) == 0 {
            self.add_probes();
        }
    }

    fn add_probes(&mut self) {
        let rng = &mut self.seed.rng("probes");
        self.features.probes_backends = true;
        self.scatter(&[Kind::ProbeBackends], 12, self.roles.len(), rng);
    }

    pub(in crate::agents) fn add_site(&mut self) {
        let rng = &mut self.seed.rng("site");
        self.has_duty = true;
        self.features.has_site = true;
        self.forbid_tags_files();

        let mut kinds: Vec<Kind> = Kind::OF_SITE.into_iter().filter(|_| rng.below(2) == 0).collect();
        kinds.extend([Kind::EditTemplate; 3]);
        self.scatter(&kinds, 8, VOTERS as usize, rng);
    }

    pub(in crate::agents) fn add_secrets(&mut self) {
        debug_assert_eq!(self.store, Some(Store::Managed));
        let rng = &mut self.seed.rng("secrets");
        self.features.has_secrets = true;
        self.forbid_tags_files();

        // Without a stored value and a copy of it, no change of keys can do harm.
        self.add_step(Duration::ZERO, HostId(0), Operation::PutSecret(0));
        self.add_step(Duration::from_secs(1), HostId(0), Operation::ExportSecret(0));
        let kinds = [&Kind::OF_SECRETS[..], &[Kind::ChangeKeys; 3]].concat();
        self.scatter(&kinds, 14, KEY_HOLDERS as usize, rng);
        self.scatter(&[Kind::GetSecret, Kind::PutSecret, Kind::ImportSecret], 2, self.roles.len(), rng);
    }

    pub(in crate::agents) fn add_mirror(&mut self) {
        debug_assert_eq!(self.store, Some(Store::Managed));
        let rng = &mut self.seed.rng("mirror");
        self.features.mirror = Some([Reloads::Shared, Reloads::Separate][rng.below(2)]);

        for slot in 0..2 {
            self.add_step(Duration::ZERO, HostId(0), Operation::PutMirrored(slot, Payload::Sound));
        }
        let kinds =
            [&Kind::OF_MIRROR[..], &[Kind::PutMirrored, Kind::PutMirrored, Kind::DeleteMirrored]].concat();
        self.scatter(&kinds, 14, VOTERS as usize, rng);
    }

    pub(super) fn add_twins(&mut self) {
        let rng = &mut self.seed.rng("twins");
        self.has_instances = true;
        self.features.has_twins = true;

        let kinds =
            [&Kind::OF_TWINS[..], &[Kind::RegisterTwin, Kind::RegisterTwin, Kind::DrainTwin]].concat();
        self.scatter(&kinds, 20, 1 + rng.below(2), rng);
    }

    /// Each edit also sets a tag, and an agent with a tags file takes none from its settings.
    fn forbid_tags_files(&mut self) {
        for role in &mut self.roles[..VOTERS as usize] {
            role.has_tags_file = false;
        }
    }

    /// Adds so many operations of these kinds on the first hosts, each within two seconds after another operation.
    pub(super) fn scatter(&mut self, kinds: &[Kind], count: usize, hosts: usize, rng: &mut Rng) {
        let times: Vec<Duration> = self.steps.iter().map(|step| step.at.since(FIRST_STEP)).collect();
        for _ in 0..count {
            let at = times[rng.below(times.len())] + rng.duration_below(Duration::from_secs(2));
            let operation = Operation::draw(kinds[rng.below(kinds.len())], self.roles.len(), rng);
            self.add_step(at, HostId(rng.below(hosts) as u32), operation);
        }
    }

    /// Adds an operation at this time after the first possible one.
    pub(super) fn add_step(&mut self, delay: Duration, host: HostId, operation: Operation) {
        let number = self.steps.iter().map(|step| step.number).max().unwrap_or(0) + 1;
        self.steps.push(Step { number, at: FIRST_STEP + delay, host, operation });
        self.steps.sort_by_key(|step| step.at);
    }
}
