//! Detects that packets cannot be sent, and that the host has another address. If the host has lost the address that the
//! agent is bound to, the agent logs one line instead of one per packet.
//!
//! The driver reports failed sends, never successful ones: a send without a reported failure for [`SEND_SETTLED`] has
//! worked. This file does not judge whether a single peer can be reached. Invariants: as long as packets to a single
//! destination can be sent, nothing is logged; the end of an outage is logged if its beginning was; this file needs no
//! timer.

use crate::cx::Cx;
use crate::cx::effect::ReplyTo;
use std::net::{IpAddr, SocketAddr};
use villein_config::Settings;
use villein_core::command::Command;
use villein_core::note::Level;
use villein_core::time::{Duration, Instant};
use villein_model::text::escape;

/// Time for which all packets must have failed before the log says that none can be sent. This is longer than
/// reconfiguring an interface takes, and shorter than a node goes on sending after it has lost sight of all others.
const MUTE_PATIENCE: Duration = Duration::from_secs(3);

/// Time after which the next failure is logged again, so that an operator who reads the log once a day still sees it.
const MUTE_REMINDER: Duration = Duration::from_secs(3600);

/// Time without a reported failure after which a packet counts as sent. Drivers report failures at once, but a busy
/// driver may have other inputs to report first.
const SEND_SETTLED: Duration = Duration::from_secs(1);

/// Recent results of sending on the gossip socket.
#[derive(Debug)]
pub(crate) struct SendFailures {
    /// Local address, which the host has lost if nothing can be sent.
    from: IpAddr,
    /// The agent's own address. Packets to it stay within the host and say nothing about the network.
    own: SocketAddr,
    /// Packets without a reported failure: when the first was sent, and their number, which is never 0.
    unheard: Option<(Instant, u64)>,
    /// First failure since a packet was last sent successfully.
    failing_since: Option<Instant>,
    logged_at: Option<Instant>,
}

impl SendFailures {
    pub(crate) fn new(settings: &Settings) -> SendFailures {
        let own = settings.advertised();
        let bound = settings.bind_text.parse().map(|bound: SocketAddr| bound.ip());
        SendFailures {
            // An agent that is bound to all addresses sends from the one that it advertises.
            from: bound.ok().filter(|ip| !ip.is_unspecified()).unwrap_or(own.ip()),
            own,
            unheard: None,
            failing_since: None,
            logged_at: None,
        }
    }

    /// Whether nothing can be sent, which the log has told.
    pub(crate) fn cannot_send(&self) -> bool {
        self.logged_at.is_some()
    }

    /// Records that a packet was handed to the driver.
    pub(crate) fn on_sent(&mut self, now: Instant, to: SocketAddr) {
        if to != self.own {
            let (since, count) = self.unheard.unwrap_or((now, 0));
            self.unheard = Some((since, count + 1));
        }
    }

    /// Records that a packet could not be sent, and logs it if that is due.
    pub(crate) fn on_failed(&mut self, to: SocketAddr, why: &str, cx: &mut Cx<'_>) {
        let why = escape::line(why.as_bytes());
        cx.log(Level::Debug, "memberlist", &format!("failed to send to {to}: {why}"));
        if self.is_warning_due(cx.clock.now, to) {
            let text = format!(
                "cannot send packets from {} (last to {to}: {why}): the network may be down, or this host may have \
                 lost the address; if its address has changed permanently, restart the agent",
                self.from
            );
            cx.log(Level::Err, "agent", &text);
        }
    }

    /// Handles the loss of the address that others are told: tells others the new one, or the operator what to do.
    pub(crate) fn on_address_lost(&mut self, lost: IpAddr, now: Option<IpAddr>, cx: &mut Cx<'_>) {
        let Some(now) = now else {
            let text = format!(
                "this host no longer has its advertised address {lost}; if the address returns, the agent goes on; \
                 otherwise restart the agent, after you have corrected any 'bind' or 'advertise' that names the address"
            );
            return cx.log(Level::Warn, "agent", &text);
        };
        self.own.set_ip(now);
        self.from = now;
        cx.log(
            Level::Info,
            "agent",
            &format!("this host's address changed from {lost} to {now}; notifying the cluster"),
        );
        cx.command(ReplyTo::Nobody, Command::Move(now));
    }

    /// Checks whether packets can be sent again. Call this with every input that is not a failure, so that all failures
    /// of earlier packets are known.
    pub(crate) fn poll(&mut self, cx: &mut Cx<'_>) {
        if let Some(since) = self.end_of_outage(cx.clock.now) {
            let seconds = cx.clock.now.since(since).as_secs();
            let text = format!("packets can be sent from {} again, after {seconds} s", self.from);
            cx.log(Level::Info, "agent", &text);
        }
    }

    fn is_warning_due(&mut self, now: Instant, to: SocketAddr) -> bool {
        if to == self.own {
            return false;
        }
        let others = |(since, count): (Instant, u64)| (count > 1).then(|| (since, count - 1));
        self.unheard = self.unheard.and_then(others);
        let since = *self.failing_since.get_or_insert(now);
        let due = self.logged_at.map_or(since + MUTE_PATIENCE, |logged_at| logged_at + MUTE_REMINDER);
        let is_due = self.unheard.is_none() && now >= due;
        if is_due {
            self.logged_at = Some(now);
        }
        is_due
    }

