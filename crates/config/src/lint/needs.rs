//! What settings depend on: the conditions that rows of the [table](crate::keys) name after `needs`.
//!
//! Invariant: a condition holds if anything outside the configuration could satisfy it. For example, a host with a
//! snapshot can get its key, its label and its join addresses from `villein join`.

use crate::diagnostic::Severity;
use crate::enrollment::{may_have_store, snapshot_path};
use crate::entry::check::{CheckRule, Method};
use crate::entry::docker;
use crate::entry::duty::DutyRule;
use crate::{File, values};
use villein_core::text::Text;

/// The remedy for a duty that was meant to run at certain times.
pub(super) const CRON_RECIPE: &str =
    "to run a job on a schedule, put it in 'jobs', as docs/guides/cron-jobs.md describes";

/// Something without which a setting has no effect.
#[derive(Clone, Copy, Debug)]
pub struct Need {
    /// Completes the sentence "has no effect without". Keys are in single quotes.
    pub what: &'static str,
    /// How to provide it.
    remedy: &'static str,
    is_met: fn(Context<'_>) -> bool,
    /// The consequence and its remedy, where the mistake does harm.
    harm: fn(Context<'_>) -> Option<Harm>,
}

/// What a condition can look at.
#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub(super) config: &'a File,
    /// The checks that the keys of this list entry apply to.
    pub(super) checks: &'a [CheckRule],
    pub(super) duty: Option<&'a DutyRule>,
}

/// The warning about a setting whose need is not met.
pub(super) struct Unmet {
    pub(super) severity: Severity,
    pub(super) reason: String,
    pub(super) remedy: String,
}

struct Harm {
    consequence: &'static str,
    remedy: &'static str,
}

impl Need {
    const fn new(what: &'static str, remedy: &'static str, is_met: fn(Context<'_>) -> bool) -> Need {
        Need { what, remedy, is_met, harm: |_| None }
    }

    /// A need that the setting's parser or the start already reports, in words that are released.
    const fn reported_elsewhere(what: &'static str) -> Need {
        Need::new(what, "", |_| true)
    }

    pub(super) fn check(&self, context: Context<'_>) -> Option<Unmet> {
        if (self.is_met)(context) {
            return None;
        }

        let reason = format!("has no effect without {}", self.what);
        Some(match (self.harm)(context) {
            Some(Harm { consequence, remedy }) => Unmet {
                severity: Severity::Warning,
                reason: format!("{reason}, and {consequence}"),
                remedy: format!("remove it; {remedy}"),
            },
            None => {
                Unmet { severity: Severity::Info, reason, remedy: format!("remove it, or {}", self.remedy) }
            }
        })
    }
}

// Top-level settings.

pub(crate) const TAG_PROTOCOL: Need = Need::new(
    "'protocol' 3 or later, except for the tag role",
    "remove 'protocol'",
    |Context { config, .. }| {
        config.protocol != Some(2) || config.tags.iter().all(|(name, _)| *name == "role")
    },
);

pub(crate) const HANDLERS: Need =
    Need::new("'event_handlers'", "add a handler", |Context { config, .. }| {
        !config.event_handlers.is_empty() || !has_events_file(config)
    });

/// For the option `again` of a handler, which has no row.
pub(super) const EVENTS_FILE: Need =
    Need::new("an events file", "set 'snapshot_path' or 'events_file' to a file", |context| {
        has_events_file(context.config)
    });

pub const HTTP: Need = Need::new(
    "'http_addr', 'consul_addr' or 'catalog_socket'",
    "set one of them",
    |Context { config, .. }| !config.http_addr.is_empty() || serves_consul(config),
);

pub(crate) const HTTP_PORT: Need = Need::new(
    "a TCP address in 'http_addr' or 'consul_addr'",
    "add an address on 127.0.0.1",
    |Context { config, .. }| has_tcp(&config.http_addr) || has_tcp(&config.consul_addr),
);

pub(crate) const CONSUL_OR_DNS: Need = Need::new(
    "'consul_addr', 'catalog_socket' or 'dns_addr'",
    "set one of them",
    |Context { config, .. }| serves_consul(config) || config.dns_addr.is_some(),
);

pub(crate) const RETRY_JOIN: Need = Need::new(
    "'retry_join' or a join token",
    "list the other hosts in 'retry_join'",
    |Context { config, .. }| !config.retry_join.is_empty() || may_have_store(config),
);

pub(crate) const DISCOVERY: Need =
    Need::new("'discover'", "set 'discover' to the name of the cluster", |context| {
        context.config.discover.is_some()
    });

pub(crate) const ENCRYPTION: Need = Need::new(
    "an encryption key",
    "set 'encrypt_key' to the output of 'villein keygen'",
    |Context { config, .. }| {
        config.encrypt_key.is_some() || config.keyring_file.is_some() || may_have_store(config)
    },
);

pub(crate) const NO_KEY: Need =
    Need::new("a host without an encryption key", "remove this setting", |Context { config, .. }| {
        config.encrypt_key.is_none() && config.keyring_file.is_none() && config.join_token_file.is_none()
    });

pub const LABEL: Need = Need::new("a label", "set 'label'", |Context { config, .. }| {
    config.label.is_some() || may_have_store(config)
});

pub(crate) const NATIVE_DIALECT: Need = Need::new("the native dialect", "set 'dialect' to auto", |context| {
    values::native(context.config) != Ok(false)
});

pub const DOCKER: Need = Need::new("'docker'", "set \"docker\": true", |context| {
    !docker::sockets(context.config).is_ok_and(|sockets| sockets.is_empty())
});

pub(crate) const STORED_REGISTRATIONS: Need = Need::new(
    "'snapshot_path', or a 'run_dir' on a disk",
    "set 'snapshot_path'",
    |Context { config, .. }| snapshot_path(config).is_some() || config.run_dir.is_some(),
);

pub(crate) const VOTER_STORAGE: Need =
    Need::new("'snapshot_path'", "set 'snapshot_path'", |Context { config, .. }| {
        snapshot_path(config).is_some() || config.voter == Some(false)
    });

pub(crate) const EXEC: Need =
    Need::new("'exec.allow'", "list the allowed commands", |context| !context.config.exec_allow.is_empty());

/// `false` always has an effect: the host forgets that it has had keys.
pub(crate) const EXEC_IF_TRUE: Need = Need {
    is_met: |context| (EXEC.is_met)(context) || context.config.exec_require_signature == Some(false),
    ..EXEC
};

pub(crate) const SYSLOG: Need = Need::new("'enable_syslog'", "set \"enable_syslog\": true", |context| {
    values::on(context.config.enable_syslog)
});

pub const RECORDING: Need =
    Need::new("'record'", "set 'record' to a path", |context| context.config.record.is_some());

pub(crate) const DISCOVERY_TO_START: Need = Need::reported_elsewhere(DISCOVERY.what);
pub(crate) const SNAPSHOT: Need = Need::reported_elsewhere("'snapshot_path'");
pub const DNS: Need = Need::reported_elsewhere("'dns_addr'");
pub(crate) const VOTERS: Need =
    Need::reported_elsewhere("'lease_voters' or a store, unless 'quorum' is false");
pub(crate) const KEY_AND_SEEDS: Need =
    Need::reported_elsewhere("'encrypt_key', and above 1 also 'retry_join'");

// Keys of list entries.

pub(crate) const CHECK: Need =
    Need::new("a check that runs", "set 'check' to a command or a URL", |context| {
        context.checks.iter().any(|check| check.method.runs())
    });

pub(crate) const HTTP_CHECK: Need = Need::new("an HTTP check", "start 'check' with http://", |context| {
    context.checks.iter().any(|check| matches!(check.method, Method::Http(..)))
});

pub(crate) const HTTPS_CHECK: Need =
    Need::new("a check with TLS", "start 'check' with https:// or grpcs://", |context| {
        context.checks.iter().any(may_use_tls)
    });

pub(crate) const DUTY_CHECK: Need =
    Need { what: "'check' or 'leader_check'", remedy: "add a check", ..CHECK };

/// People take `every` for a schedule, and then their job runs all the time or only once.
pub(crate) const DUTY_CHECK_TO_REPEAT: Need = Need {
    harm: |context| {
        let consequence = match context.duty? {
            DutyRule { run: Some(_), .. } => "is no schedule, so 'run' starts again whenever it exits",
            DutyRule { start: Some(_), .. } => {
                "is no schedule, so 'start' runs only when a host takes the duty"
            }
            _ => return None,
        };
        Some(Harm { consequence, remedy: CRON_RECIPE })
    },
    ..DUTY_CHECK
};

pub(crate) const DUTY_COMMAND: Need = Need::new("a command in the duty", "set 'run'", |context| {
    context.duty.is_some_and(|duty| {
        [&duty.run, &duty.start, &duty.stop, &duty.fence].into_iter().any(Option::is_some)
    })
});

pub(crate) const PREEMPTION: Need =
    Need::new("preemption, which \"take_back\": false turns off", "remove 'take_back'", |context| {
        context.duty.is_some_and(|duty| duty.take_back)
    });

pub(crate) const CONSUL_PORT: Need =
    Need::new("a TCP address in 'consul_addr'", "add \"127.0.0.1:8500\" there", |context| {
        has_tcp(&context.config.consul_addr)
    });

pub(crate) const HTTP_CHECK_TO_START: Need = Need::reported_elsewhere(HTTP_CHECK.what);
pub const STOP: Need = Need::reported_elsewhere("'stop'");
pub(crate) const START_WITHOUT_QUORUM: Need = Need::reported_elsewhere("'start', and 'quorum' set to false");
pub const MEMBER_LIST: Need = Need::reported_elsewhere("'format' or 'template'");
pub(crate) const TEMPLATE: Need = Need::reported_elsewhere("'template'");
pub(crate) const HOSTS_FORMAT: Need = Need::reported_elsewhere("the format 'hosts'");
pub(crate) const PROMETHEUS_FORMAT: Need = Need::reported_elsewhere("the format 'prometheus'");

fn serves_consul(config: &File) -> bool {
    !config.consul_addr.is_empty() || config.catalog_socket.is_some()
}

fn has_tcp(addresses: &[Text]) -> bool {
    addresses.iter().any(|address| !address.starts_with(b"unix:"))
}

fn has_events_file(config: &File) -> bool {
    match &config.events_file {
        Some(path) => path.as_os_str() != "/dev/null",
        None => config.snapshot_path.is_some(),
    }
}

/// A redirect can lead from HTTP to HTTPS.
fn may_use_tls(check: &CheckRule) -> bool {
    match &check.method {
        Method::Http(url, _) => url.is_tls || check.options.follows_redirects,
        Method::Grpc(url) => url.is_tls,
        _ => false,
    }
}
