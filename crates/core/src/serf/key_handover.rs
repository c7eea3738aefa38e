//! Members that were away while the key was changed: they get the new key from the member that they join.
//!
//! Such a member encrypts with the old key. As long as that is installed, it can be read, and has proven that it belongs
//! to the cluster. Then this node installs its own primary key on all members once more, and sends the query to the
//! newcomer itself, encrypted with the old key. Members that have the key lose nothing by that, and a part of the
//! cluster that was cut off learns it from its first member. At last all are asked to use the key.
//!
//! A member whose TCP connections come from another address than it advertises may not be recognised. It then keeps
//! failing and recovering, until the operator gives it the key.
//!
//! The invariants: a key leaves this node only encrypted with an installed one; it is handed on only if a change to it
//! is under way ([`newest`]), so that a member that missed a change never brings an old key back.

use super::rotation::Party;
use super::{Due, Serf};
use crate::command::KeyRequest;
use crate::crypto::{Key, newest};
use crate::cx::Cx;
use crate::note::Note;
use crate::swim::{Swim, send_user_with};
use std::net::SocketAddr;

/// The newcomers that an operation is for.
#[derive(Clone, Debug)]
pub(super) struct Newcomers {
    /// Key that they have.
    pub(super) old: Key,
    pub(super) at: Vec<SocketAddr>,
}

impl Newcomers {
    /// Sends them the query that all other members get by gossip.
    pub(super) fn send_query(&self, query: &[u8], cx: &mut Cx<'_>) {
        for to in &self.at {
            send_user_with(Some(&self.old), *to, query, cx);
        }
    }
}

impl Serf {
    /// Hands this node's key on, unless that is being done already. A newcomer that is passed over joins again soon,
    /// because it cannot read what the members send.
    pub(super) fn hand_on_key(&mut self, newcomers: Newcomers, swim: &mut Swim, cx: &mut Cx<'_>) {
        let Some(keyring) = cx.codec.sealing_keys() else { return };
        let key = keyring.primary();
        if self.rotation.is_handing || newest(keyring.keys(), keyring.keys()) != Some(key) {
            return;
        }
        let request = KeyRequest::Install(key.as_bytes().to_vec().into());
        let at = newcomers.at.clone();
        if self.begin(Party::Newcomers(newcomers), &request, swim, cx).is_ok() {
            self.rotation.is_handing = true;
            for to in at {
                cx.note(Note::KeyHandedOn { to });
            }
        }
    }

    /// Has all members use the key that was handed on, after the changes that wait.
    pub(super) fn on_handed_on(&mut self, cx: &mut Cx<'_>) {
        self.rotation.is_handing = false;
        if let Some(keyring) = cx.codec.keyring() {
            let request = KeyRequest::Use(keyring.primary().as_bytes().to_vec().into());
            self.rotation.waiting.push_back((Party::Nobody, request));
            self.timers.set(Due::Rotation, cx.now);
        }
    }
}
