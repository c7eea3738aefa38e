//! Bounds for containers, registrations and the catalog.

use villein_core::time::Duration;

/// Bytes of the ID of an instance. The names that Compose gives containers are shorter.
pub(crate) const INSTANCE_ID: usize = 128;

/// Bytes of the name of an external host: what DNS can carry.
pub(crate) const HOST_NAME: usize = 253;

/// Checks of one instance, and checks of the host that clients have registered. Frameworks register up to three.
pub const CHECKS_PER_INSTANCE: usize = 16;

/// Bytes of the failure that other hosts learn about an instance.
pub const INSTANCE_FAILURE: usize = 80;

/// Redirects that a check follows, as in Consul.
pub const CHECK_REDIRECTS: u8 = 10;

/// Bytes that are kept of a header of a check's response. A redirect to a login page may have a long query.
pub(crate) const CHECK_HEADER: usize = 2048;

/// Time for which `doctor` names the registrations that a reboot has dropped.
pub const DROPPED_MEMORY: Duration = Duration::from_hours(24);

/// Interval and time limit of the check of a container or a registration, unless it sets its own.
pub const INSTANCE_CHECK_EVERY: Duration = Duration::from_secs(5);
pub const INSTANCE_CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// Shortest interval of such a check, and the shortest TTL. A host may have hundreds.
pub const INSTANCE_PAUSE: Duration = Duration::from_secs(1);

/// Such checks that run at once. If they all hang, handlers and the checks of the configuration still find room.
pub const INSTANCE_CHECKS: usize = 64;

/// Changed instances and hosts that the log names when a file is written. More would not fit a line.
pub const FILE_CAUSES_NAMED: usize = 3;

/// Time in which a new container or registration counts as starting while its check fails, and the pause between its
/// runs then. Most servers need a moment to open their port.
pub const INSTANCE_WARM_UP: Duration = Duration::from_secs(5);
pub const INSTANCE_WARM_UP_PAUSE: Duration = Duration::from_millis(250);

/// Time for which an agent that starts waits for Docker before it announces its other instances.
pub const DOCKER_START: Duration = Duration::from_secs(5);

/// Time for which others keep the instances of the previous agent while a host that has booted waits for a hung disk.
pub const INSTANCES_UNREAD: Duration = Duration::from_secs(10);

/// Time for one answer of Docker.
pub const DOCKER_TIMEOUT: Duration = Duration::from_secs(10);

/// Time for Docker to answer an agent whose container is stopped. Under socket activation, a daemon that stops refuses nothing.
pub const DOCKER_LAST_PING: Duration = Duration::from_secs(2);

/// Time for which that agent then stays, so that the others learn that its containers are out. Docker kills it after 10 s.
pub const DOCKER_LINGER: Duration = Duration::from_secs(1);

/// Pause after Docker has failed.
pub const DOCKER_RETRY: Duration = Duration::from_secs(1);

/// Time after which the containers are listed although no event has come. Docker drops events for a slow reader.
pub const DOCKER_LISTING: Duration = Duration::from_secs(30);

/// The same for Podman while it has an announced container. No event says that a stop has begun.
pub const PODMAN_LISTING: Duration = Duration::from_secs(2);

/// Interval of the checks of containers while Docker is away, and for how long. A check must fall into the moment between
/// the end of one container and the start of another on its port.
pub const UNVERIFIED_CHECK: (Duration, Duration) = (Duration::from_millis(250), Duration::from_mins(2));

/// So many automatic restarts of a container within this time are a crash loop. Docker pauses for up to a minute between two.
pub const CRASH_LOOP: (usize, Duration) = (3, Duration::from_mins(10));

/// Pause between two searches of the whole catalog, and what each instance in it adds to that.
pub const CATALOG_SEARCH: (Duration, Duration) = (Duration::from_secs(2), Duration::from_micros(200));

/// Services that one host can declare as removed on purpose, and for how long: a little longer than others miss them.
pub const RETIRED: (usize, Duration) = (128, Duration::from_mins(11));

/// Time after which a container that was told to stop and still runs counts again. Few wait longer for a stop.
pub const DOCKER_STOPPING: Duration = Duration::from_mins(5);

/// Bytes of one answer or event of Docker: the list of several thousand containers.
pub const DOCKER_RESPONSE: usize = 16 << 20;

/// Time between two looks of the catalog at a member list that keeps changing. Each look reads all members.
pub const CATALOG_GLANCE: Duration = Duration::from_millis(100);

/// Instances that are reported to listeners in one turn, so that a start among 100,000 does not stall the agent.
pub const CATALOG_REPORTED: usize = 500;

/// Bytes that may be appended to a small state file before it is compacted. A larger one may double.
pub const APPENDED_BYTES: usize = 64 << 10;

/// Bytes a second that the files of the history and of departures may each cost the disk: 35 MB a day.
pub const RECORDS_WRITE_RATE: usize = 400;

/// Hosts whose new versions wait for the next write of the catalog's file. Beyond that, it is written whole.
pub const CATALOG_RESTAMPED: usize = 2048;

/// Time before the catalog's file is written, so that a change is passed on first and several share a write.
pub const CATALOG_WRITE_DELAY: Duration = Duration::from_secs(1);

/// Time in which the changes of one host's instances share an entry of the history.
pub const HISTORY_MERGE: Duration = Duration::from_secs(5);

/// Time for which the drain of an absent instance or service waits for its return. It covers a working day of maintenance.
pub const ABSENT_DRAIN: Duration = Duration::from_hours(24);

/// Bytes of the reason for a drain: one line of `status`, which the snapshot and each report repeat.
pub(crate) const DRAIN_REASON: usize = 200;

/// Drains of absent instances, and separately of absent services: as many as a host can lose at once.
pub const ABSENT_DRAINS: usize = 256;

/// Seconds by which the announced end of a drain may be off. Two clocks that are read in whole seconds differ by less.
pub const CLOCK_STEP: u64 = 2;

/// The end of the year 9999, in seconds since 1970. No release reads a later end of a drain.
pub const LAST_DATE: i64 = 253_402_300_799;

/// Time that a restart of the agent adds to a TTL, for the renewals that were refused or not stored.
pub const TTL_RESTART_GRACE: Duration = Duration::from_secs(10);

/// Shortest time between two writes that only renewals cause. The grace above must exceed it.
pub const TTL_STORE_PAUSE: Duration = Duration::from_secs(5);

/// Longest time between two ticks while a TTL runs, and the delay of a tick that counts as a stall of the agent.
pub const TTL_TICK: Duration = Duration::from_secs(1);
pub const TTL_STALL: Duration = Duration::from_millis(250);

/// Time that a stall adds beyond its measured length, because it may have begun right after the previous tick.
pub const TTL_STALL_GRACE: Duration = TTL_TICK;
