//! Decides when an agent that chose its address follows the route to its cluster to another interface.
//!
//! A tunnel that goes down exposes a wider route, usually the default one, which does not lead to the cluster. So only a
//! route that is at least as specific as the last one counts. Invariant: a route must persist for a time, which doubles
//! with each move.

use crate::net::routes::PeerRoute;
use std::net::IpAddr;
use std::time::{Duration, Instant};
use villein_core::backoff::Backoff;

/// Time for which a new route to the cluster must persist before the agent changes its address. It grows with each move.
const ROUTE_STABLE: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_mins(1));

#[derive(Debug, Default)]
pub(crate) struct Reselection {
    /// The prefix length of the last route through the current interface.
    length: u8,
    /// A route through another interface, and when the agent follows it.
    pending: Option<(PeerRoute, Instant)>,
    moves: u32,
}

impl Reselection {
    /// Returns the address to move to now. As at the start, the first route decides. `is_current` tells whether an address
    /// is on the current interface.
    pub(crate) fn observe(
        &mut self,
        now: Instant,
        routes: &[PeerRoute],
        is_current: impl Fn(IpAddr) -> bool,
    ) -> Option<IpAddr> {
        let pending = self.pending.take();
        let first = *routes.first()?;
        // DNS may rotate the peers.
        if let Some(current) =
            routes.iter().find(|route| is_current(route.from) && route.length >= first.length)
        {
            self.length = current.length;
            return None;
        }
        if first.length < self.length {
            return None;
        }
        let delay = ROUTE_STABLE.nth(self.moves);
        let due = pending.filter(|(route, _)| route.from == first.from).map_or(now + delay, |(_, due)| due);
        if now < due {
            self.pending = Some((first, due));
            return None;
        }
        (self.length, self.moves) = (first.length, self.moves.saturating_add(1));
        Some(first.from)
    }

    /// When to observe again, even if nothing changes.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.pending.map(|(_, due)| due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;
    use std::time::Duration;

    const LAN: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 168, 0, 2));
    const TUNNEL: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 8, 0, 2));

    /// The seconds at which an agent moves, if it starts on the LAN and sees these routes.
    fn moves(routes_at: impl Fn(u64) -> Vec<(IpAddr, u8)>) -> Vec<u64> {
        let (mut reselection, mut current, start) = (Reselection::default(), LAN, Instant::now());
        let has_moved = |second: &u64| {
            let routes: Vec<_> =
                routes_at(*second).into_iter().map(|(from, length)| PeerRoute { from, length }).collect();
            let next = reselection.observe(start + Duration::from_secs(*second), &routes, |ip| ip == current);
            current = next.unwrap_or(current);
            next.is_some()
        };
        (0..1000).filter(has_moved).collect()
    }

    #[test]
    fn unstable_tunnel_is_followed_once() {
        assert_eq!(moves(|second| vec![if second % 200 < 100 { (LAN, 0) } else { (TUNNEL, 24) }]), [101]);
    }

    #[test]
    fn alternating_routes_stop_moving_the_agent() {
        assert_eq!(moves(|second| vec![(if second % 10 < 5 { LAN } else { TUNNEL }, 0)]), [6, 12, 19]);
    }

    #[test]
    fn peers_on_both_interfaces_move_nothing() {
        assert!(moves(|_| vec![(TUNNEL, 24), (LAN, 24)]).is_empty());
    }
}
