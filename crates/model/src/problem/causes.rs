//! Which problems only follow from another one. People see those folded under their cause, and programs get every entry.
//!
//! The `causes` of the [table](super::table) decide. No other code withholds a problem because of another one.
//!
//! Invariant: only a fault is a cause, so an accepted warning silences nothing else.

use std::collections::BTreeMap;

use super::row::Cause;
use super::{Code, Problem, Severity};
use villein_core::text::Text;

/// The direct cause of each problem of a list, by their positions in that list.
#[derive(Debug)]
pub struct Causes(Vec<Option<usize>>);

impl Causes {
    /// Each problem comes with the hosts that have it.
    pub fn new<'a>(problems: impl Iterator<Item = (&'a [Text], &'a Problem)>) -> Causes {
        let all: Vec<(&[Text], &Problem)> = problems.collect();

        let mut index = Index::default();
        for (at, (hosts, problem)) in all.iter().enumerate() {
            if problem.is_fault() {
                index.add(at, hosts, problem);
            }
        }

        Causes(all.iter().map(|(hosts, problem)| index.cause_of(hosts, problem)).collect())
    }

    /// The cause of a problem, then the cause of that cause, and so on. The table has no cycles, so the chain ends.
    pub fn chain(&self, effect: usize) -> impl Iterator<Item = usize> {
        std::iter::successors(self.0[effect], |cause| self.0[*cause])
    }

    /// For each problem, the end of its chain.
    pub fn roots(&self) -> Vec<Option<usize>> {
        (0..self.0.len()).map(|effect| self.chain(effect).last()).collect()
    }
}

/// The position of the first fault with each key.
#[derive(Default)]
struct Index<'a>(BTreeMap<Key<'a>, usize>);

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Key<'a> {
    Critical(Code),
    Host(Code, &'a Text),
    Subject(Code, &'a str),
    HostAndDuty(Code, &'a Text, &'a str),
}

impl<'a> Index<'a> {
    fn add(&mut self, at: usize, hosts: &'a [Text], problem: &'a Problem) {
        let code = problem.code;
        if problem.severity == Severity::Critical {
            self.0.entry(Key::Critical(code)).or_insert(at);
        }
        self.0.entry(Key::Subject(code, &problem.name)).or_insert(at);

        for host in hosts {
            self.0.entry(Key::Host(code, host)).or_insert(at);
            if let Some(duty) = problem.duty() {
                self.0.entry(Key::HostAndDuty(code, host, duty)).or_insert(at);
            }
        }
    }

    fn cause_of(&self, hosts: &'a [Text], effect: &'a Problem) -> Option<usize> {
        effect.row().causes.iter().find_map(|cause| match *cause {
            // These causes are about the voters and the store, and an elected duty needs neither.
            Cause::Anywhere(_) if effect.is_of_elected_duty => None,
            Cause::Anywhere(code) => self.0.get(&Key::Critical(code)).copied(),
            Cause::SameSubject(code) => self.0.get(&Key::Subject(code, &effect.name)).copied(),
            Cause::SameHost(code) => self.first_of_all(hosts.iter().map(|host| Key::Host(code, host))),
            Cause::SameHostAndDuty(code) => {
                let duty = effect.duty()?;
                self.first_of_all(hosts.iter().map(|host| Key::HostAndDuty(code, host, duty)))
            }
        })
    }

    /// The fault with the first key, provided that every key has one.
    fn first_of_all(&self, mut keys: impl Iterator<Item = Key<'a>>) -> Option<usize> {
        let first = *self.0.get(&keys.next()?)?;
        keys.all(|key| self.0.contains_key(&key)).then_some(first)
    }
}
