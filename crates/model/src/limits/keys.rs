//! Bounds for the use of one encryption key.

use villein_core::time::Duration;

/// Messages that AES-GCM with random nonces may encrypt under one key (NIST SP 800-38D, 8.3).
pub const KEY_MESSAGES: u64 = 1 << 32;

/// Messages a second that an idle host sends, and that the voters add for the store and for leases.
pub const KEY_MESSAGES_PER_SECOND: [u64; 2] = [3, 100];

/// Pause between two looks at whether the primary key has changed. A key lasts for days.
pub const KEY_AGE_PAUSE: Duration = Duration::from_mins(10);
