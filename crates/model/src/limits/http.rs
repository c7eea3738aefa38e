//! Bounds for HTTP clients.

use villein_core::time::Duration;

/// Bytes of the head of an HTTP request. Browsers send a few KiB.
pub const HTTP_HEAD: usize = 16 << 10;

/// Headers of an HTTP request. Browsers send about twenty.
pub const HTTP_HEADERS: usize = 64;

/// Bytes of the body of an HTTP request: the longest event.
pub const HTTP_BODY: usize = 64 << 10;

/// Bytes of a line in a chunked body: the size of a chunk with its extensions, or a trailer.
pub const HTTP_CHUNK_LINE: usize = 1024;

/// HTTP connections at once. A browser opens up to six, and each open web UI keeps one. A new connection is never
/// refused: it replaces the one that was silent for the longest time.
pub const HTTP_CONNECTIONS: usize = 1024;

/// Time for a whole request, and for the next one on a connection.
pub const HTTP_IDLE: Duration = Duration::from_secs(60);

/// Silence after which a stream gets an empty line, so that its client and the proxies between see that it lives.
pub const HTTP_SIGN_OF_LIFE: Duration = Duration::from_secs(15);

/// Interval between sweeps for idle connections and quiet streams, while there are any.
pub const HTTP_SWEEP: Duration = Duration::from_secs(5);

/// Bytes of a stream that wait for a client: the state of some thousand members.
pub const HTTP_BACKLOG_BYTES: usize = 4 << 20;

/// Events that are kept for clients that come back: some minutes of a busy cluster.
pub const HTTP_JOURNAL_RECORDS: usize = 1024;

/// Of these, events that a new client of the stream gets too: the recent activity that the web UI shows.
pub const HTTP_RECENT_RECORDS: usize = 32;

/// Bytes of these events.
pub const HTTP_JOURNAL_BYTES: usize = 2 << 20;

/// Longest time without an agent that counts as a restart. After a longer one, clients hear that events may be missing.
pub const HTTP_JOURNAL_PAUSE: Duration = Duration::from_secs(30);

/// Characters of a `User-Agent` that tell clients apart, and name them.
pub const HTTP_USER_AGENT: usize = 48;
