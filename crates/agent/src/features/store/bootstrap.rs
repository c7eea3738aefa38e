//! Creates the store under `bootstrap_expect`, and says what that waits for (store.md 3).
//!
//! Invariant: only a host at a join address creates it, on its own disk, after all others at those addresses have answered. So
//! two such hosts always ask each other, and a store cannot hide from them while one of them keeps its state.

use super::requests::{Waiter, check_init};
use super::{Store, describe, hosts};
use crate::cx::Cx;
use crate::cx::effect::{Effect, JoinPurpose};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use villein_core::note::Level;
use villein_core::store::{Command, Host};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::text::escape;
use villein_model::text::time::span;

/// Time after an agent's start in which a bootstrap may still wait for hosts that are being provisioned.
const BOOTSTRAP_PATIENCE: Duration = Duration::from_mins(5);

/// Pause between two looks at whether `bootstrap_expect` allows the store to be created.
const BOOTSTRAP_PAUSE: Duration = Duration::from_secs(5);

/// Exists until this host knows of a store.
#[derive(Debug)]
pub(super) struct Bootstrap {
    expected: usize,
    /// `None` during a lookup.
    pub(super) look_at: Option<Instant>,
    /// Since when nothing that this host can see has stood in the way, or since its last attempt.
    ready_since: Option<Instant>,
    pub(super) obstacle: String,
    /// Time by which a normal bootstrap is over. Until then, nobody needs to be notified.
    pub(super) due_at: Instant,
}

impl Bootstrap {
    pub(super) fn new(cx: &Cx<'_>) -> Option<Bootstrap> {
        cx.settings.bootstrap_expect.filter(|_| !knows_of_store(cx)).map(|expected| Bootstrap {
            expected,
            // A host that joins an existing store has done so by then.
            look_at: Some(cx.clock.now + BOOTSTRAP_PAUSE / 2),
            ready_since: None,
            obstacle: "waiting for the join addresses".to_owned(),
            due_at: cx.clock.now + BOOTSTRAP_PATIENCE,
        })
    }

    pub(super) fn note(&mut self, obstacle: String, cx: &mut Cx<'_>) {
        if obstacle != self.obstacle {
            cx.log(Level::Info, "agent", &format!("no store yet: {obstacle}"));
            self.obstacle = obstacle;
        }
    }
}

impl Store {
    pub(super) fn advance_bootstrap(&mut self, cx: &mut Cx<'_>) {
        self.bootstrap.take_if(|_| knows_of_store(cx));
        let Some(bootstrap) = &mut self.bootstrap else { return };
        if bootstrap.look_at.take_if(|at| *at <= cx.clock.now).is_some() {
            let texts = cx.settings.retry_join.iter().map(|text| text.as_str().into()).collect();
            let purpose = JoinPurpose::Bootstrap { draw: self.rng.u64() };
            cx.emit(Effect::Join { purpose, texts, replay: cx.settings.replay_on_join });
        }
    }

    pub(super) fn on_seeds_resolved(&mut self, seeds: &[(Text, Vec<SocketAddr>)], cx: &mut Cx<'_>) {
        let Some(bootstrap) = &mut self.bootstrap else { return };
        let (now, expected, hosts) = (cx.clock.now, bootstrap.expected, hosts(cx));
        bootstrap.look_at = Some(now + BOOTSTRAP_PAUSE);
        let founders = match founders(expected, seeds, &hosts, cx) {
            Ok(founders) => founders,
            Err(obstacle) => {
                bootstrap.ready_since = None;
                return bootstrap.note(obstacle, cx);
            }
        };

        // The last founder may need one look to become ready, and another to notice that its turn has come.
        let all_turns =
            quiet_time(cx).saturating_mul(founders.len() as u32).saturating_add(BOOTSTRAP_PAUSE * 2);
        if bootstrap.ready_since.is_none() {
            bootstrap.due_at = bootstrap.due_at.max(now + all_turns);
            let first = escape::line(founders.first().expect("each join address has a host"));
            let wait = span(quiet_time(cx));
            bootstrap.note(
                format!("{first} will create it, after waiting {wait} for members of an earlier cluster"),
                cx,
            );
        }
        let waited = now.since(*bootstrap.ready_since.get_or_insert(now));

        let Some(rank) = founders.iter().position(|name| **name == *cx.node.name()) else {
            if waited > all_turns {
                bootstrap.note(overdue(&founders, cx), cx);
            }
            return;
        };

        // The others step in if the first cannot vote, or lacks the setting. Attempts that overlap refuse each other.
        if waited >= quiet_time(cx).saturating_mul(rank as u32 + 1) && self.link.is_some() {
            bootstrap.ready_since = Some(now);
            self.begin(Waiter::Bootstrap, Command::Bootstrap { hosts, expected }, cx);
        }
    }
}

