//! Decides how often a message is sent, by how often it comes back.

/// Tells whether messages come back from all neighbours. Such a message has spread, and need not be sent any more. But
/// where packets are lost, a message that comes back says little about the others.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Echo {
    /// Number of neighbours that send each message to this node; 0 if unknown.
    pub(super) senders: u32,
    /// Number of messages in a row that came back from all neighbours.
    pub(super) in_a_row: u32,
}

impl Echo {
    /// Number of complete messages in a row after which the next complete one is believed to have spread.
    pub(super) const TRUSTED: u32 = 2;

    /// Whether a message that was heard so many times has come back from all neighbours.
    pub(super) fn is_complete(self, heard: u32) -> bool {
        self.senders > 0 && heard >= self.senders
    }

    /// Whether a message that was heard so many times has spread.
    pub(super) fn ends(self, heard: u32) -> bool {
        self.in_a_row >= Echo::TRUSTED && self.is_complete(heard)
    }

    /// Largest number of sendings. If a message does not come back from all neighbours, packets are lost, and it is
    /// sent more often, most often if it may have reached no node. That takes no more bytes than Serf's agent needs.
    pub(super) fn limit(self, heard: u32, limit: u32) -> u32 {
        match heard {
            _ if self.senders == 0 || self.is_complete(heard) => limit,
            0 => limit.saturating_mul(4),
            _ => limit.saturating_mul(2),
        }
    }

    /// A message is not sent any more.
    pub(super) fn learn(&mut self, heard: u32) {
        self.in_a_row = if self.is_complete(heard) { (self.in_a_row + 1).min(Echo::TRUSTED) } else { 0 };
    }
}
