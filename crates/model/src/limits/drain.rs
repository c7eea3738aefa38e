//! Bounds for the drain barrier.

use villein_core::time::Duration;

/// Members that are asked at the same time whether they have followed a drain. The calls of commands need room too.
pub const DRAIN_CALLS: usize = 64;

/// Time after which a member's first call, and each later one, makes way for a member that waits for its own.
pub const DRAIN_TURNS: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(10)];

/// Time that members have to follow a drain who cannot say when they have: agents of Serf and of older releases. Gossip
/// takes some milliseconds, and their files follow after a second.
pub const DRAIN_UNCONFIRMED: Duration = Duration::from_secs(2);

/// Time for what follows unseen when all members have: nginx, whose reload returns early, and resolvers.
pub const DRAIN_LAG: Duration = Duration::from_secs(1);

/// Time after which a client hears that its drain or its tags are not stored. Many HTTP clients give up after 10 s.
pub const CHANGE_STORED: Duration = Duration::from_secs(8);

/// Pause before a member is called again that did not answer.
pub const DRAIN_RETRY: Duration = Duration::from_millis(500);

/// Reasons for a pending drain that are reported to a client.
pub const DRAIN_NAMED: usize = 20;
