//! Rules for every world with leases.
//!
//! The oracle sees claims: a host claims a lease from the moment at which it is told that it holds it, until it has
//! stopped, or until the end that it was told, on its own clock. Nothing else that hosts believe matters.

use std::collections::BTreeMap;

use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

/// Longest time from the end of one holder's work to the next one's beginning, if somebody waits.
pub(super) const HAND_OVER: Duration = Duration::from_millis(200);

/// Result of a check; `Err` says what breaks the rule.
pub(super) type Verdict = Result<(), String>;

/// A host that may do something under a lease.
#[derive(Clone, Debug)]
struct Claim {
    host: usize,
    number: u64,
    until: Instant,
}

#[derive(Debug, Default)]
struct Lease {
    claims: Vec<Claim>,
    numbers: Vec<u64>,
    /// Time at which the last holder gave the lease back while others waited.
    given_back: Option<Instant>,
}

/// Claims so far, and how often each rule was applied.
#[derive(Debug, Default)]
pub(super) struct Oracle {
    leases: BTreeMap<Text, Lease>,
    /// Times that a host has begun the work of the duty.
    begun: u32,
    /// Whether a voter has lost its disk and the time of day. Then numbers may begin anew.
    pub(super) is_number_lost: bool,
    /// The first time that a lease had no quorum behind it.
    pub(super) lapse: Option<(Instant, String)>,
    /// How often each rule was applied.
    pub(super) checked: BTreeMap<&'static str, u64>,
}

impl Oracle {
    pub(super) fn count(&mut self, what: &'static str) {
        *self.checked.entry(what).or_default() += 1;
    }

    pub(super) fn check(
        &mut self,
        rule: &'static str,
        holds: bool,
        what: impl FnOnce() -> String,
    ) -> Verdict {
        self.count(rule);
        if holds { Ok(()) } else { Err(format!("{rule}: {}", what())) }
    }

    /// A host is told that it holds a lease until some time.
    pub(super) fn hold(
        &mut self,
        now: Instant,
        host: usize,
        (name, at_most, number): (&Text, u8, u64),
        until: Instant,
    ) -> Verdict {
        let is_number_lost = self.is_number_lost;
        let lease = self.leases.entry(name.clone()).or_default();
        let known = lease.claims.iter().position(|claim| (claim.host, claim.number) == (host, number));
        let last = lease.numbers.iter().max().copied().unwrap_or(0);
        let is_new = known.is_none();
        let is_number_new = if at_most == 1 { number > last } else { !lease.numbers.contains(&number) };
        let given_back = lease.given_back.take().filter(|_| is_new);
        // A number that begins anew may be one that this host had long ago.
        let ended = !is_number_lost && known.is_some_and(|known| lease.claims[known].until <= now);
        if let Some(known) = known {
            lease.claims[known].until = until;
        } else {
            lease.claims.push(Claim { host, number, until });
            lease.numbers.push(number);
        }
        lease.claims.retain(|claim| claim.until > now);
        let holders = lease.claims.clone();
        self.check("no more holders than allowed", holders.len() <= at_most as usize, || {
            format!("'{name}' allows at most {at_most} holders, but is held by {holders:?}")
        })?;
        self.check("a lease that has ended is not extended", !ended, || format!("{host} extends {number}"))?;
        if is_new && !is_number_lost {
            self.check("numbers grow", is_number_new, || {
                format!("fencing token {number} of '{name}' was issued after {last}")
            })?;
        }
        if let Some(given_back) = given_back {
            let taken = now.since(given_back);
            self.check("a hand-over takes less than 0.2 s", taken < HAND_OVER, || format!("{taken:?}"))?;
        }
        Ok(())
    }

    /// A host begins the work of the duty while these others do it, each with whether the manual excuses that.
    pub(super) fn begin_work(&mut self, host: usize, others: &[(usize, bool)]) -> Verdict {
        self.begun += 1;
        if !others.is_empty() {
            self.count("(excused: frozen, or late while voters may be out of reach)");
        }
        self.check("never two at work", others.iter().all(|(_, is_excused)| *is_excused), || {
            format!("host{host} starts the job while {others:?} still run it")
        })
    }

    /// The world ends with this number of hosts at work. `may_move` says whether more than restarts has happened.
    pub(super) fn end_work(&mut self, working: usize, may_move: bool) -> Verdict {
        self.check("one host is at work after the trouble", working == 1, || {
            format!("{working} hosts run the job")
        })?;
        let begun = self.begun;
        if may_move {
            return Ok(());
        }
        self.check("restarts and reloads move nothing", begun == 1, || {
            format!("the job started {begun} times")
        })
    }

    /// A host stops what it does under a lease, and has stopped at this time.
    pub(super) fn stop(&mut self, at: Instant, host: usize, name: &Text, number: u64) {
        let claims = self.leases.get_mut(name).map(|lease| lease.claims.iter_mut());
        for claim in claims.into_iter().flatten().filter(|claim| (claim.host, claim.number) == (host, number))
        {
            claim.until = claim.until.min(at);
        }
    }

