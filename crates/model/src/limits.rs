//! Bounds that several crates or files share, each with the reason for its number. A bound with one user lives there.

use villein_core::store::kv;
use villein_core::time::Duration;

/// Hosts that keep the alerts, and take turns if a handler fails.
pub const ALERT_HOSTS: usize = 3;

/// Alerts that are kept, the bytes of each of their texts, and the effects that one names. All fit into one message of a call.
pub const ALERTS: usize = 500;
pub const ALERT_TEXT: usize = 400;
pub const ALERT_EFFECTS: usize = 3;

/// Live alerts up to which moves are entered, and the most that a ledger holds: there is a shared one for each code and severity.
/// Both exceed [`ALERTS`], because release 0.6 may have filled the ledger.
pub const ALERTS_WITH_MOVES: usize = ALERTS + 20;
pub(crate) const ALERTS_MAX: usize = ALERTS_WITH_MOVES + 140;

/// Problems that a shared alert tells apart: more than a cluster has hosts. Further ones are only counted.
pub const ALERT_SHARED_KEYS: usize = 6000;

/// Entries of `accept_warnings`. Each report carries them.
pub const ACCEPTED_WARNINGS: usize = 256;

/// Age up to which the move of a duty is reported, and for which an alert that is over is kept. Clocks may differ by the rest.
pub const ALERT_MOVE_AGE: Duration = Duration::from_hours(1);
pub(crate) const ALERT_MEMORY: Duration = Duration::from_hours(3);

/// Requests that wait for the store, and the bytes of their keys and values.
pub const ACCOUNT_REQUESTS: usize = 8192;
pub const ACCOUNT_REQUEST_BYTES: usize = kv::limits::BYTES;

/// Different keys and prefixes that are watched.
pub const ACCOUNT_WATCHES: usize = 1024;

/// Bytes that are held for connections, from which on no further result is kept: a second export of a full store still begins.
pub const ACCOUNT_BUFFERS: usize = 128 << 20;

/// Allowances that all tokens have together, so that their number does not multiply the agent's memory.
pub(crate) const TOKEN_ALLOWANCES: usize = 4;

/// What the unconfirmed writes of one token on one host may add to the store. Further ones wait for their turn.
pub const TOKEN_WINDOW: kv::Usage = kv::Usage { keys: 1000, bytes: 1 << 20, sessions: 100 };

/// How far tokens may fill the store. Hosts do not know each other's unconfirmed writes, so the rest is several windows.
pub const TOKEN_CAPACITY: kv::Usage = kv::Usage {
    keys: kv::limits::KEYS - 4 * TOKEN_WINDOW.keys,
    bytes: kv::limits::BYTES - 4 * TOKEN_WINDOW.bytes,
    sessions: kv::limits::SESSIONS - 4 * TOKEN_WINDOW.sessions,
};

/// Bytes below which a token is short. With hundreds of attempts a second, a word or a few digits do not last.
pub const TOKEN_SHORT: usize = 12;

/// Bytes of the ID of an instance. The names that Compose gives containers are shorter.
pub(crate) const INSTANCE_ID: usize = 128;

/// Checks of one instance, and checks of the host that clients have registered. Frameworks register up to three.
pub const CHECKS_PER_INSTANCE: usize = 16;

/// Interval and time limit of the check of a container or a registration, unless it sets its own.
pub const INSTANCE_CHECK_EVERY: Duration = Duration::from_secs(5);
pub const INSTANCE_CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// Shortest interval of such a check, and the shortest TTL. A host may have hundreds.
pub const INSTANCE_PAUSE: Duration = Duration::from_secs(1);

/// Addresses in a token: its host, three voters and one more. One that answers is enough, and people copy the token by hand.
pub const JOIN_TOKEN_ADDRESSES: usize = 5;

/// A duty flaps if it has had so many unplanned moves within this time. A failover and a second fault stay below that.
pub const DUTY_FLAPPING: (usize, Duration) = (3, Duration::from_mins(30));

/// Work after which a step of a list ends, in looks at an element. That takes a few milliseconds.
pub const STEP_WORK: usize = 4096;

