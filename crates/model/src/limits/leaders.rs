//! Bounds for the leaders of duties and their moves.

use villein_core::time::Duration;

/// Terms of all duties that an agent keeps. With the longest names and reasons they fit into one message of a call.
pub(crate) const TERMS: usize = 1024;

/// Terms that are kept for each slot of a duty: a screen of `villein why`.
pub(crate) const TERMS_PER_SLOT: usize = 32;

/// Bytes of the reason why a term has ended.
pub(crate) const TERM_REASON: usize = 200;

/// Times that a leader sends a change to each member. At 1 % packet loss, one member in 10,000 then needs a comparison.
pub const LEADER_ANNOUNCEMENTS: usize = 2;

/// Interval at which an agent sends the digest of its terms to one member: a twentieth of the packets of an idle node.
pub const LEADER_COMPARISON: Duration = Duration::from_secs(10);

/// Members that are drawn at once for these comparisons, because a draw visits the whole member list.
pub const LEADER_PARTNERS: usize = 16;

/// Time for which comparisons continue after the last change if no duty has a leader.
pub const LEADER_LINGER: Duration = Duration::from_mins(10);

/// Shortest time between two exchanges of all terms that an agent starts.
pub const LEADER_EXCHANGE_PAUSE: Duration = Duration::from_secs(1);

/// Time for which a move waits for the previous leader's reason before it is logged, and a change before it is stored. An
/// announcement reaches 5,000 members sooner.
pub const MOVE_SETTLE: Duration = Duration::from_secs(3);

/// Interval at which a leader stores that it still runs. An outage after a power loss seems longer by up to this time.
pub const LEADER_HEARTBEAT: Duration = Duration::from_secs(30);

/// Shortest time between two terms that is called an outage. A heartbeat's interval and a failover stay below it.
pub(crate) const DUTY_OUTAGE: Duration = Duration::from_secs(45);

/// Time that a requested move may take, besides the time that the leader has to stop. The target's claim lasts as long.
pub const MOVE_TIMEOUT: Duration = Duration::from_mins(1);

/// Interval at which the target of a move is asked whether the duty has started. An operator waits for the answer.
pub const MOVE_POLL: Duration = Duration::from_millis(200);

/// A duty flaps if it has had so many unplanned moves within this time. A failover and a second fault stay below that.
pub const DUTY_FLAPPING: (usize, Duration) = (3, Duration::from_mins(30));

/// Time after a duty's last term for which its name stays reserved. It outlasts an outage, and frees a removed duty's name.
pub(crate) const DUTY_NAME_RESERVED: Duration = Duration::from_hours(24);

/// Time without a leader, beside two lease times, after which a duty is no longer taken to be failing over.
pub const DUTY_VACANT: Duration = Duration::from_secs(20);

/// Hosts that take part in the election of a duty without a quorum. Each sends all others a few datagrams a second.
pub const ELECTION_HOSTS: usize = 16;

/// Interval at which a host that offers a duty with a quorum says so to those that offer it without one.
pub const QUORUM_OFFER_INTERVAL: Duration = Duration::from_millis(500);

/// Time for which they remember that of a live member. One that is partitioned is marked as failed sooner.
pub const QUORUM_OFFER_SILENCE: Duration = Duration::from_secs(30);

/// Time for which two hosts must both have led to be reported. The answers of a fan-out are not of the same moment.
pub const OVERLAP_REPORTED: Duration = Duration::from_secs(3);

/// Time after which a guard that has not confirmed a renewal counts as hung.
pub const GUARD_SILENCE: Duration = Duration::from_secs(5);

/// Shortest time between two dials of failed members whose adverts arrive. In a one-way partition, all of them fail.
pub const ELECTION_REJOIN_PAUSE: Duration = Duration::from_secs(5);

/// Standbys of a duty that each of its hosts remembers, and as many in maintenance. Others take their places when they go.
pub const STANDBYS_REMEMBERED: usize = 8;

/// Time after which a standby that has returned without offering its duty has dropped it. Its list may wait for Docker.
pub const STANDBY_LIST_AWAITED: Duration = Duration::from_secs(30);

/// Time for which a host must have offered a duty before it replaces a lost standby. An agent publishes its list within half of it.
pub const STANDBY_SETTLED: Duration = Duration::from_secs(10);

/// Removed hosts that an agent announces at once: an eighth of its list.
pub const REMOVALS: usize = 32;

/// Time for which it announces each. A host that reboots meanwhile still learns of the removal.
pub const REMOVAL_ANNOUNCED: Duration = Duration::from_hours(1);

/// Time after which a removed host that is alive has refuted its removal.
pub const REMOVAL_REFUTED: Duration = Duration::from_secs(2);

/// Interval at which the guard of a standby is asked for its status, and the unanswered requests after which it counts as
/// frozen. Requests are counted instead of seconds, so a stall of the agent reports nothing.
pub const GUARD_PING: Duration = Duration::from_secs(5);
pub const GUARD_PINGS_MISSED: u32 = 3;

/// Checks that the hosts of a duty with `may_fail` must pass side by side, to show that a standby can pass at all.
pub const SHARED_PASSES: u32 = 3;
