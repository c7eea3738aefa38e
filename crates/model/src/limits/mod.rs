//! Bounds of the crate, each with the reason for its number. The agent logs a line when one is reached.

mod alerts;
mod allowances;
mod consul;
mod dns;
mod drain;
mod http;
mod instances;
mod join_token;
mod keys;
mod leaders;
mod listings;
mod outages;
mod security;
mod store;

pub use self::alerts::*;
pub use self::allowances::*;
pub use self::consul::*;
pub use self::dns::*;
pub use self::drain::*;
pub use self::http::*;
pub use self::instances::*;
pub use self::join_token::*;
pub use self::keys::*;
pub use self::leaders::*;
pub use self::listings::*;
pub use self::outages::*;
pub use self::security::*;
pub use self::store::*;

use villein_core::time::Duration;

/// Log lines kept for monitors that connect later (agent.md 7).
pub const LOG_LINES: usize = 512;

/// Bytes of the log up to which lines beyond the last [`LOG_LINES`] are kept, for monitors that have yet to read them
/// and for the console until it opens. This is several times the log of joining a cluster of ten thousand nodes.
pub const LOG_BACKLOG: usize = 4 << 20;

/// Bytes of one log line; the rest is truncated. This is more than the escaped output of a handler.
pub const LOG_LINE_BYTES: usize = 16 << 10;

/// Member events that wait for one handler before they are merged. Merging loses no member's last state.
pub const HANDLER_MEMBER_EVENTS: usize = 1024;

/// Largest queue that a handler may ask for: some hours of one event per second, and some MiB if the events are small.
pub const HANDLER_QUEUE_MAX: usize = 1 << 14;

/// Most scripts of one handler that may run at once. Several such handlers still fit into the number of processes that
/// the host runs at once.
pub const HANDLER_CONCURRENCY_MAX: usize = 64;

/// Bytes of the events that wait for one handler: several times the member events of a large cluster. The oldest are dropped.
pub const HANDLER_QUEUE_BYTES: usize = 16 << 20;

/// Memory that a waiting event takes beside its contents. It counts towards that limit, so that small events are bounded too.
pub const HANDLER_EVENT_OVERHEAD: usize = 256;

/// Bytes of events that are kept for the next agent: the full queues of four handlers. When more wait, none are kept.
pub const EVENTS_FILE_BYTES: usize = 64 << 20;

/// Bytes that may be out of date in the events file beside as many as were not when it was last written anew. So an event
/// is written three times at most, however many wait, and the file stays below 130 MiB.
pub const EVENTS_FILE_DEAD: usize = 1 << 20;

/// Pause before the events file is written again after a failure. People make room on a full disk within minutes.
pub const EVENTS_FILE_RETRY: Duration = Duration::from_secs(60);

/// Interrupted scripts for one event after which it is not run again. A script may be what ends its agent, and would do so
/// for ever.
pub const HANDLER_INTERRUPTIONS: u8 = 3;

/// Running time after which a handler is logged as slow (agent.md 7).
pub const HANDLER_SLOW: Duration = Duration::from_secs(1);

/// Running times after which the log says again that a script still runs; after the last of them, once an hour. An
/// operator who reads the log once a day still sees it, and a script that hangs for a year makes less than a MiB of
/// lines.
pub const HANDLER_STILL_RUNNING: [Duration; 3] =
    [Duration::from_secs(60), Duration::from_secs(600), Duration::from_secs(3600)];

/// Time that a script has to end after SIGTERM, and again after SIGKILL. This is enough for a script to clean up, and
/// longer than the host waits for the output of a dead one.
pub const HANDLER_GRACE: Duration = Duration::from_secs(5);

/// Bytes of answers to queries that wait because the script of an earlier handler still runs; beyond that, an answer
/// does not wait. An answer has up to 64 KiB. As much of the output of each running script is in memory beside its last
/// 8 KiB: 18 MiB when all 256 scripts that the host runs at once have written that much.
pub const HELD_ANSWERS: usize = 4 << 20;

/// Shortest time between two log lines about the same kind of loss.
pub const LOSS_INTERVAL: Duration = Duration::from_secs(1);

/// Similar lines that are logged in one [`LOSS_INTERVAL`]: lines with the same text, or about one kind of thing that
/// peers and clients do. Further ones are only counted, because people do not read more. So endless garbage makes some
/// KiB of log in a second and does not fill the disk. Scripts that send a few events and count the lines still find
/// them all.
pub const BURST_LINES: u32 = 20;

/// Time in which lines about ordinary work of one kind are counted. A script that asks an agent every second would else write
/// a third of its log.
pub const ORDINARY_INTERVAL: Duration = Duration::from_secs(60);

/// Time for which all packets must have failed before the log says that none can be sent. This is longer than
/// reconfiguring an interface takes, and shorter than a node goes on sending after it has lost sight of all others.
pub const MUTE_PATIENCE: Duration = Duration::from_secs(3);

/// Time after which the next failure is logged again, so that an operator who reads the log once a day still sees it.
pub const MUTE_REMINDER: Duration = Duration::from_secs(3600);