    /// A host gives a lease back while the network is healthy and another one waits.
    pub(super) fn hand_over(&mut self, now: Instant, name: &Text) {
        self.leases.entry(name.clone()).or_default().given_back = Some(now);
    }

    /// The end that a host was told for a lease, or the earlier one of its work.
    pub(super) fn end_of_claim(&self, host: usize, name: &Text, number: u64) -> Option<Instant> {
        let claims = &self.leases.get(name)?.claims;
        claims.iter().find(|claim| (claim.host, claim.number) == (host, number)).map(|claim| claim.until)
    }

    /// Hosts that hold a name now.
    pub(super) fn holders(&self, now: Instant, name: &Text) -> Vec<usize> {
        let claims = self.leases.get(name).map_or_default(|lease| &lease.claims[..]);
        claims.iter().filter(|claim| claim.until > now).map(|claim| claim.host).collect()
    }

    /// The world has been well for the time that it needs.
    pub(super) fn recovered(&mut self, now: Instant, name: &Text) -> Verdict {
        let holders = self.holders(now, name);
        self.check("somebody holds each lease soon after the trouble", !holders.is_empty(), || {
            format!("no host holds '{name}'")
        })?;
        let is_pending = self.leases.get(name).is_some_and(|lease| lease.given_back.is_some());
        self.check("a lease that is given back is taken", !is_pending, || {
            format!("no host acquires '{name}'")
        })
    }

    /// Judges the number of packets that came to and from a voter in this time, in which `held` places were held and
    /// `waiting` wants waited.
    pub(super) fn idle(&mut self, packets: u64, time: Duration, held: usize, waiting: usize) -> Verdict {
        let most = (2.0 * held as f64 + 0.5 * waiting as f64) * time.as_secs_f64() + 4.0;
        self.check("an idle lease costs a voter two packets a second", packets as f64 <= most, || {
            format!("{packets} packets in {time:?} for {held} leases and {waiting} waiting requests")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::ORIGIN + Duration::from_secs(seconds)
    }

    #[test]
    fn broken_rules_are_detected() {
        let (vip, reload) = (Text::from("vip"), Text::from("reload"));
        let mut check = Oracle::default();
        assert_eq!(check.hold(at(1), 0, (&vip, 1, 5), at(6)), Ok(()));
        assert_eq!(check.hold(at(3), 0, (&vip, 1, 5), at(8)), Ok(()));
        assert_eq!(check.hold(at(8), 1, (&vip, 1, 7), at(12)), Ok(()));
        check.stop(at(8), 1, &vip, 7);
        assert_eq!(check.hold(at(9), 0, (&vip, 1, 8), at(14)), Ok(()));
        let two = check.hold(at(13), 1, (&vip, 1, 9), at(18));
        assert!(two.is_err_and(|what| what.starts_with("no more holders")));
        for host in 0..3 {
            assert_eq!(check.hold(at(1), host, (&reload, 3, 9 - host as u64), at(6)), Ok(()));
        }
        assert!(check.hold(at(2), 3, (&reload, 3, 20), at(6)).is_err());

        let mut check = Oracle::default();
        assert_eq!(check.hold(at(1), 0, (&vip, 1, 5), at(6)), Ok(()));
        let late = check.hold(at(6), 0, (&vip, 1, 5), at(12));
        assert!(late.is_err_and(|what| what.starts_with("a lease that has ended")));
        check.stop(at(6), 0, &vip, 5);
        let low = check.hold(at(7), 1, (&vip, 1, 5), at(12));
        assert!(low.is_err_and(|what| what.starts_with("numbers grow")));
        check.stop(at(7), 1, &vip, 5);

        assert!(check.holders(at(8), &vip).is_empty());
        assert!(check.recovered(at(8), &vip).is_err());
        check.hand_over(at(8), &vip);
        let slow = check.hold(at(9), 1, (&vip, 1, 9), at(12));
        assert!(slow.is_err_and(|what| what.starts_with("a hand-over")));
        assert_eq!(check.recovered(at(9), &vip), Ok(()));
        check.hand_over(at(9), &vip);
        assert!(check.recovered(at(9), &vip).is_err_and(|what| what.contains("no host acquires")));

        assert_eq!((check.begin_work(0, &[(1, true)]), check.end_work(1, false)), (Ok(()), Ok(())));
        assert!(check.begin_work(1, &[(0, false)]).is_err());
        assert!(check.end_work(1, false).is_err() && check.end_work(0, true).is_err());

        assert_eq!(check.idle(24, Duration::from_secs(10), 1, 0), Ok(()));
        assert!(check.idle(25, Duration::from_secs(10), 1, 0).is_err());
    }
}
