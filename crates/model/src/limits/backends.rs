//! Bounds for the connections to the backends that generated files list (`probe_backends`).

use villein_core::time::Duration;

/// Time between two connections to a backend that answers. With the retries, a failure is reported within 70 s.
pub const BACKEND_INTERVAL: Duration = Duration::from_secs(55);

/// Time that a connection may take. It covers one lost SYN.
pub const BACKEND_TIMEOUT: Duration = Duration::from_secs(3);

/// Failures in a row that make a warning, and the time between their starts. Together they outlast the detection of a failed
/// host, and a quick restart of a backend.
pub const BACKEND_FAILURES: u32 = 4;
pub const BACKEND_RETRY: Duration = Duration::from_secs(4);

/// Time between two connections to a backend that has a warning, so that a repair shows soon.
pub const BACKEND_RECHECK: Duration = Duration::from_secs(10);

/// Shortest time between any two connections. With more than 550 backends, each gets its turn less often.
pub const BACKEND_PAUSE: Duration = Duration::from_millis(100);

/// Connections at a time. Each takes a place among the children.
pub const BACKEND_PROBES: usize = 8;