/// Time without a reported failure after which a packet counts as sent. Drivers report failures at once, but a busy
/// driver may have other inputs to report first.
pub const SEND_SETTLED: Duration = Duration::from_secs(1);

/// Finished intervals of ten seconds whose metrics are kept: one minute (agent.md 16).
pub const METRIC_INTERVALS: i64 = 6;

/// Names of metrics in one interval. The agent's own are a few dozen; those of events, queries and handlers make up the
/// rest. Further names are not reported.
pub const METRIC_NAMES: usize = 512;

/// Bytes of one packet with metrics, small enough for one datagram on every network.
pub const METRIC_PACKET_BYTES: usize = 1400;

/// RPC connections at once. A well-behaved client uses one. A new connection is never refused: it replaces one that has
/// not completed its handshake, or an idle one, or one from the address that has the most. So clients that hold many
/// streams lock no others out.
pub const RPC_CONNECTIONS: usize = 256;

/// Time from the acceptance of an RPC connection to its handshake and, if a token is required, its authentication.
pub const RPC_HANDSHAKE: Duration = Duration::from_secs(30);

/// Time that this host has to find the name and the groups of a client's user. A database on another machine answers
/// within it, and a person still waits for it.
pub const RPC_LOOK_UP: Duration = Duration::from_secs(10);

/// Wrong tokens after which a connection is closed: people mistype, and programs that guess have to connect again.
pub const WRONG_TOKENS: u8 = 3;

/// Bytes of waiting requests above which a connection is not read. This is enough to keep a client busy that sends many
/// requests without waiting for answers.
pub const RPC_PIPELINE_BYTES: usize = 64 << 10;

/// Bytes of requests that may wait on one connection: the largest request, and more than a driver still delivers after
/// it was told to stop reading.
pub const RPC_INPUT_BYTES: usize = 2 << 20;

/// Bytes of requests that a client may send before its handshake and authentication: many times the size of these two.
/// Unauthenticated clients on all connections together fill 4 MiB.
pub const RPC_GREETING_BYTES: usize = 16 << 10;

/// Bytes handed to the driver and not yet drained, above which the connection's records and requests wait.
pub const RPC_WINDOW_BYTES: usize = 64 << 10;

/// Event streams of one connection. Known clients use at most two.
pub const RPC_STREAMS: usize = 64;

/// Records that wait for one subscription (rpc.md 5.3).
pub const RPC_BACKLOG_RECORDS: usize = 512;

/// The same for member events, which may use more room than other records: a client that misses one has a wrong list of
/// members from then on.
pub const RPC_BACKLOG_MEMBER_RECORDS: usize = 2 * RPC_BACKLOG_RECORDS;

/// Bytes by which one connection may be behind. The node releases up to 256 events of 64 KiB at once when a gap closes, and no
/// client can read between them. The longest list of members fits too.
pub const RPC_BACKLOG_BYTES: usize = 17 << 20;


/// Bytes of records that wait for all clients with full access, and for all others: a few slow readers in the worst case.
/// Without this bound, clients that subscribe and never read could fill a GiB.
pub const RPC_BACKLOG_TOTAL: usize = 64 << 20;

/// Queries that clients run at once. This is twice the number of connections, so the client that runs the most always
/// has more than one and can lose one. It is half of what the node runs, so the node always has room for its own
/// queries.
pub const RPC_QUERIES: usize = 512;

/// Longest time that a client's query may run. A client that needs an answer later than that should ask again.
pub const RPC_QUERY_TIMEOUT: Duration = Duration::from_secs(3600);

/// Delay between the last answer to a query and the end of the query. Some clients lose answers that they have not
/// printed when the end arrives. Serf's own client does, and Serf's agent always sends the end late.
pub const QUERY_LINGER: Duration = Duration::from_millis(200);

/// Queries that one connection may still answer. Each is kept until its deadline; the oldest are dropped first.
pub const RPC_OPEN_QUERIES: usize = 4096;

/// Bytes of the expressions of one member filter: enough for a hundred names. The slowest kind takes 5 ms.
pub const FILTER_EXPRESSIONS_TEXT: usize = 4 << 10;

/// Alternatives, sets and repetitions in those expressions. Each costs some nanoseconds for every byte of a member's tags.
pub(crate) const FILTER_WIDTH: usize = 2048;

/// Addresses in one join.
pub const JOIN_ADDRESSES: usize = 1024;

/// Joins at once for clients and discovery. Those of the configuration do not count.
pub const JOINS: usize = 64;

/// Most retry intervals between two checks of the seeds by a node that sees other members; the least is half as many.
/// With the default of 30 s this is every 5 to 10 minutes.
pub const HEALING_PATIENCE: u32 = 20;

/// Time after which the addresses in `retry_join` no longer wait for its names.
pub const SLOW_LOOKUP: Duration = Duration::from_millis(500);

/// Addresses that are contacted in one such check. Each node that answers names all others that it knows, so a name
/// with hundreds of addresses need not be contacted hundreds of times. If these addresses are dead, the next check
/// tries others.
pub const HEALING_CONTACTS: usize = 3;

