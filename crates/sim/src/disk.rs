//! The snapshot file of a host. It outlives the process, and its synced part outlives a loss of power.

use villein_core::io::StoreOp;

/// A disk with one file.
#[derive(Clone, Debug, Default)]
pub struct Disk {
    bytes: Vec<u8>,
    /// Number of bytes that would outlast a loss of power.
    synced: usize,
    /// Whether the disk is full. Then only half of an append is written, and the file cannot be replaced.
    is_full: bool,
}

impl Disk {
    /// A disk whose file has this content, which is synced.
    pub fn with(bytes: &[u8]) -> Disk {
        Disk { bytes: bytes.to_vec(), synced: bytes.len(), is_full: false }
    }

    /// Content of the file.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Makes the disk full, or gives it room again.
    pub fn set_full(&mut self, is_full: bool) {
        self.is_full = is_full;
    }

    /// Removes what was not synced, except for its first `kept` bytes, as when the power fails.
    pub fn lose_power(&mut self, kept: usize) {
        self.bytes.truncate(self.synced.saturating_add(kept));
        self.synced = self.bytes.len();
    }

    /// Number of bytes that a loss of power could take.
    pub fn unsynced(&self) -> usize {
        self.bytes.len() - self.synced
    }

    /// Performs an operation, and returns whether it succeeded.
    pub(crate) fn perform(&mut self, op: StoreOp<'_>) -> bool {
        match op {
            // Like the real driver, it does not continue a line that was cut.
            StoreOp::Append(lines)
                if self.bytes.last().is_some_and(|last| *last != b'\n') && !lines.starts_with(b"\n") =>
            {
                return false;
            }
            StoreOp::Append(lines) => {
                let room = if self.is_full { lines.len() / 2 } else { lines.len() };
                self.bytes.extend_from_slice(&lines[..room]);
            }
            StoreOp::Replace(lines) if !self.is_full => {
                self.bytes = lines.to_vec();
                self.synced = lines.len();
            }
            StoreOp::Replace(_) => {}
            StoreOp::Sync => {
                self.synced = self.bytes.len();
                return true;
            }
        }
        !self.is_full
    }
}
