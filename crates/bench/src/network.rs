//! A separate network for one cluster, in which packets can be counted, dropped and delayed.
//!
//! It is a network namespace with a loopback interface. RPC (port 7373) is the traffic of this program itself, so it is
//! not counted, dropped or delayed.

use crate::delay::{self, Delay};
use nix::sched::{CloneFlags, unshare};
use std::fs;
use std::io::Write;
use std::net::IpAddr;
use std::ops::Sub;
use std::process::{Command, Stdio};
use std::time::Duration;

/// Counters for all traffic between the agents, whatever protocol they use.
const RULES: &str = "
table inet bench {
    counter datagrams { }
    counter streams { }
    chain sent {
        type filter hook output priority 0;
        tcp dport 7373 accept
        tcp sport 7373 accept
        meta l4proto udp counter name datagrams
        meta l4proto tcp counter name streams
    }
}";

/// Network of this program and of all programs that it starts from now on.
pub struct Network {
    /// Reason why the network is that of the host, if it is.
    shared: Option<String>,
}

/// Traffic since the network was created.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Traffic {
    pub(crate) datagrams: f64,
    /// Bytes of datagrams, with their IP headers.
    pub(crate) datagram_bytes: f64,
    /// Bytes of TCP, with all headers.
    pub(crate) stream_bytes: f64,
}

impl Traffic {
    /// Bytes of datagrams and of TCP.
    pub(crate) fn bytes(&self) -> f64 {
        self.datagram_bytes + self.stream_bytes
    }
}

impl Sub for Traffic {
    type Output = Traffic;

    fn sub(self, other: Traffic) -> Traffic {
        Traffic {
            datagrams: self.datagrams - other.datagrams,
            datagram_bytes: self.datagram_bytes - other.datagram_bytes,
            stream_bytes: self.stream_bytes - other.stream_bytes,
        }
    }
}

impl Network {
    /// Moves this program into a new network, which ends with the last process in it. Without the necessary rights the
    /// program stays in the host's network, and nothing can be counted.
    #[expect(clippy::new_without_default, reason = "it changes the calling thread")]
    pub fn new() -> Network {
        let made = unshare(CloneFlags::CLONE_NEWNET)
            .map_err(|error| format!("cannot create a network namespace ({error}); run as root"))
            .and_then(|()| run("ip", &["link", "set", "lo", "up"], ""));
        Network { shared: made.err() }
    }

    /// Starts the counters. `Err` is the reason why that is impossible.
    pub(crate) fn count(&self) -> Result<(), String> {
        self.rule(RULES)
    }

    /// Drops this percentage of all packets.
    pub(crate) fn lose(&self, percent: u32) -> Result<(), String> {
        self.rule(&format!(
            "table inet loss {{
                chain received {{
                    type filter hook input priority 0;
                    tcp dport 7373 accept
                    tcp sport 7373 accept
                    numgen random mod 100 < {percent} drop
                }}
            }}"
        ))
    }

    /// Drops all packets from and to this address.
    pub(crate) fn cut_off(&self, ip: IpAddr) -> Result<(), String> {
        self.rule(&format!(
            "table inet cut {{
                chain received {{
                    type filter hook input priority 0;
                    tcp dport 7373 accept
                    tcp sport 7373 accept
                    ip saddr {ip} drop
                    ip daddr {ip} drop
                }}
            }}"
        ))
    }

    /// Ends what [`cut_off`](Network::cut_off) began, if anything.
    pub(crate) fn connect_all(&self) -> Result<(), String> {
        // Without the first line there may be no such table.
        self.rule("table inet cut\ndelete table inet cut")
    }

    /// Delays all packets by this time, until the returned value is dropped. A delayed packet is not dropped more often
    /// than others: it continues after the rule that held it back.
    pub fn delay(&self, by: Duration) -> Result<Delay, String> {
        self.is_own()?;
        let delay = Delay::new(by)
            .map_err(|error| format!("cannot receive packets from the kernel's queue: {error}"))?;
        run("iptables-restore", &[], delay::RULES)?;
        Ok(delay)
    }

    /// Traffic since [`Network::count`].
    pub(crate) fn traffic(&self) -> Result<Traffic, String> {
        self.is_own()?;
        let listed = run("nft", &["list", "counters"], "")?;
        let numbers: Vec<f64> = listed.split_whitespace().filter_map(|word| word.parse().ok()).collect();
        let [_, datagram_bytes, _, stream_bytes] = numbers[..] else {
            return Err(format!("unexpected counters from nft: {listed}"));
        };
        let statistics = fs::read_to_string("/proc/thread-self/net/snmp")
            .map_err(|error| format!("read network statistics: {error}"))?;
        Ok(Traffic { datagrams: received(&statistics), datagram_bytes, stream_bytes })
    }

    fn rule(&self, rules: &str) -> Result<(), String> {
        self.is_own()?;
        run("nft", &["-f", "-"], rules).map(drop)
    }

    pub(crate) fn is_own(&self) -> Result<(), String> {
        self.shared.clone().map_or(Ok(()), Err)
    }
}

/// Number of datagrams that arrived, even if no process read them. They are counted on arrival, because the kernel can
/// send several of the same length as one.
fn received(statistics: &str) -> f64 {
    let mut lines = statistics.lines().filter_map(|line| line.strip_prefix("Udp: "));
    let (names, values) = (lines.next().unwrap_or_default(), lines.next().unwrap_or_default());
    names
        .split_whitespace()
        .zip(values.split_whitespace())
        .filter(|(name, _)| ["InDatagrams", "NoPorts", "InErrors"].contains(name))
        .filter_map(|(_, value)| value.parse::<f64>().ok())
        .sum()
}

/// Number of datagrams for which a socket in this thread's network had no room.
pub(crate) fn dropped_datagrams(ip: IpAddr, port: u16) -> Result<u64, String> {
    let IpAddr::V4(ip) = ip else { return Err(format!("{ip} is not an IPv4 address")) };
    let local = format!(": {:08X}:{port:04X} ", u32::from_ne_bytes(ip.octets()));

    let table = fs::read_to_string("/proc/thread-self/net/udp")
        .map_err(|error| format!("read the table of UDP sockets: {error}"))?;
    let socket = table.lines().find(|line| line.contains(&local));
    let drops = socket.and_then(|line| line.split_whitespace().next_back()?.parse().ok());
    drops.ok_or_else(|| format!("no UDP socket is bound to {ip}:{port}"))
}

/// Runs a program and returns what it prints. `Err` says why it failed.
pub(crate) fn run(program: &str, arguments: &[&str], input: &str) -> Result<String, String> {
    let failed = |why: String| format!("{program} {}: {why}", arguments.join(" "));
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(|error| failed(error.to_string()))?;
    let mut stdin = child.stdin.take().expect("it is piped");
    stdin.write_all(input.as_bytes()).map_err(|error| failed(error.to_string()))?;
    drop(stdin);
    let output = child.wait_with_output().map_err(|error| failed(error.to_string()))?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(failed(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn datagrams_are_counted_on_arrival() {
        let statistics = "Tcp: InSegs\nTcp: 9\nUdp: InDatagrams NoPorts InErrors OutDatagrams RcvbufErrors\n\
                          Udp: 100 20 3 7 3\nUdpLite: InDatagrams\nUdpLite: 5\n";
        assert_eq!(received(statistics), 123.0);
    }
}