/// Names of one join that are looked up at once. All joins together stay below the resolver's limit, and a long list of
/// dead names leaves room for other lookups.
pub const JOIN_LOOKUPS: usize = 8;

/// Time that a leave after a signal may take in the profiles `lan` and `local` (agent.md 7).
pub const LEAVE_ALLOWANCE: Duration = Duration::from_secs(3);

/// Timeout for systemd to report what it is about to do with the agent. It answers within some milliseconds, but an
/// overloaded host takes seconds to start `systemctl`, and without the answer a restart would move all duties.
pub const ENDING_QUESTION: Duration = Duration::from_secs(5);

/// Time for which SIGINT or SIGTERM waits for the files of an earlier reload. A hung disk must not prevent a stop.
pub const RELOAD_BEFORE_STOP: Duration = Duration::from_secs(2);

/// Nesting of lists and maps in a file. The configuration needs two levels; each level costs some stack.
pub const JSON_DEPTH: usize = 64;

/// Changes of tags and keys that wait to be written to their files: one for each client, and as many for the cluster's
/// keys. If the disk takes a second for each, this many are minutes of work.
pub const KEPT_CHANGES: usize = 512;

/// Shortest time between two reports of the number of members to a service manager. People read these numbers, and when
/// a cluster falls apart they change faster than people can read.
pub const STATUS_INTERVAL: Duration = Duration::from_secs(1);

/// Shortest time between two watchdog keepalives, whatever interval it asks for. Shorter ones would keep the
/// agent busy with reporting that it works.
pub const WATCHDOG_INTERVAL_MIN: Duration = Duration::from_millis(10);

/// Time that the end of the process may take after a leave: the time that it waits for a slow disk, and a little more.
pub const EXIT_ALLOWANCE: Duration = Duration::from_secs(15);

/// Work of one template, in steps of the template engine; the agent waits for it. Five thousand members with ten values
/// each take a tenth of this, and all of it takes some tenths of a second.
pub const TEMPLATE_STEPS: u64 = 5_000_000;

/// Steps of a template for one member alone, at least, while the members are sought at which it fails.
pub const TEMPLATE_STEPS_ALONE: u64 = 10_000;

/// Steps of the attempts with several members in that search, together.
pub(crate) const TEMPLATE_SEARCH_STEPS: u64 = 4 * TEMPLATE_STEPS;

/// Further attempts in that search, and the members in all of them together: about a second of work.
pub const TEMPLATE_TRIALS: (usize, usize) = (64, 100_000);

/// Lines that are shown of a program that refuses a file, and characters of each.
pub const REFUSAL_LINES: (usize, usize) = (3, 400);

/// Probe intervals without a packet from anybody after which an agent with several live peers is partitioned. With two
/// others, one that is heard of less often than this has lost ten packets in a row.
pub const SILENT_PROBES: u32 = 3;

/// Time for which an agent that was partitioned waits until its view is complete again. The members that it took for failed
/// refute that within two seconds in a large cluster.
pub const REUNION: Duration = Duration::from_secs(5);

/// Time after which an agent that looks for others by multicast, and finds none, is the first of its cluster.
pub const LONELY_DISCOVERY: Duration = Duration::from_secs(10);

/// Time after which an agent is the first of its cluster if of the addresses to join only its own answers. A switch that
/// boots with its hosts takes less.
pub const LONELY_JOIN: Duration = Duration::from_mins(5);

/// Time after which a starting agent that leads a duty without a quorum believes that its only peer has failed. Clients
/// come to this host by then, and a peer that runs has had several chances to answer.
pub const LONELY_LEADER: Duration = Duration::from_secs(10);

/// Time for which an agent looks for others if its predecessor was alone. One that has returned meanwhile answers sooner, and
/// DNS holds its queries for longer.
pub const LONELY_AGAIN: Duration = Duration::from_secs(1);

/// Time in which handlers can finish with a departure, which saves a sync of the events file. The state files wait as long.
pub const DEPARTURE_SYNC_DELAY: Duration = Duration::from_secs(1);

/// Time after which a starting agent that has not joined makes its files from the stored state, which may be outdated.
pub const LONELY_FILES: Duration = Duration::from_secs(3);

/// Longest time that changes may delay a file, in units of `settle`.
pub const SETTLE_MAX: u32 = 10;

/// Renders in which a template may ask for further services. After that it gets all of them.
pub const FILE_PARTIAL_RENDERS: usize = 4;

/// Hosts whose changes during a render are judged when it ends, within one input. If more change, the file is rendered again.
pub const RENDER_CHANGED_HOSTS: usize = 512;

/// Interval at which files are scheduled while members change. Each time visits all files.
pub const FILE_GLANCE: Duration = Duration::from_millis(20);

/// Time for which a member stays in a hosts file after a leave that may be a restart. It covers a restart or an upgrade of
/// its agent; a host that is gone for good should not resolve for much longer.
pub const LEAVE_GRACE: Duration = Duration::from_secs(60);

