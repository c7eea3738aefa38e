//! Many small worlds whose hosts run the production `Link`, `Leases` and `Replica`, while the voters change and much goes
//! wrong. `rules` has what always holds, `settling` what holds once the faults are over, and `partial` what holds
//! while one host is half broken.

/// Defines an enum with a list of its variants, so that a campaign can tell which never came up.
macro_rules! listed {
    ($(#[$doc:meta])* enum $name:ident { $($variant:ident,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(super) enum $name { $($variant,)* }

        impl $name {
            pub(super) const ALL: &[$name] = &[$($name::$variant,)*];
        }
    };
}

mod address;
mod agent;
mod clients;
mod disk;
mod faults;
pub mod history;
mod holder;
mod operator;
mod partial;
mod replica;
mod restore;
mod rules;
mod settling;
mod world;

use crate::campaign::{self, Verdict};
use crate::report::numbers::{count, seconds};
use crate::say;
use crate::seed::Seed;
use faults::Fault;
use rules::Check;
pub(crate) use rules::describe;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use world::{Options, Outcome, simulate};

/// Purpose, in one line.
pub const ABOUT: &str = "check managed voters, keys and sessions in many small clusters with injected faults";

/// Number of worlds from which on a campaign fails if a fault, a rule or a situation never came up.
const WHOLE: u64 = 400;

/// The same for the replacement of an absent voter, which only one random world in 500 reaches. A test aims at it.
const LONG: u64 = 10_000;

/// Runs a campaign of so many worlds without the named faults, and returns whether every rule held in every world.
pub fn run(seed: &Seed, worlds: u64, without: &[String], is_traced: bool) -> Result<bool, String> {
    let faults = without.iter().map(|name| parse(name)).collect::<Result<_, _>>()?;
    let options = Options { without: faults, is_traced, ..Options::default() };
    let (outcomes, failures) = (Mutex::new(Vec::new()), AtomicU64::new(0));
    campaign::run(seed, worlds, is_traced, |seed| {
        let outcome = simulate(&seed, &options);
        let broken = outcome.broken.clone();
        outcomes.lock().expect("no thread panics while holding it").push(outcome);
        let mut failure = broken?;

        let mut without = options.without.clone();
        if failures.fetch_add(1, Ordering::Relaxed) < campaign::FAILURES_SHRUNK && !is_traced {
            let fails = |without: &[Fault]| {
                simulate(&seed, &Options { without: without.to_vec(), ..Options::default() }).broken
            };
            without = campaign::needless_faults(Fault::ALL, &without, &mut failure, fails);
        }
        let flag = campaign::without_flag(without.into_iter().map(fault_name));
        Some(format!("{failure}\n    cargo xtask sim store --seeds 1 --seed '{seed}'{flag} --trace"))
    });

    let outcomes = outcomes.into_inner().expect("no thread panicked while holding it");
    Ok(summarize(&outcomes, worlds >= WHOLE && without.is_empty()))
}

fn parse(name: &str) -> Result<Fault, String> {
    let is_meant = |fault: &Fault| format!("{fault:?}").eq_ignore_ascii_case(&name.replace('-', ""));
    Fault::ALL
        .iter()
        .copied()
        .find(is_meant)
        .ok_or_else(|| format!("unknown fault '{name}'; the faults are {}", fault_names().join(", ")))
}

/// The kinds of faults, as `--without` spells them.
pub fn fault_names() -> Vec<String> {
    Fault::ALL.iter().copied().map(fault_name).collect()
}

fn fault_name(fault: Fault) -> String {
    let spell = |(at, letter): (usize, char)| {
        (at > 0 && letter.is_ascii_uppercase())
            .then_some('-')
            .into_iter()
            .chain([letter.to_ascii_lowercase()])
    };
    format!("{fault:?}").char_indices().flat_map(spell).collect()
}

/// Prints the counts, and returns whether the campaign has passed.
fn summarize(outcomes: &[Outcome], needs_coverage: bool) -> bool {
    let mut missing = Vec::new();
    let mut row = |name: String, times: u64, is_due: bool| {
        say::line(format_args!("  {:>9} {name}", count(times)));
        missing.extend((needs_coverage && is_due && times == 0).then_some(name));
    };
    say::line("worlds per injected fault:");
    for fault in Fault::ALL {
        let times = outcomes.iter().filter(|world| world.struck.contains(fault)).count() as u64;
        row(format!("{fault:?}"), times, true);
    }
    say::line("checks per rule, and situations reached:");
    for check in Check::ALL {
        let times = outcomes.iter().filter_map(|world| world.checked.get(check)).sum();
        let is_due = *check != Check::ReplacedAfterAbsence || outcomes.len() as u64 >= LONG;
        row(format!("{check:?}"), times, is_due);
    }
    let failures = outcomes.iter().filter(|world| world.broken.is_some()).count();
    let settled =
        outcomes.iter().filter(|world| world.broken.is_none() && world.checked.contains_key(&Check::Settled));
    let cut_short = outcomes.len() - failures - settled.count();
    say::line(format_args!(
        "{cut_short} worlds ended early, without an eligible host or one that knew the last epoch"
    ));
    if !missing.is_empty() {
        say::line(format_args!("never came up: {}", missing.join(", ")));
    }
    let mut verdict = Verdict::default();
    for world in outcomes {
        verdict.add(world.hosts, world.broken.is_some());
    }
    let verdict = verdict.text("hosts");
    say::line(format_args!(
        "{} of virtual time, {} events, digest {:016x}\n{verdict}",
        seconds(outcomes.iter().map(|world| world.time.as_secs_f64()).sum()),
        count(outcomes.iter().map(|world| world.events).sum()),
        outcomes.iter().fold(0, |digest, world| digest ^ world.digest),
    ));
    failures == 0 && missing.is_empty()
}

#[cfg(test)]
mod tests {
    use super::faults::PlantedBug;
    use super::holder::Workload;
    use super::*;

    /// The options under which the seeds of past failures name the same worlds.
    fn plain() -> Options {
        Options { workload: Some(Workload::Plain), ..Options::default() }
    }

    #[test]
    fn same_seed_gives_same_run() {
        let run = |seed: &str| simulate(&Seed::new(seed), &Options::default());
        let (one, other) = (run("a"), run("b"));
        assert_ne!(one.digest, other.digest);
        assert_eq!((one, other), (run("a"), run("b")));
    }

    /// The two survivors in this world draw the same timeout several times in a row.
    #[test]
    fn crossed_pre_votes_elect_a_leader_on_slow_disks() {
        assert_eq!(simulate(&Seed::new("rowan/6784"), &plain()).broken, None);
    }

    #[test]
    fn world_has_not_settled_while_a_shutdown_waits() {
        assert_eq!(simulate(&Seed::new("osprey-2027/37"), &Options::default()).broken, None);
    }

    #[test]
    fn founder_keeps_its_id_on_a_failing_disk() {
        assert_eq!(simulate(&Seed::new("juniper/4200"), &plain()).broken, None);
    }

    #[test]
    fn difference_is_reported_after_the_seat_is_lost() {
        assert_eq!(simulate(&Seed::new("juniper/3738"), &plain()).broken, None);
    }

    /// Seeds name other worlds whenever the faults change, so these worlds have none but the one under test.
    #[test]
    #[ignore = "slow"]
    fn partial_failures_leave_the_store_working() {
        for (fault, rule) in [
            (Fault::HungDisk, Check::GivesWay),
            (Fault::LostTcp, Check::GivesWay),
            (Fault::CutLink, Check::Served),
            (Fault::SlowSyncs, Check::Elects),
            (Fault::SlowLink, Check::CopyEnds),
            (Fault::Restore, Check::MinorityIsRebuilt),
        ] {
            let options = Options { without: Fault::ALL.into(), partial_failure: Some(fault), ..plain() };
            let outcomes =
                (0..6).map(|seed| simulate(&Seed::new(seed.to_string()), &options)).collect::<Vec<_>>();
            assert_eq!(outcomes.iter().find_map(|outcome| outcome.broken.as_ref()), None, "{fault:?}");
            assert!(outcomes.iter().any(|outcome| outcome.checked.contains_key(&rule)), "{fault:?}");
        }
    }

    #[test]
    #[ignore = "slow"]
    fn absent_voter_is_replaced_without_an_operator() {
        let without = Fault::ALL.iter().copied().filter(|fault| *fault != Fault::Away).collect();
        let options = Options { without, ..plain() };
        let is_reached = (0..1000).any(|seed| {
            let outcome = simulate(&Seed::new(seed.to_string()), &options);
            assert_eq!(outcome.broken, None, "seed {seed}");
            outcome.checked.get(&Check::ReplacedAfterAbsence) > Some(&0)
        });
        assert!(is_reached);
    }

    #[test]
    #[ignore = "slow"]
    fn addresses_and_several_holders_keep_their_rules() {
        for (workload, rule) in
            [(Workload::Address, Check::AddressReturns), (Workload::Slots(2), Check::SeveralHolders)]
        {
            let options = Options { workload: Some(workload), ..Options::default() };
            let outcomes =
                (0..6).map(|seed| simulate(&Seed::new(seed.to_string()), &options)).collect::<Vec<_>>();
            assert_eq!(outcomes.iter().find_map(|outcome| outcome.broken.as_ref()), None, "{workload:?}");
            assert!(outcomes.iter().any(|outcome| outcome.checked.get(&rule) > Some(&0)), "{workload:?}");
        }
    }

    #[test]
    #[ignore = "slow"]
    fn planted_bugs_are_found() {
        for (bug, rule) in [
            (PlantedBug::AcknowledgeBeforeSync, "CommitDurable"),
            (PlantedBug::RenameBeforeSync, "IdentityKept"),
            (PlantedBug::KeepIdAfterWipe, "CommitKept"),
            (PlantedBug::IgnoreEarlierGrants, "OneHolder"),
            (PlantedBug::IgnoreEarlierGrants, "GrantsOutlast"),
            (PlantedBug::UnconfirmedRead, "Linearizable"),
        ] {
            let options = Options { without: vec![Fault::Away], bug: Some(bug), ..plain() };
            let mut broken =
                (0..1000).filter_map(|seed| simulate(&Seed::new(seed.to_string()), &options).broken);
            assert!(broken.any(|what| what.contains(rule)), "{bug:?}");
        }
    }
}