/// Time in which the members of an earlier cluster dial a failed member, or a join address, twice.
fn quiet_time(cx: &Cx<'_>) -> Duration {
    cx.settings.retry_interval.max(cx.settings.node.reconnect_interval).saturating_mul(2).max(BOOTSTRAP_PAUSE)
}

/// The obstacle on a host that is no founder, after all founders have had their turn. It cannot see their settings.
fn overdue(founders: &BTreeSet<Text>, cx: &Cx<'_>) -> String {
    let names: Vec<Text> = founders.iter().cloned().collect();
    format!(
        "this host cannot create it, because retry_join lacks its own address {}, and the hosts in that list ({}) have not. \
         Give all hosts the same retry_join and bootstrap_expect, and restart their agents. If both are the same already, run \
         'villein status' on a listed host",
        cx.settings.advertised(),
        describe::names(&names)
    )
}

fn knows_of_store(cx: &Cx<'_>) -> bool {
    cx.voters.store().or(cx.settings.expected_store()).is_some()
}

/// The hosts that may create the store, or what they have to wait for.
fn founders(
    expected: usize,
    seeds: &[(Text, Vec<SocketAddr>)],
    hosts: &[Host],
    cx: &Cx<'_>,
) -> Result<BTreeSet<Text>, String> {
    if cx.node.keyring().is_none() {
        return Err("bootstrap_expect needs an encrypt_key from 'villein keygen' on all hosts".to_owned());
    }
    let founders = match seeds {
        [] if expected > 1 => {
            return Err("bootstrap_expect needs the same retry_join on all hosts".to_owned());
        }
        [] => BTreeSet::from([cx.node.name().into()]),
        _ => hosts_at(seeds, hosts, cx.settings.advertised()).map_err(|missing| {
            format!(
                "waiting for a member at each join address, and there is none at {}",
                describe::names(&missing)
            )
        })?,
    };
    let alive = hosts.iter().filter(|host| host.is_alive).count();
    if alive < expected {
        return Err(format!("waiting for {expected} hosts, with {alive} so far"));
    }
    check_init(cx).map(|()| founders)
}

/// The live members at all join addresses, or else the addresses and names that have none.
fn hosts_at(
    seeds: &[(Text, Vec<SocketAddr>)],
    hosts: &[Host],
    own: SocketAddr,
) -> Result<BTreeSet<Text>, Vec<Text>> {
    let (mut found, mut missing) = (BTreeSet::new(), Vec::new());
    for (text, addresses) in seeds {
        // A name may have both kinds of addresses for one host, which advertises only one.
        let has_own_family = addresses.iter().any(|addr| addr.is_ipv4() == own.is_ipv4());
        missing.extend(addresses.is_empty().then(|| format!("{text} (which does not resolve)").into()));
        for addr in addresses.iter().filter(|addr| !has_own_family || addr.is_ipv4() == own.is_ipv4()) {
            // Debian resolves a host's own name to 127.0.1.1.
            let is_own = addr.ip().is_loopback() && !own.ip().is_loopback() && addr.port() == own.port();
            let addr = if is_own { own } else { *addr };
            match hosts.iter().find(|host| host.is_alive && host.addr == addr) {
                Some(host) => _ = found.insert(host.name.clone()),
                None => missing.push(addr.to_string().into()),
            }
        }
    }
    if missing.is_empty() { Ok(found) } else { Err(missing) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_address_of_a_name_needs_a_live_member() {
        let addr = |ip: &str| SocketAddr::new(ip.parse().expect("it is an address"), 7946);
        let hosts = [("a", "10.0.0.1", true), ("b", "10.0.0.2", true), ("c", "10.0.0.3", false)].map(
            |(name, ip, is_alive)| Host {
                name: name.into(),
                addr: addr(ip),
                zone: Text::default(),
                is_alive,
            },
        );
        let at = |ips: &[&str]| {
            hosts_at(&[("seeds".into(), ips.iter().copied().map(addr).collect())], &hosts, hosts[0].addr)
        };
        assert_eq!(at(&["127.0.1.1", "10.0.0.2", "fd00::2"]), Ok(BTreeSet::from(["a".into(), "b".into()])));
        assert_eq!(at(&["10.0.0.2", "10.0.0.3"]), Err(vec!["10.0.0.3:7946".into()]));
        assert_eq!(at(&["fd00::2"]), Err(vec!["[fd00::2]:7946".into()]));
        assert_eq!(at(&[]), Err(vec!["seeds (which does not resolve)".into()]));
    }
}
