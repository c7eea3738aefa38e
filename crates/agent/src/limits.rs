//! Bounds that several files share, each with the reason for its number. A bound with one user lives there.
//! The agent logs a line when one is reached.

use villein_core::time::Duration;

/// Time for which a change must last, and the longest further wait for others that follow it.
pub(crate) const ALERT_SETTLE: Duration = Duration::from_secs(8);
pub(crate) const ALERT_BATCH: Duration = Duration::from_secs(10);

/// Time for which a problem must be over, by how often it has come back within [`ALERT_FLAPPING`] of its end.
pub(crate) const ALERT_ENDS: [Duration; 4] =
    [ALERT_SETTLE, ALERT_SETTLE, Duration::from_mins(2), Duration::from_mins(15)];
pub(crate) const ALERT_FLAPPING: Duration = Duration::from_mins(30);

/// Time after its start in which a host's problems are taken for a part of that start.
pub(crate) const ALERT_RECOVERY: Duration = Duration::from_mins(1);

/// Pause between two surveys of all hosts while this agent sees no change, and what each host adds to it in a large cluster. A survey
/// costs a host one connection. After a change, the pause is a sixth.
pub(crate) const ALERT_SURVEY_MIN: Duration = Duration::from_secs(30);
pub(crate) const ALERT_SURVEY_PER_HOST: Duration = Duration::from_millis(12);

/// Pause between two looks at who notifies while members change, and between two questions about a delivery.
pub(crate) const ALERT_POLL: Duration = Duration::from_secs(1);

/// Time for which a blocking query waits by default, and at most. Both are Consul's.
pub(crate) const CONSUL_WAIT: Duration = Duration::from_mins(5);
pub(crate) const CONSUL_WAIT_MAX: Duration = Duration::from_mins(10);

/// Replaced registrations that `doctor` counts for each cause, and for how long. A host can have as many instances.
pub(crate) const REPLACED: usize = 256;
pub(crate) const REPLACED_MEMORY: Duration = Duration::from_hours(24);

/// Longest wait of a drain for readers. Traefik polls every 15 s by default.
pub(crate) const DRAIN_READERS: Duration = Duration::from_secs(20);

/// Pause before a member is called again that did not answer.
pub(crate) const DRAIN_RETRY: Duration = Duration::from_millis(500);

/// Bytes of the head of an HTTP request. Browsers send a few KiB.
pub(crate) const HTTP_HEAD: usize = 16 << 10;

/// Headers of an HTTP request. Browsers send about twenty.
pub(crate) const HTTP_HEADERS: usize = 64;

/// Bytes of the body of an HTTP request: the longest event.
pub(crate) const HTTP_BODY: usize = 64 << 10;

/// Interval between sweeps for idle connections and quiet streams, while there are any.
pub(crate) const HTTP_SWEEP: Duration = Duration::from_secs(5);

/// Time after which the containers are listed although no event has come. Docker drops events for a slow reader.
pub(crate) const DOCKER_LISTING: Duration = Duration::from_secs(30);

/// So many automatic restarts of a container within this time are a crash loop. Docker pauses for up to a minute between two.
pub(crate) const CRASH_LOOP: (usize, Duration) = (3, Duration::from_mins(10));

/// Pause between two searches of the whole catalog, and what each instance in it adds to that.
pub(crate) const CATALOG_SEARCH: (Duration, Duration) = (Duration::from_secs(2), Duration::from_micros(200));

/// Time after which a container that was told to stop and still runs counts again. Few wait longer for a stop.
pub(crate) const DOCKER_STOPPING: Duration = Duration::from_mins(5);

/// Seconds by which the announced end of a drain may be off. Two clocks that are read in whole seconds differ by less.
pub(crate) const CLOCK_STEP: u64 = 2;

/// Longest time between two ticks while a TTL runs, and the delay of a tick that counts as a stall of the agent.
pub(crate) const TTL_TICK: Duration = Duration::from_secs(1);
pub(crate) const TTL_STALL: Duration = Duration::from_millis(250);

/// Hosts that one key replacement may name. A sealed host compares the sender of each datagram with all of them.
pub(crate) const EXPELLED_HOSTS: usize = 64;

