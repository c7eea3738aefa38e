//! Network faults between this host and others, with their descriptions and remedies.
//!
//! Invariant: a fault has the same wording whether it affects one peer or many.

use crate::limits::EXAM_PACKETS;
use std::mem::discriminant;
use std::net::SocketAddr;
use villein_model::peer::Got;
use villein_model::problem::Code;
use villein_model::remedy::{self, Remedy};

/// Fewest lost packets that are reported. If one packet in a hundred gets lost, which does no harm, so many of a test do so once in a
/// hundred tests.
pub(super) const EXAM_LOST: u8 = 3;

/// Something that is wrong between this host and another one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Fault {
    pub(super) way: Way,
    pub(super) kind: Kind,
}

/// Direction in which something does not arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Way {
    /// From this host to the other one.
    Out,
    /// From the other host to this one.
    Back,
    /// In both directions, or the direction does not matter.
    Both,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Nothing arrives, neither packets nor connections.
    Closed,
    /// Packets over UDP do not arrive, connections do.
    Udp,
    /// Packets arrive, but no connection can be made, for this reason.
    Tcp(String),
    /// Only small packets arrive.
    Large,
    /// Some packets get lost.
    Loss { lost: u8, of: u8 },
    /// The other host gets packets from another address than the one that this host announces.
    Address { seen: SocketAddr },
    /// The clocks are so many seconds apart.
    Clock(u64),
}

/// The two ends, as sentences name them.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ends<'a> {
    /// This host, and its announced address.
    pub(super) own: &'a str,
    pub(super) here: SocketAddr,
    /// The other host or hosts.
    pub(super) other: &'a str,
    /// Address of the other host; `None` if there are several.
    pub(super) there: Option<SocketAddr>,
}

impl Kind {
    /// Fault of a direction in which these packets arrived, and a connection could not be made for this reason.
    pub(super) fn of(got: &Got, unconnected: Option<&str>) -> Option<Kind> {
        let lost = got.last.saturating_sub(got.small);
        let is_lossy = u32::from(got.last) >= EXAM_PACKETS / 2 && lost >= EXAM_LOST;
        match unconnected {
            Some(_) if got.small == 0 && got.large == 0 => Some(Kind::Closed),
            None if got.small == 0 && got.large == 0 => Some(Kind::Udp),
            // Connections need more time where packets get lost.
            Some(why) if !is_lossy => Some(Kind::Tcp(why.to_owned())),
            _ if got.large == 0 => Some(Kind::Large),
            _ => is_lossy.then_some(Kind::Loss { lost, of: got.last }),
        }
    }
}

impl Fault {
    pub(super) fn code(&self) -> Code {
        match self.kind {
            Kind::Closed | Kind::Udp | Kind::Tcp(_) => Code::NetworkBlocked,
            Kind::Large => Code::NetworkMtu,
            Kind::Loss { .. } => Code::NetworkLoss,
            Kind::Address { .. } => Code::NetworkWrongAddress,
            Kind::Clock(_) => Code::ClockSkew,
        }
    }

    pub(super) fn is_of_network(&self) -> bool {
        !matches!(self.kind, Kind::Clock(_))
    }

    /// Whether both are of the same kind, so that they can have one cause.
    pub(super) fn is_like(&self, other: &Fault) -> bool {
        self.way == other.way && discriminant(&self.kind) == discriminant(&other.kind)
    }

    /// The fault in words, and the remedy.
    pub(super) fn describe(&self, ends: Ends<'_>) -> (String, Remedy) {
        let Ends { own, here, other, there } = ends;
        let (from, to, at) = match self.way {
            Way::Out | Way::Both => (own, other, there),
            Way::Back => (other, own, Some(here)),
        };
        let place = at.map_or("them".to_owned(), |at| format!("{} port {}", at.ip(), at.port()));
        match &self.kind {
            Kind::Closed if self.way == Way::Both => (
                format!(
                    "traffic between {own} and {other} is blocked in both directions; other members reach both"
                ),
                remedy::blocked_both_ways(
                    there.map_or("them".to_owned(), |there| format!("{} and {}", here.ip(), there.ip())),
                ),
            ),
            Kind::Closed => (
                format!("traffic from {from} to {to} is blocked, but the opposite direction works"),
                remedy::blocked("UDP and TCP", place),
            ),
            Kind::Udp => {
                (format!("UDP from {from} to {to} is blocked, but TCP works"), remedy::blocked("UDP", place))
            }
            Kind::Tcp(why) => (
                format!("TCP connections from {from} to {to} fail ({why}), but UDP works"),
                remedy::blocked("TCP", place),
            ),
            Kind::Large => (
                format!("large packets from {from} to {to} are dropped, but small ones arrive"),
                remedy::small_mtu(from),
            ),
            Kind::Loss { lost, of } => {
                (format!("{lost} of {of} packets from {from} to {to} were lost"), remedy::packet_loss())
            }
            Kind::Address { seen } => {
                // A translated port matters only where the address is right.
                let [seen, announced] = if seen.ip().to_canonical() == here.ip().to_canonical() {
                    [seen.to_string(), here.to_string()]
                } else {
                    [seen.ip().to_canonical().to_string(), here.ip().to_string()]
                };
                let receives = if there.is_some() { "receives" } else { "receive" };
                (
                    format!(
                        "{other} {receives} {own}'s packets from {seen}, but {own} advertises {announced}"
                    ),
                    remedy::wrong_address(own, seen),
                )
            }
            Kind::Clock(apart) => {
                (format!("the clocks of {own} and {other} are {apart} s apart"), remedy::clock())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cause_has_one_sentence() {
        for ((small, last, large), unconnected, expected) in [
            ((40, 40, 8), None, None),
            ((38, 40, 8), None, None),
            ((1, 1, 1), None, None),
            ((32, 40, 6), None, Some("8 of 40 packets from a to b were lost")),
            ((32, 40, 6), Some("no answer"), Some("8 of 40 packets from a to b were lost")),
            ((40, 40, 0), None, Some("large packets from a to b are dropped")),
            ((40, 40, 8), Some("i/o timeout"), Some("TCP connections from a to b fail (i/o timeout)")),
            ((0, 0, 0), None, Some("UDP from a to b is blocked")),
            ((0, 0, 0), Some("i/o timeout"), Some("traffic from a to b is blocked")),
        ] {
            let got = Got { small, large, last, from: None };
            let here = SocketAddr::from(([10, 0, 0, 1], 7946));
            let ends = Ends { own: "a", here, other: "b", there: Some(here) };
            let kind = Kind::of(&got, unconnected);
            let told = kind.map(|kind| Fault { way: Way::Out, kind }.describe(ends).0);
            assert_eq!(told.is_some(), expected.is_some(), "{got:?}: {told:?}");
            assert!(told.unwrap_or_default().starts_with(expected.unwrap_or_default()), "{got:?}");
        }
    }
}