/// Groups of files that are written at the same time. Each has one operation waiting at the host, which refuses too many.
pub const FILE_ROUNDS: usize = 64;

/// Interval between checks for deleted files. Whoever has deleted one by mistake notices within a minute.
pub const FILE_LOOK: Duration = Duration::from_secs(45);

/// Least time between two searches for mounted files: after a change, while a copy is outdated, and otherwise.
pub const MOUNTS_PAUSE: Duration = Duration::from_millis(100);
pub const MOUNTS_OUTDATED: Duration = Duration::from_secs(2);
pub const MOUNTS_INTERVAL: Duration = Duration::from_secs(40);

/// Time for which drains wait for such a search. It takes milliseconds.
pub const MOUNTS_ANSWER: Duration = Duration::from_secs(5);

/// Time in which a program must answer `loaded`. That is enough for `docker exec` on a busy host.
pub const LOADED_ANSWER: Duration = Duration::from_secs(5);

/// The least wait for a new revision where only `loaded` can tell. Loads with many certificates or slow name servers take half of it.
pub const LOADED_WAIT: Duration = Duration::from_secs(20);

/// Time after which a program that still answers with its old revision has probably rejected the new one.
pub const LOADED_LINGERING: Duration = Duration::from_secs(5);

/// Right answers in a row that confirm a revision. Of two processes on one port, one gives them all in 1 of 1,000 attempts.
pub const LOADED_STREAK: u32 = 10;

/// The longest wait for a program that is loading.
pub const LOAD_WAIT: Duration = Duration::from_secs(100);

/// Pause between two observations during a reload. The old and the new workers of nginx overlap for only 100 ms.
pub const OBSERVE_PAUSE: Duration = Duration::from_millis(20);

/// Time in which the driver must answer with one. That takes milliseconds.
pub const OBSERVE_ANSWER: Duration = Duration::from_secs(5);

/// Interval at which a program whose processes have been seen is looked for.
pub const PROGRAM_LOOK: Duration = Duration::from_secs(10);

/// Time for which it may be gone before that is a problem. It covers a restart and an upgrade.
pub const PROGRAM_GONE: Duration = Duration::from_secs(15);

/// Pause before contents that a program has rejected are tried again without a reload of the agent.
pub const REJECTED_PAUSE: Duration = Duration::from_mins(15);

/// Time for which an overwritten edit of a generated file stays a warning, unless the agent is reloaded. The next update may come
/// within a second of the edit.
pub const EDIT_REMEMBERED: Duration = Duration::from_hours(1);

/// The most backends of a file that are probed without `probe_backends`. One pass over them takes over three minutes.
pub const BACKENDS_PROBED_ONCE: usize = 2000;

/// The wait for a program that has not answered before, if the listener that `loaded` asks may be as new as the file.
pub const LOADED_NEW_LISTENER: Duration = Duration::from_secs(3);

/// Time for which old workers may still answer after a reload.
pub const LOADED_OVERLAP: Duration = Duration::from_secs(1);

/// Time after its last answer in which a program whose processes are hidden may still ignore the signal for the next reload.
pub const LOADED_BUSY: Duration = Duration::from_millis(500);

/// The longest pause between two questions during a wait.
pub const LOADED_PAUSE_MAX: Duration = Duration::from_secs(1);

/// Revisions of a file whose members are remembered. A program that runs an older one delays every drain.
pub const REVISIONS_KNOWN: usize = 4;

/// Rejected templates that are remembered for each file. An operator tries a few, and may go back to one.
pub const REJECTED_TEMPLATES: usize = 8;

/// Interval at which `check` runs on a file as it is on the disk. Checks load whole configurations, so they are not cheap.
pub const DISK_CHECK_INTERVAL: Duration = Duration::from_hours(1);

/// The same after a start, a reload or a failure.
pub const DISK_CHECK_SOON: Duration = Duration::from_secs(60);

/// The same if a round works on the file.
pub const DISK_CHECK_POSTPONED: Duration = Duration::from_secs(5);

/// Times that a file is made anew because somebody else has changed it while it was written.
pub const FILE_TRIES: u32 = 20;

/// Time for one operation of a disk, or for one command of a generated file, after which the wait for it is a problem.
pub const STEP_OVERDUE: Duration = Duration::from_secs(20);

/// Time that a command may take that checks a file or has a service read it. Service managers give a reload 90 s.
pub const FILE_COMMAND: Duration = Duration::from_secs(100);

/// Time that the preview of a reload waits for one read from the disk or the store.
pub const PREVIEW_WAIT: Duration = Duration::from_secs(10);

/// Checks that it runs at a time. Many at once could fail each other, if one server answers them all.
pub const PREVIEW_CHECKS: usize = 4;

/// Services of one file for which it renders again, to see whether the file shows them. Beyond that, reading counts as showing.
pub const PREVIEW_SERVICES: usize = 16;

/// Times that it fetches further keys for one template.
pub const PREVIEW_VALUE_ROUNDS: u32 = 32;

