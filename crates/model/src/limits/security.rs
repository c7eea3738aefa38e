//! Bounds of `doctor -security`.

use villein_core::time::Duration;

/// Time for the disk to report the permissions of files. The other findings must still arrive within the caller's fan-out.
pub const AUDIT_DISK_TIME: Duration = Duration::from_secs(1);

/// Audits of this host that wait for its disk. Further audits report the files as not examined.
pub const AUDITS: usize = 8;

/// Findings of one host, the most severe first. Together they fit one message of a call.
pub const AUDIT_FINDINGS: usize = 32;

/// Bytes of each text of a finding: a sentence with a long path.
pub const AUDIT_TEXT: usize = 600;
