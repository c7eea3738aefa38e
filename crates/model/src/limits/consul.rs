//! Bounds for the Consul API and its readers.

use villein_core::time::Duration;

/// Connections at once. Prometheus keeps one for each service.
pub const CONSUL_CONNECTIONS: usize = 4096;

/// Time for which a blocking query waits by default, and at most. Both are Consul's.
pub const CONSUL_WAIT: Duration = Duration::from_mins(5);
pub const CONSUL_WAIT_MAX: Duration = Duration::from_mins(10);

/// Shortest time for which an instance must be critical before it is removed. It is Consul's, and clients rely on it.
pub const CONSUL_REMOVE_AFTER: Duration = Duration::from_mins(1);

/// Timeout of a check that names none. It is Consul's.
pub const CONSUL_CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// Bytes of one check as JSON. That leaves room for a long token in a header.
pub const CONSUL_CHECK_BYTES: usize = 16 << 10;

/// Bytes of one filter expression. Percent-encoded, a longer one would hardly fit in the head of a request.
pub const CONSUL_FILTER_BYTES: usize = 8 << 10;

/// Comparisons in one filter expression. Each may run for every instance of the cluster.
pub const CONSUL_FILTER_TERMS: usize = 128;

/// Alternatives, sets and repetitions in its regular expressions. One step matches them against all 64 KiB of a host's instances.
pub const CONSUL_FILTER_WIDTH: usize = 128;

/// Levels of parentheses and negations in a filter expression, each of which takes room on the stack.
pub const CONSUL_FILTER_DEPTH: usize = 32;

/// User events that `event/list` has. It is Consul's number.
pub const CONSUL_EVENTS: usize = 256;

/// Replaced registrations that `doctor` counts for each cause, and for how long. A host can have as many instances.
pub const REPLACED: usize = 256;
pub const REPLACED_MEMORY: Duration = Duration::from_hours(24);

/// Bytes of the host, port and service name of a gRPC check, so that its request fits in one frame.
pub const GRPC_TARGET: usize = 1024;

/// Kinds of refused requests that `doctor` lists, and for how long.
pub const REFUSALS: usize = 12;
pub const REFUSAL_MEMORY: Duration = Duration::from_hours(1);

/// Time for which `doctor` notes a session that ends with its host, although its client has asked for no checks.
pub const UNCHECKED_SESSION_MEMORY: Duration = Duration::from_hours(24);

/// The same for a filter on a field of checks that only their own agent knows.
pub const PARTIAL_FILTER_MEMORY: Duration = Duration::from_hours(24);

/// Kinds of refused requests that the log remembers having shown.
pub const REFUSALS_LOGGED: usize = 1024;

/// Bytes that are kept of the output of a heartbeat.
pub const HEARTBEAT_OUTPUT: usize = 256;

/// Services without instances whose index is remembered. Beyond that, the watchers of all of them wake once.
pub const INDEX_EMPTY_SERVICES: usize = 4096;

/// Pause for each member between two comparisons of the member list, so that a mass failure does not stall the agent.
pub const INDEX_PAUSE_PER_MEMBER: Duration = Duration::from_micros(20);

/// Pairs of a client and a service that a drain can wait for.
pub const READERS: usize = 1 << 14;

/// Time after its last request for which a client that keeps its connection counts as a reader.
pub const READER_RECENT: Duration = Duration::from_mins(2);

/// Time after a start in which the readers of the previous agent are expected back.
pub const READER_RETURN: Duration = Duration::from_secs(30);

/// The time after a start in which `status` names a reader that has not returned. Clients back off for up to a minute.
pub const READER_MISSING: std::ops::Range<Duration> = Duration::from_mins(1)..Duration::from_hours(24);

/// Time in which a client that has closed its connection may come back late.
pub const READER_SLACK: Duration = Duration::from_secs(2);

/// Time that a poller gets to apply a change, beside [`DRAIN_LAG`](super::DRAIN_LAG). Traefik applies at most one in 2 s.
pub const READER_LAG: Duration = Duration::from_millis(2500);

/// Time between two looks at the readers that a drain waits for, some of which may have gone.
pub const READER_POLL: Duration = Duration::from_millis(500);

/// Longest wait of a drain for readers. Traefik polls every 15 s by default.
pub const DRAIN_READERS: Duration = Duration::from_secs(20);

/// Bytes of one HCL file. Its values can take a hundred times as much memory, and real files have a few KiB.
pub(crate) const HCL_BYTES: usize = 1 << 20;

/// Levels of blocks, labels and lists in HCL, each of which takes room on the stack. Consul's settings need about ten.
pub(crate) const HCL_DEPTH: usize = 64;