/// Bytes of old and new contents in its reply, for all files together. A client accepts more, but nobody reads such a diff.
pub const PREVIEW_BYTES: usize = 8 << 20;

/// Time after which a preview starts its next check although an earlier one still runs. Several may ask one server.
pub const PREVIEW_CHECK_GAP: Duration = Duration::from_secs(1);

/// The sum of those times. With many checks, each is shorter.
pub const PREVIEW_CHECK_GAPS: Duration = Duration::from_secs(30);

/// Time that a reload waits for its files. It covers a [`LOAD_WAIT`] or a [`FILE_COMMAND`] for each of `check`, `reload` and its undoing.
pub const RELOAD_WAIT: Duration = Duration::from_mins(6);

/// Time for which a reload watches the checks afterwards. By default, HAProxy tests each backend within 2 s, and gives up after 2 s more.
pub const VERIFY_WINDOW: Duration = Duration::from_secs(5);

/// The pause between two of those runs.
pub const VERIFY_PAUSE: Duration = Duration::from_millis(500);

/// A change is bad if a check fails so often in a row, and for so long. A reload of a program on a busy machine takes less.
pub const VERIFY_FAILURES: (u32, Duration) = (3, Duration::from_secs(4));

/// Runs of a check before a change. In round robin, they reach each of as many backends.
pub const BASELINE_RUNS: u32 = 8;

/// Time after which no further such run begins, because the change waits for them.
pub const BASELINE_TIME: Duration = Duration::from_secs(1);

/// Separate series of failures after which a check counts as intermittent. A restart or a busy moment causes fewer.
pub const VERIFY_BURSTS: u32 = 4;

/// Successes in a row that end the watch of a check that has failed after a change.
pub const VERIFY_RECOVERY: u32 = 6;

/// Time beyond its tolerance for which a check is watched while it neither recovers nor clearly fails.
pub const VERIFY_EXTENSION: Duration = Duration::from_secs(15);

/// Time for which the settings of SIGHUP wait for the verdict on `files` and `duties`, so that they usually take effect together.
/// They may revoke a token, so it is short.
pub const SIGNAL_GRACE: Duration = Duration::from_secs(1);

/// The most to which a check's own `failures` and `every` extend the time of [`VERIFY_FAILURES`].
pub const VERIFY_TOLERANCE: Duration = Duration::from_mins(1);

/// Time between two reports of what a reload waits for. They also show its client that the agent still works.
pub const RELOAD_PROGRESS: Duration = Duration::from_secs(1);

/// Time between two readings of the configuration files, to find an error that nobody has tried to reload.
pub const CONFIG_REVIEW: Duration = Duration::from_mins(1);

/// The same while a warning about those files is shown, so that it ends soon after they are corrected.
pub const CONFIG_REVIEW_WARNED: Duration = Duration::from_secs(5);

/// Time for which those files may be invalid without a warning. Somebody may be editing them.
pub const CONFIG_INVALID_GRACE: Duration = Duration::from_mins(10);

/// Characters of a redirect's target that a failed check shows.
pub(crate) const REDIRECT_SHOWN: usize = 120;

/// Members that cannot be in a file and are named in the log; the others are only counted.
pub const LEFT_OUT_NAMED: usize = 5;

/// Pause before the health tags are published again after a refusal, or written again after a failure of the tags file.
pub const HEALTH_PUBLISH_RETRY: Duration = Duration::from_secs(10);

/// Longest pause between two runs of a check while somebody waits for its success, or a stored success is in doubt.
pub const CHECK_AWAITED: Duration = Duration::from_secs(1);

/// Checks whose first runs begin together. A host with a few checks is then in service as early as possible.
pub const CHECK_FIRST_BURST: usize = 4;

/// Pause between the first runs of further checks.
pub const CHECK_FIRST_GAP: Duration = Duration::from_millis(250);

/// Time within which all first runs begin, however many there are.
pub const CHECK_FIRST_RUNS: Duration = Duration::from_secs(4);

/// Longest time over which checks are spread that have timed out beside each other.
pub const CHECK_CONTENDED: Duration = Duration::from_secs(10);

/// Other checks explain a timeout only if they have overlapped the run for at least the timeout divided by this.
pub const CHECK_OVERLAP_SHARE: u32 = 4;

/// The phases of checks are multiples of this, so that hundreds of checks share their wake-ups.
pub const CHECK_PHASE_STEP: Duration = Duration::from_millis(20);

/// Intervals of its check for which an instance of a job may fail while another passes. Hosts that test the same fact at
/// different moments disagree for less than one.
pub const JOB_DISAGREEMENT: u32 = 3;

/// The interval of a job's check if all its hosts run releases that do not report it. The manual's example has this one.
pub const JOB_CHECK_EVERY: Duration = Duration::from_mins(1);

/// Bytes of a response that an HTTP check reads. Health pages are shorter, and an endless stream must not occupy a core.
pub(crate) const CHECK_RESPONSE: usize = 1 << 20;

/// Shortest pause between two queries for the listening sockets that no check needs. They only feed a warning.
pub const LISTENERS_PAUSE: Duration = Duration::from_secs(5);

