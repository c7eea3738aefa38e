//! What a node knows of the hosts that are expelled, and of how its last datagram was protected.

use super::Node;
use crate::text::Text;

impl Node {
    /// Whether the last datagram has come unencrypted, although the node has keys.
    pub fn heard_plaintext(&self) -> bool {
        self.heard_plaintext
    }

    /// The hosts that the node is sealed against; `None` unless it is sealed.
    pub fn expelled(&self) -> Option<&[Text]> {
        self.expelled.as_deref()
    }

    /// Whether the node is sealed against the host with this name.
    pub fn is_expelled(&self, name: &[u8]) -> bool {
        self.expelled().is_some_and(|hosts| hosts.iter().any(|host| **host == *name))
    }

    /// Sets the hosts of finished expulsions. Each is barred until the node hears it with the new key.
    pub fn bar(&mut self, hosts: Vec<Text>) {
        self.barred = hosts;
    }

    /// Those hosts, and the hosts that are being expelled. No secret may be sent to their addresses.
    pub fn barred(&self) -> impl Iterator<Item = &Text> {
        self.barred.iter().chain(self.expelled.iter().flatten())
    }

    /// Whether a barred host has come back since the last call.
    pub fn take_readmission(&mut self) -> bool {
        std::mem::take(&mut self.has_readmitted)
    }
}
