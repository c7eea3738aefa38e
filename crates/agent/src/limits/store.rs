//! Bounds of the agent's part in the store.

use villein_core::time::Duration;

/// Bytes of a message about the store that travels in a datagram. It is not fragmented on usual networks.
pub(crate) const STORE_DATAGRAM: usize = 1200;

/// Calls for longer messages that are open at once: one for each replica while seven voters are replaced, and two more.
pub(crate) const STORE_CALLS: usize = 16;

/// Requests of clients that wait for the store.
pub(crate) const STORE_REQUESTS: usize = 64;

/// Pause between two member lists for the leading replica. In a large cluster, members change all the time.
pub(crate) const STORE_HOSTS_PAUSE: Duration = Duration::from_millis(250);

/// First and longest pause of a host that looks for its voter list.
pub(crate) const STORE_SEARCH: [Duration; 2] = [Duration::from_secs(1), Duration::from_mins(1)];

/// Time without a leader of the store that is a problem. An election takes 1.5 s at most, but may have to be repeated.
pub(crate) const STORE_LEADERLESS: Duration = Duration::from_secs(5);