/// Work for an element that is decoded, filtered or encoded, in the same unit.
pub const ELEMENT_WORK: usize = 16;

/// Bytes after which a step ends. A client that stops reading holds about this much output.
pub const STEP_BYTES: usize = 256 << 10;

/// Bytes of one log line; the rest is truncated. This is more than the escaped output of a handler.
pub const LOG_LINE_BYTES: usize = 16 << 10;

/// Bytes of the expressions of one member filter: enough for a hundred names. The slowest kind takes 5 ms.
pub const FILTER_EXPRESSIONS_TEXT: usize = 4 << 10;

/// Work of one template, in steps of the template engine; the agent waits for it. Five thousand members with ten values
/// each take a tenth of this, and all of it takes some tenths of a second.
pub(crate) const TEMPLATE_STEPS: u64 = 5_000_000;

/// Shortest pause between two runs of a check, and its shortest time limit. Each run is a process.
pub const CHECK_PAUSE: Duration = Duration::from_millis(100);

/// Site checks of one host, and the hosts of a duty that each of them requests. Every request takes a place among the children.
pub const SITE_CHECKS: usize = 16;
pub const SITE_HOSTS: usize = 8;

/// Site checks of one host that have a tag, and the sites of each. Their results fit one message of a call.
pub const TAGGED_SITE_CHECKS: usize = 4;
pub const TAGGED_SITES: usize = 100;

/// Requests that one site check has open. All site checks together leave health checks a quarter of the children.
pub const SITE_REQUESTS: usize = 16;

/// Lines of a host's history of sites that its report carries: about what the web UI shows of all changes.
pub const REPORT_SITE_CHANGES: usize = 12;

/// Vanished services that are remembered. Peers choose their names.
pub const SERVICES_MISSED: usize = 1024;

/// Problems that one host reports to others, the most severe first.
pub const REPORT_PROBLEMS: usize = 64;

/// Bytes of the evidence for a problem: a line or two of a command's output.
pub const PROBLEM_TEXT: usize = 400;

/// Hosts that a problem names; further ones are only counted.
pub const PROBLEM_NAMES: usize = 5;

/// Unreachable backends that a problem carries to other hosts: as many as a load balancer probes in one round.
pub const PROBLEM_BACKENDS: usize = 550;

/// Backends that the load balancers probe before one drain. All of those connections begin at once.
pub const DRAIN_PROBES: usize = 32;

/// Configuration warnings that the log and `doctor` show; `validate` shows all.
pub const REMARKS: usize = 50;

/// Longest lifetime of a floating address, in seconds. An address with a longer one is not a guard's.
pub const ADDRESS_LIFETIME_MAX: u32 = 10;

/// Longest time that an address outlasts its lifetime: Linux schedules its check at least a second ahead, on a coarse timer.
pub const ADDRESS_EXPIRY_DELAY: Duration = Duration::from_millis(1100);

/// Addresses and routes of one duty. Its guard gets them in one environment variable, which Linux limits to 128 KiB.
pub const DUTY_ADDRESSES: usize = 400;

/// Failed hosts that one agent reports to another, and removed hosts that it remembers. The newest are kept.
pub const OUTAGE_HOSTS: usize = 1024;

/// Bytes of the name of such a host, as in DNS.
pub const OUTAGE_HOST_NAME: usize = 255;

/// Findings of one host, the most severe first. Together they fit one message of a call.
pub const AUDIT_FINDINGS: usize = 32;

/// Bytes of each text of a finding: a sentence with a long path.
pub const AUDIT_TEXT: usize = 600;

// The link has room for the tokens, the operator and the templates, and for its own watches and pings.
const _: () = {
    let all = TOKEN_ALLOWANCES + 2;
    assert!(all * ACCOUNT_WATCHES <= kv::limits::WATCHES);
    assert!(all * ACCOUNT_REQUESTS + kv::limits::WATCHES < kv::limits::REQUESTS);
    assert!(all * (ACCOUNT_REQUEST_BYTES + (4 << 20)) < kv::limits::REQUEST_BYTES);
};