/// Hosts that take part in the election of a duty without a quorum. Each sends all others a few datagrams a second.
pub(crate) const ELECTION_HOSTS: usize = 16;

/// Interval at which a host that offers a duty with a quorum says so to those that offer it without one.
pub(crate) const QUORUM_OFFER_INTERVAL: Duration = Duration::from_millis(500);

/// Log lines kept for monitors that connect later (agent.md 7).
pub const LOG_LINES: usize = 512;

/// Bytes of the log up to which lines beyond the last [`LOG_LINES`] are kept, for monitors that have yet to read them
/// and for the console until it opens. This is several times the log of joining a cluster of ten thousand nodes.
pub const LOG_BACKLOG: usize = 4 << 20;

/// Bytes that may be out of date in the events file beside as many as were not when it was last written anew. So an event
/// is written three times at most, however many wait, and the file stays below 130 MiB.
pub const EVENTS_FILE_DEAD: usize = 1 << 20;

/// Pause before the events file is written again after a failure. People make room on a full disk within minutes.
pub const EVENTS_FILE_RETRY: Duration = Duration::from_secs(60);

/// Interrupted scripts for one event after which it is not run again. A script may be what ends its agent, and would do so
/// for ever.
pub const HANDLER_INTERRUPTIONS: u8 = 3;

/// Running times after which the log says again that a script still runs; after the last of them, once an hour. An
/// operator who reads the log once a day still sees it, and a script that hangs for a year makes less than a MiB of
/// lines.
pub(crate) const HANDLER_STILL_RUNNING: [Duration; 3] =
    [Duration::from_secs(60), Duration::from_secs(600), Duration::from_secs(3600)];

/// Time that a script has to end after SIGTERM, and again after SIGKILL. This is enough for a script to clean up, and
/// longer than the host waits for the output of a dead one.
pub const HANDLER_GRACE: Duration = Duration::from_secs(5);

/// Bytes of answers to queries that wait because the script of an earlier handler still runs; beyond that, an answer
/// does not wait. An answer has up to 64 KiB. As much of the output of each running script is in memory beside its last
/// 8 KiB: 18 MiB when all 256 scripts that the host runs at once have written that much.
pub const HELD_ANSWERS: usize = 4 << 20;

/// Similar lines that are logged in one `LOSS_INTERVAL`: lines with the same text, or about one kind of thing that
/// peers and clients do. Further ones are only counted, because people do not read more. So endless garbage makes some
/// KiB of log in a second and does not fill the disk. Scripts that send a few events and count the lines still find
/// them all.
pub const BURST_LINES: u32 = 20;

/// Time in which lines about ordinary work of one kind are counted. A script that asks an agent every second would else write
/// a third of its log.
pub(crate) const ORDINARY_INTERVAL: Duration = Duration::from_secs(60);

/// RPC connections at once. A well-behaved client uses one. A new connection is never refused: it replaces one that has
/// not completed its handshake, or an idle one, or one from the address that has the most. So clients that hold many
/// streams lock no others out.
pub const RPC_CONNECTIONS: usize = 256;

/// Time from the acceptance of an RPC connection to its handshake and, if a token is required, its authentication.
pub(crate) const RPC_HANDSHAKE: Duration = Duration::from_secs(30);

/// Time that this host has to find the name and the groups of a client's user. A database on another machine answers
/// within it, and a person still waits for it.
pub(crate) const RPC_LOOK_UP: Duration = Duration::from_secs(10);

/// Wrong tokens after which a connection is closed: people mistype, and programs that guess have to connect again.
pub(crate) const WRONG_TOKENS: u8 = 3;

/// Bytes of requests that may wait on one connection: the largest request, and more than a driver still delivers after
/// it was told to stop reading.
pub const RPC_INPUT_BYTES: usize = 2 << 20;

/// Bytes handed to the driver and not yet drained, above which the connection's records and requests wait.
pub const RPC_WINDOW_BYTES: usize = 64 << 10;

/// Event streams of one connection. Known clients use at most two.
pub const RPC_STREAMS: usize = 64;

