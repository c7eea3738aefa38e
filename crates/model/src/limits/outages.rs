//! Bounds for the failed hosts and vanished services that agents remember and share.

use villein_core::time::Duration;

/// Shortest time between two writes of `SNAPSHOT.departures`. A deployment removes many instances in a row.
pub const DEPARTURES_WRITE_PAUSE: Duration = Duration::from_secs(10);

/// Failed hosts that one agent reports to another, and removed hosts that it remembers. The newest are kept.
pub const OUTAGE_HOSTS: usize = 1024;

/// Bytes of the name of such a host, as in DNS.
pub const OUTAGE_HOST_NAME: usize = 255;

/// Instances on all those failed hosts together. With the two limits above, the lists fit in one message of a call.
pub(crate) const OUTAGE_SERVICES: usize = 4096;

/// Agents from which `status` fetches each kind of list. The longest lists usually contain the shorter ones.
pub const OUTAGE_WITNESSES: usize = 8;

/// Longest time out of contact after which the departures that an agent notices still count as new. A restart fits in it.
pub const CONTACT_GAP: Duration = Duration::from_mins(1);

/// Time after which an agent asks others about a departure that it has found after a gap. If it is new, they have seen it by then.
pub const LATE_DEPARTURE_DELAY: Duration = Duration::from_secs(1);

/// Services that an agent names as lost on its own host. With more, it says that it does not know them.
pub const OWN_LOSSES_REPORTED: usize = 64;

/// Time after a restart in which an agent may not have reached its members and voters yet. A restart of all agents fits in it.
pub const FIRST_CONTACT: Duration = Duration::from_secs(5);