    /// Beginning of the outage that is over now, if its beginning was logged.
    fn end_of_outage(&mut self, now: Instant) -> Option<Instant> {
        self.unheard.take_if(|(since, _)| *since + SEND_SETTLED <= now)?;
        let since = self.failing_since.take();
        self.logged_at.take().and(since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;
    use villein_config::Machine;
    use villein_core::config::Config as NodeConfig;
    use villein_core::member::WireAddr;
    use villein_core::time::Duration;

    fn config() -> Settings {
        let addr = WireAddr::from_ip(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)));
        let machine = Machine { os: "linux".to_owned(), arch: "amd64".to_owned(), cpu_count: 2, pid: 7 };
        Settings::new(NodeConfig::new("alpha".into(), addr, 7946), machine)
    }

    fn peer(number: u8) -> SocketAddr {
        SocketAddr::from(([192, 0, 2, number], 7946))
    }

    fn at(millis: u64) -> Instant {
        Instant::from_nanos(millis * 1_000_000)
    }

    /// Sends to these peers, reports each send as failed, and counts the log lines that are due.
    fn fail(reach: &mut SendFailures, now: Instant, peers: &[SocketAddr]) -> usize {
        for &to in peers {
            reach.on_sent(now, to);
        }
        peers.iter().filter(|&&to| reach.is_warning_due(now, to)).count()
    }

    #[test]
    fn source_address_follows_the_bind_address() {
        let cases = [
            ("192.0.2.1:7946", "192.0.2.1"),
            ("10.0.0.5:7946", "10.0.0.5"),
            ("0.0.0.0:7946", "192.0.2.1"),
            (":7946", "192.0.2.1"),
            ("[::]:7946", "192.0.2.1"),
            ("[2001:db8::1]:7946", "2001:db8::1"),
        ];
        for (bind_text, from) in cases {
            let config = Settings { bind_text: bind_text.to_owned(), ..config() };
            assert_eq!(SendFailures::new(&config).from.to_string(), from, "{bind_text}");
        }
    }

    #[test]
    fn send_outage_is_logged_after_a_delay_then_rarely() {
        let mut reach = SendFailures::new(&config());
        let start = at(500);
        let mut logged = Vec::new();
        for step in 0..72_000_u32 {
            let now = start + Duration::from_millis(100) * step;
            assert_eq!(reach.end_of_outage(now), None);
            if fail(&mut reach, now, &[peer(2), peer(3), peer(2)]) > 0 {
                logged.push(now);
            }
        }
        let first = start + MUTE_PATIENCE;
        assert_eq!(logged, [first, first + MUTE_REMINDER]);
    }

    #[test]
    fn successful_send_ends_the_outage() {
        let mut reach = SendFailures::new(&config());
        assert_eq!(fail(&mut reach, at(0), &[peer(2)]), 0);
        assert_eq!(fail(&mut reach, at(3000), &[peer(2), peer(3)]), 1);
        reach.on_sent(at(4000), peer(2));
        assert_eq!(reach.end_of_outage(at(4999)), None, "it may still fail");
        assert_eq!(reach.end_of_outage(at(5000)), Some(at(0)));
        reach.on_sent(at(5000), peer(2));
        assert_eq!(reach.end_of_outage(at(6000)), None, "it is said once");
        assert_eq!(fail(&mut reach, at(6000), &[peer(2)]), 0, "the next silence begins anew");
        assert_eq!(fail(&mut reach, at(9000), &[peer(2)]), 1);
    }

    #[test]
    fn short_outage_is_not_logged() {
        let mut reach = SendFailures::new(&config());
        for round in 0..100 {
            let start = round * 5000;
            assert_eq!(fail(&mut reach, at(start), &[peer(2)]), 0);
            assert_eq!(fail(&mut reach, at(start + 2900), &[peer(2), peer(3)]), 0);
            reach.on_sent(at(start + 2950), peer(3));
            assert_eq!(fail(&mut reach, at(start + 3000), &[peer(2)]), 0, "another one was just sent");
            assert_eq!(reach.end_of_outage(at(start + 3950)), None);
        }
    }

    #[test]
    fn one_reachable_destination_suppresses_the_warning() {
        let mut reach = SendFailures::new(&config());
        for second in 0..10_000 {
            assert_eq!(reach.end_of_outage(at(second * 1000)), None);
            assert_eq!(fail(&mut reach, at(second * 1000), &[peer(2), peer(3)]), 0, "after {second} s");
            if second % 2 == 0 {
                reach.on_sent(at(second * 1000 + 500), peer(4));
            }
        }
    }

    /// The host reaches itself even if its interface is down, because the interface still has its address.
    #[test]
    fn packets_to_self_are_ignored() {
        let mut reach = SendFailures::new(&config());
        assert_eq!(fail(&mut reach, at(0), &[peer(1), peer(2)]), 0);
        reach.on_sent(at(1000), peer(1));
        assert_eq!(reach.end_of_outage(at(3000)), None);
        assert_eq!(fail(&mut reach, at(3000), &[peer(1)]), 0);
        assert_eq!(fail(&mut reach, at(3000), &[peer(2)]), 1);
        reach.on_sent(at(4000), peer(1));
        assert_eq!(reach.end_of_outage(at(9000)), None);
    }
}