/// Records that wait for one subscription (rpc.md 5.3).
pub const RPC_BACKLOG_RECORDS: usize = 512;

/// Bytes by which one RPC connection or HTTP stream may be behind. The longest list of members fits.
pub const STREAM_BACKLOG_BYTES: usize = 16 << 20;

/// Bytes of records that wait for all clients with full access, and for all others: a few slow readers in the worst case.
/// Without this bound, clients that subscribe and never read could fill a GiB.
pub const RPC_BACKLOG_TOTAL: usize = 64 << 20;

/// Queries that clients run at once. This is twice the number of connections, so the client that runs the most always
/// has more than one and can lose one. It is half of what the node runs, so the node always has room for its own
/// queries.
pub const RPC_QUERIES: usize = 512;

/// Longest time that a client's query may run. A client that needs an answer later than that should ask again.
pub const RPC_QUERY_TIMEOUT: Duration = Duration::from_secs(3600);

/// Joins at once for clients and discovery. Those of the configuration do not count.
pub const JOINS: usize = 64;

/// Names of one join that are looked up at once. All joins together stay below the resolver's limit, and a long list of
/// dead names leaves room for other lookups.
pub const JOIN_LOOKUPS: usize = 8;

/// Time after which an agent is the first of its cluster if of the addresses to join only its own answers. A switch that
/// boots with its hosts takes less.
pub(crate) const LONELY_JOIN: Duration = Duration::from_mins(5);

/// Groups of files that are written at the same time. Each has one operation waiting at the host, which refuses too many.
pub const FILE_ROUNDS: usize = 64;

/// Files of one mirrored directory. A start and a reload read each of them in turn.
pub(crate) const MIRRORED_FILES: usize = 1000;

/// Interval between checks for deleted files. Whoever has deleted one by mistake notices within a minute.
pub(crate) const FILE_LOOK: Duration = Duration::from_secs(45);

/// Time in which a program must answer `loaded`. That is enough for `docker exec` on a busy host.
pub(crate) const LOADED_ANSWER: Duration = Duration::from_secs(5);

/// Right answers in a row that confirm a revision. Of two processes on one port, one gives them all in 1 of 1,000 attempts.
pub(crate) const LOADED_STREAK: u32 = 10;

/// The longest wait for a program that is loading.
pub(crate) const LOAD_WAIT: Duration = Duration::from_secs(100);

/// Pause between two observations during a reload. The old and the new workers of nginx overlap for only 100 ms.
pub(crate) const OBSERVE_PAUSE: Duration = Duration::from_millis(20);

/// Time for which old workers may still answer after a reload.
pub(crate) const LOADED_OVERLAP: Duration = Duration::from_secs(1);

/// Revisions of a file whose members are remembered. A program that runs an older one delays every drain.
pub(crate) const REVISIONS_KNOWN: usize = 4;

/// Time for one operation of a disk, or for one command of a generated file, after which the wait for it is a problem.
pub(crate) const STEP_OVERDUE: Duration = Duration::from_secs(20);

/// Time that a command may take that checks a file or has a service read it. Service managers give a reload 90 s.
pub const FILE_COMMAND: Duration = Duration::from_secs(100);

/// Time that the preview of a reload waits for one read from the disk or the store.
pub(crate) const PREVIEW_WAIT: Duration = Duration::from_secs(10);

/// Checks that it runs at a time. Many at once could fail each other, if one server answers them all.
pub(crate) const PREVIEW_CHECKS: usize = 4;

/// Pause before the health tags are published again after a refusal, or written again after a failure of the tags file.
pub(crate) const HEALTH_PUBLISH_RETRY: Duration = Duration::from_secs(10);

/// Longest pause between two runs of a check while somebody waits for its success, or a stored success is in doubt.
pub const CHECK_AWAITED: Duration = Duration::from_secs(1);

/// Pause after which generated files and state files that were not writable are tried again.
pub(crate) const WRITABLE_RETRY: Duration = Duration::from_secs(10);