/// Pause after which generated files and state files that were not writable are tried again.
pub const WRITABLE_RETRY: Duration = Duration::from_secs(10);

/// Pause after which the unusable files of a TLS listener are read again. Its clients may be locked out meanwhile.
pub const TLS_RETRY: Duration = Duration::from_secs(2);

/// Shortest pause between two runs of a check, and its shortest time limit. Each run is a process.
pub const CHECK_PAUSE: Duration = Duration::from_millis(100);

/// TCP connections of resolvers. Each resolver uses one, and only for answers that do not fit into a datagram. A new
/// connection replaces the one that has been silent for the longest time.
pub const DNS_CONNECTIONS: usize = 32;

/// Silence after which the connection of a resolver is closed (RFC 7766 6.2.3: some seconds).
pub const DNS_IDLE: Duration = Duration::from_secs(10);

/// Time after the start in which a query waits for the members and instances. The C library waits 5 s for an answer.
pub const DNS_HOLD: Duration = Duration::from_secs(4);

/// Time for which a query waits for the addresses of an external name. Forwarders give up after a few seconds.
pub const DNS_TARGET_WAIT: Duration = Duration::from_secs(2);

/// Age at which those addresses are looked up again, and at which a query waits for that. Managed databases fail over by
/// changing a record that has a TTL of 5 s.
pub const DNS_TARGET_FRESH: Duration = Duration::from_secs(2);
pub const DNS_TARGET_USABLE: Duration = Duration::from_secs(5);

/// External names whose addresses are cached.
pub const DNS_TARGETS: usize = 1024;

/// Lookups of external names at a time. Joins need the other half of the driver's threads.
pub const DNS_TARGET_LOOKUPS: usize = 16;

/// Queries that wait for the start or for an external name, and the length of each in bytes: the lookups of a busy host during a restart, in half a MiB.
pub const DNS_HELD: (usize, usize) = (1024, 512);

/// Bytes of answers that are written to a resolver before it must have read them: the longest answer.
pub const DNS_WINDOW_BYTES: usize = 64 << 10;

/// Addresses or reverse names in an answer. They are those of the nearest members, and more than any client tries. SRV
/// records are bounded only by the size of a message, because load balancers use all of them.
pub const DNS_RECORDS: usize = 512;

/// Time after which the members are sorted by distance again, although none has changed. Estimates of round trips move
/// slowly.
pub const DNS_INDEX_AGE: Duration = Duration::from_secs(10);

/// Commands of other hosts that run here at once: more than people start on one host at a time. Each may print 2 MiB
/// that are kept.
pub const EXEC_RUNNING: usize = 16;

/// Bytes of a command's output that are sent in one part. Of each command that is asked for, one part is under way.
pub const EXEC_PART: usize = 64 << 10;

/// Bytes of a command line, and of its input.
pub const EXEC_INPUT: usize = 1 << 20;

/// Time in which the signature for a nonce must arrive. A host in between can delay a signed command by this much. It
/// exceeds the silence that ends a call, so a slow network ends no request that would run unsigned.
pub const EXEC_NONCE_LIFETIME: Duration = Duration::from_secs(30);

/// Time for which a request waits for the state file that says whether it must be signed. A slower disk is hung.
pub const EXEC_HISTORY_WAIT: Duration = Duration::from_secs(10);

/// Bytes of a requester's user and node name in the log. The requester chooses both, and must not push the signer off the line.
pub const EXEC_LOGGED_NAME: usize = 256;

/// Tests of the network that run at once, own ones and those of others.
pub const EXAMS: usize = 256;

/// Members that one 'doctor' tests. A fault of the network is seen with a few of them.
pub const EXAM_MEMBERS: usize = 64;

/// Small packets that each end of a test sends, and the pause between them. If a fifth of all packets gets lost, fewer than
/// [`EXAM_LOST`] of these do so once in a hundred tests. They are sent within [`EXAM_ANSWER`].
pub const EXAM_PACKETS: u32 = 40;

/// See [`EXAM_PACKETS`].
pub const EXAM_PACE: Duration = Duration::from_millis(20);

/// Small packets for each large one. Eight large ones do not get lost by chance.
pub const EXAM_LARGE: u32 = 5;

/// Fewest lost packets that are reported. If one packet in a hundred gets lost, which does no harm, so many of a test do so once in a
/// hundred tests.
pub const EXAM_LOST: u8 = 3;

/// Time for which new streams share one list of members. Round trips hardly change meanwhile.
pub const HTTP_STATE_AGE: Duration = Duration::from_secs(5);

/// Longest record about members that `recent` repeats. The state has all of them anyway.
pub const HTTP_RECENT_MEMBERS_BYTES: usize = 8 << 10;

/// A certificate gets a warning when this time or this part of its life is left, whichever is shorter. Automatic renewals come
/// earlier, typically with a third of the life left.
pub const CERTIFICATE_NOTICE: Duration = Duration::from_hours(14 * 24);
pub const CERTIFICATE_NOTICE_DIVISOR: i64 = 10;

