//! Bounds of the agent's part in the store.

use villein_core::time::Duration;

/// Datagrams with parts of answers that are sent together, and the pause before the next ones: about 120 Mbit/s. They fit into
/// the usual send buffer of a socket.
pub const STORE_PARTS_PACE: (usize, Duration) = (64, Duration::from_millis(5));

/// Time after an agent's last question for which its answer is kept. One that waits asks every second.
pub const STORE_ANSWER_WANTED: Duration = Duration::from_millis(2500);

/// Longest wait of a ping for another message to the replica. Its sender looks for another replica after twice that.
pub const STORE_PING_DELAY: Duration = Duration::from_millis(100);

/// Calls for longer messages that stay open in each direction, beside those with replicas and the slow ones.
pub const STORE_CALLS: usize = 16;

/// Time after which such a call is slow, and makes way for the next one; and the number of slow calls at which no more begin.
pub const STORE_CALL_TURN: Duration = Duration::from_secs(1);
pub const STORE_SLOW_CALLS: usize = 96;

/// Bytes in one call that may be unacknowledged, that may wait for it, and that may wait for all.
pub const STORE_WINDOW: usize = 1 << 20;
pub const STORE_QUEUE: [usize; 2] = [4 << 20, 32 << 20];

/// Longest delay of an acknowledgement, and the times after which such a call ends: when idle, and without one.
pub const STORE_ACK: Duration = Duration::from_millis(100);
pub const STORE_CALL_IDLE: Duration = Duration::from_secs(1);
pub const STORE_CALL_STALLED: Duration = Duration::from_secs(5);

/// Bytes of the body of an HTTP request for keys: the largest transaction, as JSON.
pub const KV_BODY: usize = 5 << 18;

/// Share of a limit from which on the store is nearly full.
pub const STORE_NEARLY_FULL: f64 = 0.8;

/// Time for which a file waits for a value that is not cached, and the pause after a failed read.
pub const VALUE_WAIT: Duration = Duration::from_secs(1);

/// Time for which a file may be unable to read its keys before that is a problem. It covers several elections.
pub const VALUE_OUTAGE: Duration = Duration::from_secs(15);

/// Requests of clients that wait for the store.
pub const STORE_REQUESTS: usize = 64;

/// Pause between two updates of members for the leading replica, for each member and at most. In a large cluster, members change all the
/// time. In a small one, a host that has just joined may be the only one that can take a vote.
pub const STORE_HOSTS_PAUSE: [Duration; 2] = [Duration::from_micros(250), Duration::from_millis(250)];

/// Times that a host asks for the list even if it has no use for a store.
pub const STORE_SEARCHES_MIN: u32 = 4;

/// Time without a leader of the store that is a problem. An election takes 1.5 s at most, but may have to be repeated.
pub const STORE_LEADERLESS: Duration = Duration::from_secs(5);

/// Pause between two looks at whether the logs that were set aside are still there.
pub const STORE_KEPT_LOGS_RECHECK: Duration = Duration::from_secs(5);

/// Time in which a host with a log without an owner has usually found its store's leader.
pub const STORE_UNOWNED: Duration = Duration::from_secs(5);

/// Pause between two requests of a sealed leader to remove the seat of an expelled host. One is carried out after 2 s of silence.
pub const STORE_UNSEAT_PAUSE: Duration = Duration::from_secs(1);

/// Time for which a failed request shows that this host cannot use the store, unless a later one succeeds.
pub const STORE_FAILURE_MEMORY: Duration = Duration::from_secs(15);

/// Silence of all voters that is a problem. Each announces its list once a minute, and two of those may be lost.
pub const STORE_UNHEARD: Duration = Duration::from_secs(190);

/// Time within which a host that knows of a store gets its list of voters.
pub const STORE_UNKNOWN: Duration = Duration::from_secs(15);

/// Time after which a change of voters that still waits for hosts is a problem.
pub const VOTER_CHANGE: Duration = Duration::from_mins(2);

/// Time after an agent's start in which a bootstrap may still wait for hosts that are being provisioned.
pub const BOOTSTRAP_PATIENCE: Duration = Duration::from_mins(5);

/// Pause between two looks at whether `bootstrap_expect` allows the store to be created.
pub const BOOTSTRAP_PAUSE: Duration = Duration::from_secs(5);

/// Members of a large cluster with that setting that check the join addresses in each `retry_interval`, at least.
pub const BOOTSTRAP_DIALERS: u32 = 20;

/// Time for which a host warns that it lacks an encrypted prefix, after it has refused a write there.
pub const PLAIN_WRITE_MEMORY: Duration = Duration::from_hours(1);

/// Encrypted values that do not verify, and that one host reports. One is reason enough to look at the whole prefix.
pub const UNVERIFIED_KEYS: usize = 16;

/// Pause between two reads of those that clients have met, which show whether they have been repaired.
pub const UNVERIFIED_RECHECK: Duration = Duration::from_secs(3);