/// TCP connections of resolvers. Each resolver uses one, and only for answers that do not fit into a datagram. A new
/// connection replaces the one that has been silent for the longest time.
pub const DNS_CONNECTIONS: usize = 32;

/// Silence after which the connection of a resolver is closed (RFC 7766 6.2.3: some seconds).
pub const DNS_IDLE: Duration = Duration::from_secs(10);

/// Bytes of answers that are written to a resolver before it must have read them: the longest answer.
pub const DNS_WINDOW_BYTES: usize = 64 << 10;

/// Time after which the members are sorted by distance again, although none has changed. Estimates of round trips move
/// slowly.
pub const DNS_INDEX_AGE: Duration = Duration::from_secs(10);

/// Small packets that each end of a test sends. If a fifth of all packets gets lost, fewer than
/// `EXAM_LOST` of these do so once in a hundred tests. They are sent within `EXAM_ANSWER`.
pub(crate) const EXAM_PACKETS: u32 = 40;

/// Time for which a service counts as down after its last instance has gone. After that it was probably removed on purpose.
pub(crate) const SERVICE_MISSED: Duration = Duration::from_mins(10);

/// Shortest time between the beginnings of two fan-outs to all members for `status`, however many clients ask, while no duty
/// moves. A large cluster has twice the time that the last one took.
pub const STATUS_PAUSE: Duration = Duration::from_secs(5);

/// How long a handler that has failed is reported, if it has not run since.
pub(crate) const HANDLER_FAULT_MEMORY: Duration = Duration::from_hours(1);

/// Lines of them that a status has.
pub(crate) const HISTORY_SHOWN: usize = 100;

/// Time within which equal changes of several members are reported as one.
pub(crate) const HISTORY_TOGETHER: Duration = Duration::from_secs(5);

/// Shortest time between two passes over the hosts of duties, so that a burst of changes shares one. A small cluster needs none.
pub(crate) fn review_pause(members: usize) -> Duration {
    Duration::from_millis(10 * (members as u64 / 50))
}

/// Calls of one fan-out that are open at once: half of those that a node may have.
pub(crate) const FAN_OUT_CALLS: usize = villein_core::limits::CALLS / 2;

/// Members to which a voter sends its list at once. Ten thousand receive it within 5 s.
pub(crate) const SPREAD_AT_ONCE: usize = 100;

/// Pause before the next batch.
pub(crate) const SPREAD_PAUSE: Duration = Duration::from_millis(50);

/// Leases that a voter lists: more than anybody reads.
pub(crate) const LEASES_LISTED: usize = 1000;

/// Bytes of the reason why a host cannot do a duty. The longest sentence fits.
pub(crate) const OFFER_REASON: usize = 200;

/// Agents whose addresses are known from what they said about leases, and not as members. A voter that has just started
/// hears from as many before it has joined its cluster.
pub(crate) const LEASE_WAYS: usize = 4096;

/// Smallest clock skew that is reported, in seconds.
pub(crate) const CLOCK_DIFFERENCE: u64 = 3;

/// Addresses of which the time of the last packet is known: those of as many members as a node knows.
pub(crate) const WHY_HEARD: usize = villein_core::limits::NODES;

/// Time after which a trace is forgotten.
pub(crate) const WHY_DAY: Duration = Duration::from_secs(24 * 3600);

/// Agents from which `status` fetches each kind of list. The longest lists usually contain the shorter ones.
pub(crate) const OUTAGE_WITNESSES: usize = 8;

/// Time after a restart in which an agent may not have reached its members and voters yet. A restart of all agents fits in it.
pub(crate) const FIRST_CONTACT: Duration = Duration::from_secs(5);

/// Bytes in one call that may be unacknowledged, that may wait for it, and that may wait for all.
pub(crate) const STORE_WINDOW: usize = 1 << 20;
pub(crate) const STORE_QUEUE: [usize; 2] = [4 << 20, 32 << 20];

/// Requests of clients that wait for the store.
pub(crate) const STORE_REQUESTS: usize = 64;

/// Encrypted values that do not verify, and that one host reports. One is reason enough to look at the whole prefix.
pub(crate) const UNVERIFIED_KEYS: usize = 16;