/// Age from which a drain without an expiry gets a note.
pub const DRAIN_FORGOTTEN: Duration = Duration::from_hours(7 * 24);

/// Site checks of one host, and the hosts of a duty that each of them requests. Every request takes a place among the children.
pub const SITE_CHECKS: usize = 16;
pub const SITE_HOSTS: usize = 8;

/// Interval between checks for a dismissal, while a generated file has lost a service. It is well below [`SERVICE_MISSED`], for
/// which a dismissal is announced.
pub const LOST_SERVICE_REVIEW: Duration = Duration::from_mins(1);

/// Time for which a service counts as down after its last instance has gone. After that it was probably removed on purpose.
pub const SERVICE_MISSED: Duration = Duration::from_mins(10);

/// Services that are remembered for that time. Peers choose their names.
pub const SERVICES_MISSED: usize = 1024;

/// Shortest time between the beginnings of two fan-outs to all members for `status`, however many clients ask, while no duty
/// moves. A large cluster has twice the time that the last one took.
pub const STATUS_PAUSE: Duration = Duration::from_secs(5);

/// Problems that one host reports to others, the most severe first.
pub const REPORT_PROBLEMS: usize = 64;

/// Bytes of the evidence for a problem: a line or two of a command's output.
pub const PROBLEM_TEXT: usize = 400;

/// How long a past incident, such as a failed write or a stall, is reported as a problem. An alert has fired by then,
/// and a lasting cause triggers it again.
pub const FAULT_MEMORY: Duration = Duration::from_mins(10);

/// The same for the snapshot. A failed write is repeated every 30 s, so two intervals without an error mean success.
pub const SNAPSHOT_FAULT_MEMORY: Duration = Duration::from_secs(75);

/// The same for a handler that has failed and has not run since.
pub const HANDLER_FAULT_MEMORY: Duration = Duration::from_hours(1);

/// Shortest stall of a host that is reported as a problem. Its peers mark it as failed well before.
pub const STANDSTILL: Duration = Duration::from_secs(5);

/// A member flaps if it has failed so often within this time.
pub const FLAPPING: (usize, Duration) = (3, Duration::from_hours(1));

/// Fewest failed hosts whose common tag is named.
pub const FAILED_TOGETHER: usize = 3;

/// Most failed hosts that get a line each.
pub const FAILED_APART: usize = 8;

/// Changes of members that are kept, for a day at most: each member of a large cluster may fail and come back.
pub const HISTORY: usize = 4096;

/// Lines of them that a status has.
pub const HISTORY_SHOWN: usize = 100;

/// Time within which equal changes of several members are reported as one.
pub const HISTORY_TOGETHER: Duration = Duration::from_secs(5);

/// Shortest time between two writes of the history file. A crash loses that much; a flapping check cannot wear out a disk.
pub const HISTORY_WRITE_PAUSE: Duration = Duration::from_mins(1);

/// Longest time between two runs that an instance's timeline bridges. It allows for a restart, but hardly for a reboot.
pub const HISTORY_GAP: Duration = Duration::from_secs(10);

/// Hosts that a problem names; further ones are only counted.
pub const PROBLEM_NAMES: usize = 5;

/// Unreachable backends that a problem carries to other hosts: as many as a load balancer probes in one round.
pub const PROBLEM_BACKENDS: usize = 550;

/// Names that a remedy writes out for a range such as `web[1-9]`. More would not fit on a screen.
pub const PROPOSED_NAMES: usize = 32;

/// Configuration warnings that the log and `doctor` show; `validate` shows all.
pub const REMARKS: usize = 50;

/// Time after the start from which a voter should be a known member, and the pause between two log lines about one
/// that is not.
pub const VOTER_UNKNOWN: (Duration, Duration) = (Duration::from_secs(60), Duration::from_secs(3600));

/// Time after which a connection that is not made is a sign of a fault. The system has sent the first packet three times by
/// then.
pub const WATCH_CONNECTION: Duration = Duration::from_secs(3);

/// Time for which a member is not tested again without being asked. So a network that loses packets all the time causes few
/// tests.
pub const WATCH_PAUSE: Duration = Duration::from_mins(5);

/// Members that are tested in this time.
pub const WATCH_TESTS: usize = 16;

/// Time after which a persisting problem is logged again.
pub const WATCH_REMINDER: Duration = Duration::from_secs(24 * 3600);

/// Time after which the agent that was asked says what has arrived.
pub const EXAM_ANSWER: Duration = Duration::from_secs(1);

/// Time without an answer after which other members pass the question on.
pub const EXAM_DETOUR: Duration = Duration::from_millis(1500);

/// Time after which a test is over, whatever is known.
pub const EXAM_TIME: Duration = Duration::from_secs(5);

/// Time for which packets of a test are remembered whose question has not come.
pub const EXAM_MEMORY: Duration = Duration::from_secs(10);

/// Time that a nearby member has to answer in a fan-out. A call to a host that is gone would take longer to fail.
pub const FAN_OUT_TIME: Duration = Duration::from_secs(2);

