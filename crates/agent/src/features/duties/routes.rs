//! Addresses of the agents with which this one exchanges lease messages.
//!
//! They usually come from the member list. A new agent has no members yet, but its guards know the voters' addresses, and a
//! voter sees where a request comes from. Invariant: the member list overrides both.

use super::{address, outdated};
use crate::cx::Cx;
use crate::limits::LEASE_WAYS;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use villein_core::member::PeerKind;
use villein_core::text::Text;

/// Addresses of agents by name.
#[derive(Debug, Default)]
pub(super) struct Routes(BTreeMap<Text, SocketAddr>);

impl Routes {
    /// Takes note of the address of an agent.
    pub(super) fn learn(&mut self, name: &[u8], to: SocketAddr) {
        if self.0.len() >= LEASE_WAYS && !self.0.contains_key(name) {
            self.0.clear();
        }
        self.0.insert(name.into(), to);
    }

    /// Address of an agent that has announced a duty without a quorum. A member from the snapshot has no versions yet.
    pub(super) fn to_candidate(&self, name: &[u8], cx: &Cx<'_>) -> Option<SocketAddr> {
        cx.node.member(name).as_ref().map(address).or_else(|| self.0.get(name).copied())
    }

    /// Address to which a lease message for this agent goes, if it is sent at all.
    pub(super) fn for_message(&self, name: &[u8], message: &[u8], cx: &Cx<'_>) -> Option<SocketAddr> {
        self.to(name, cx).or_else(|| {
            let member =
                cx.node.member(name).filter(|member| member.versions.kind() == PeerKind::Outdated)?;
            outdated::is_announcement(message).then(|| address(&member))
        })
    }

    /// Address of the agent with this name, if it can be spoken to. One that counts as failed may still answer. One that
    /// has left answers until it ends, and if it was restarted the next one does.
    pub(super) fn to(&self, name: &[u8], cx: &Cx<'_>) -> Option<SocketAddr> {
        match cx.node.member(name) {
            Some(member) => member.versions.is_agent().then(|| address(&member)),
            None => self.0.get(name).copied().or_else(|| cx.voters.address(name)),
        }
    }
}
