//! Bounds and times of the event `problem` (alerts.md).

use villein_core::time::Duration;

/// Hosts that keep the alerts, and take turns if a handler fails.
pub const ALERT_HOSTS: usize = 3;

/// Handlers of `problem` that count. Each has a bit in an alert.
pub const ALERT_HANDLERS: usize = u32::BITS as usize;

/// Alerts that are kept, the bytes of each of their texts, and the effects that one names. All fit into one message of a call.
pub const ALERTS: usize = 500;
pub const ALERT_TEXT: usize = 400;
pub const ALERT_EFFECTS: usize = 3;

/// Live alerts from which new problems share an alert. A critical problem whose code has few alerts may use a reserve.
pub const ALERTS_SEPARATE: usize = 400;
pub const ALERTS_CRITICAL: usize = 460;
pub const ALERTS_OF_RARE_CODE: usize = 20;

/// Live alerts up to which moves are entered, and the most that a ledger holds: there is a shared one for each code and severity.
/// Both exceed [`ALERTS`], because release 0.6 may have filled the ledger.
pub const ALERTS_WITH_MOVES: usize = ALERTS + 20;
pub(crate) const ALERTS_MAX: usize = ALERTS_WITH_MOVES + 130;

/// Problems that a shared alert tells apart: more than a cluster has hosts. Further ones are only counted.
pub const ALERT_SHARED_KEYS: usize = 6000;

/// Entries of `accept_warnings`. Each report carries them.
pub const ACCEPTED_WARNINGS: usize = 256;

/// Delay from which a message says how long ago its alert was noticed.
pub const ALERT_LATE: Duration = Duration::from_secs(30);

/// Longest time between the first failure that a partitioned host sees, and the one that leaves it in the minority.
pub const ALERT_PARTITION_ONSET: Duration = Duration::from_mins(1);

/// Time in which a host finds its cluster once its network works again: the default `reconnect_interval`, and a margin.
pub const ALERT_RECONNECT: Duration = Duration::from_secs(40);

/// Alerts in the text for people. A variable holds 128 KiB at most, and the JSON has them all.
pub const ALERTS_SHOWN: usize = 20;

/// Time for which a change must last, and the longest further wait for others that follow it.
pub const ALERT_SETTLE: Duration = Duration::from_secs(8);
pub const ALERT_BATCH: Duration = Duration::from_secs(10);

/// Time for which a problem must be over, by how often it has come back within [`ALERT_FLAPPING`] of its end.
pub const ALERT_ENDS: [Duration; 4] =
    [ALERT_SETTLE, ALERT_SETTLE, Duration::from_mins(2), Duration::from_mins(15)];
pub const ALERT_FLAPPING: Duration = Duration::from_mins(30);

/// Age up to which the move of a duty is reported, and for which an alert that is over is kept. Clocks may differ by the rest.
pub const ALERT_MOVE_AGE: Duration = Duration::from_hours(1);
pub(crate) const ALERT_MEMORY: Duration = Duration::from_hours(3);

/// Time after its start in which a host's problems are taken for a part of that start.
pub const ALERT_RECOVERY: Duration = Duration::from_mins(1);

/// Pause between two surveys of all hosts while this agent sees no change, and what each host adds to it in a large cluster. A survey
/// costs a host one connection. After a change, the pause is a sixth.
pub const ALERT_SURVEY_MIN: Duration = Duration::from_secs(30);
pub const ALERT_SURVEY_PER_HOST: Duration = Duration::from_millis(12);

/// Longest wait of a host with new handlers for the news that other hosts have them too.
pub const ALERT_SPREAD_MAX: Duration = Duration::from_secs(10);

/// Pause between two looks at who notifies while members change, and between two questions about a delivery.
pub const ALERT_POLL: Duration = Duration::from_secs(1);

/// Time limit of a handler that has none of its own.
pub const ALERT_TIMEOUT: Duration = Duration::from_secs(30);