/// Round trips that a distant member has for its answer, beside half of [`FAN_OUT_TIME`]. A call needs three, and a long
/// answer one more.
pub const FAN_OUT_ROUND_TRIPS: u32 = 4;

/// Reports of other agents that `status` decodes in one input.
pub const REPORTS_AT_ONCE: usize = 64;

/// Shortest time between two passes over the hosts of duties, so that a burst of changes shares one. A small cluster needs none.
pub fn review_pause(members: usize) -> Duration {
    Duration::from_millis(10 * (members as u64 / 50))
}

/// Calls of one fan-out that are open at once: half of those that a node may have.
pub const FAN_OUT_CALLS: usize = villein_core::limits::CALLS / 2;

/// Pause of a fan-out for whose calls the node has no room. After [`FAN_OUT_TIME`] of that, the remaining members are not asked.
pub const FAN_OUT_PAUSE: Duration = Duration::from_millis(50);

/// Members to which a voter sends its list at once. Ten thousand receive it within 5 s.
pub const SPREAD_AT_ONCE: usize = 100;

/// Pause before the next batch.
pub const SPREAD_PAUSE: Duration = Duration::from_millis(50);

/// Concurrent fan-outs. The oldest ends early.
pub const FAN_OUTS: usize = 64;

/// Leases that a voter lists: more than anybody reads.
pub const LEASES_LISTED: usize = 1000;

/// Offers of duties that a voter keeps: sixteen for each of a thousand hosts. Further ones are not listed.
pub const OFFERS: usize = 1 << 14;

/// Bytes of the reason why a host cannot do a duty. The longest sentence fits.
pub const OFFER_REASON: usize = 200;

/// Offers in a datagram. They fit with the longest names and reasons.
pub const OFFERS_AT_ONCE: usize = 3;

/// Time after which a voter forgets the offers of a live host that does not repeat them. It asks every minute.
pub const OFFER_SILENCE: Duration = Duration::from_secs(150);

/// Time for which a voter may be missing before the log warns, and the pause between two warnings.
pub const VOTER_MISSING: (Duration, Duration) = (Duration::from_mins(1), Duration::from_hours(1));

/// Interval between checks that the guard of an earlier agent is still running. It connects to the next agent within a tenth
/// of a second.
pub const GUARD_LOOK: Duration = Duration::from_millis(250);

/// Longest lifetime of a floating address, in seconds. An address with a longer one is not a guard's.
pub const ADDRESS_LIFETIME_MAX: u32 = 10;

/// Longest time that an address outlasts its lifetime: Linux schedules its check at least a second ahead, on a coarse timer.
pub const ADDRESS_EXPIRY_DELAY: Duration = Duration::from_millis(1100);

/// Addresses and routes of one duty. Its guard gets them in one environment variable, which Linux limits to 128 KiB.
pub const DUTY_ADDRESSES: usize = 400;

/// Agents whose addresses are known from what they said about leases, and not as members. A voter that has just started
/// hears from as many before it has joined its cluster.
pub const LEASE_WAYS: usize = 4096;

/// Longest time that a stopping agent waits for the jobs under its leases. Large databases need minutes to stop; a
/// shutdown of the host must not hang for ever.
pub const CLEARING: Duration = Duration::from_mins(10);

/// Time for which a stopping agent waits for jobs that cannot be stopped. Most reasons are over by then, or stay.
pub const CLEARING_STUCK: Duration = Duration::from_mins(1);

/// Time that a service manager is asked for at once while the work ends. It is asked again long before that is over.
pub const CLEARING_PATIENCE: Duration = Duration::from_secs(30);

/// Smallest clock skew that is reported, in seconds.
pub const CLOCK_DIFFERENCE: u64 = 3;

/// Members of which the journal of failures keeps traces: all of a cluster that falls apart, unless it is very large. With
/// names of ordinary length and all traces these are 3 MiB.
pub const WHY_MEMBERS: usize = 1024;

/// Traces of one member: those of several failures.
pub const WHY_TRACES: usize = 32;

/// Failures of one member in a day that are counted. A host that has so many needs no exact number.
pub const WHY_FAILURES: usize = 100;

/// Addresses of which the time of the last packet is known: those of as many members as a node knows.
pub const WHY_HEARD: usize = villein_core::limits::NODES;

/// Age of a packet that still shows from which port an agent sends. Each agent pings somebody every second.
pub const WHY_RECENT: Duration = Duration::from_mins(5);

/// Time after which a trace is forgotten.
pub const WHY_DAY: Duration = Duration::from_secs(24 * 3600);

/// Time between the failure of a member and its return in which no agent is restarted, so that it was there all the time.
pub const WHY_RESTART: Duration = Duration::from_millis(500);

/// Other agents that `why` asks. They include those that suspected the member, which are few.
pub const WHY_ASKED: usize = 8;

/// Time within which agents hear of one and the same thing.
pub const WHY_SAME: Duration = Duration::from_secs(10);

/// Commands of `exec` that wait for the end of a restart. Each may hold 1 MiB of input.
pub const EXEC_POSTPONED: usize = 256;
