//! `status/leader` and `status/peers`. Scripts wait for a leader before they use keys, and some act only on the leader.
//!
//! Invariant: where a store exists or is expected, no leader is named unless this host has reason to think that writes succeed.

use crate::cx::Cx;
use crate::features::store::Obstacle;
use crate::view::View;
use std::net::SocketAddr;
use villein_core::store::Seat;
use villein_model::voters::may_work;

/// The port of Consul's servers, which scripts look for. Nothing listens there.
const SERVER_PORT: u16 = 8300;

/// What corresponds to Consul's servers.
#[derive(Debug)]
pub(super) struct Servers {
    pub(super) leader: Option<SocketAddr>,
    pub(super) peers: Vec<SocketAddr>,
}

impl Servers {
    /// The store's voters; `None` in a cluster that neither has a store nor waits for one.
    pub(super) fn of_store(view: View<'_>, cx: &Cx<'_>) -> Option<Servers> {
        let (store, now) = (view.features.store.report(), cx.clock.now);
        if store.is_absent() && store.awaited.is_none() && cx.settings.dynamic.store_id.is_none() {
            return None;
        }
        let Some((list, _)) = cx.voters.managed() else {
            return Some(Servers { leader: None, peers: Vec::new() });
        };

        // Failed requests are left out. They are remembered until the next one succeeds, which a script would never send.
        let is_heard = !matches!(store.obstacle(now), Some((Obstacle::Unheard, _)));
        let has_quorum = cx.voters.tolerance(&store.leadership(now), cx.node).is_some();
        let leader = list.seat(list.leader).filter(|seat| is_heard && has_quorum && may_work(seat, cx.node));

        let address = |seat: &Seat| SocketAddr::new(seat.addr.ip().to_canonical(), SERVER_PORT);
        let voters = list.seats.iter().filter(|seat| seat.votes || seat.id == list.leader);
        Some(Servers { leader: leader.map(address), peers: voters.map(address).collect() })
    }

    /// Without a store, each agent is all that its clients need.
    pub(super) fn this_agent(cx: &Cx<'_>) -> Servers {
        let own = cx.settings.advertised();
        Servers { leader: Some(own), peers: vec![own] }
    }

    /// The leader's address, which is empty if there is none.
    pub(super) fn leader_text(&self) -> String {
        self.leader.map_or_default(|address| address.to_string())
    }
}
