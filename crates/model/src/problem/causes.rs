//! Which problems only follow from another one. People see those folded under their cause, and programs get every entry.

use std::collections::BTreeMap;

use super::row::Cause;
use super::{Code, Problem, Severity};
use villein_core::text::Text;

/// For each problem with its hosts, the index of its cause. A cause has none itself.
pub fn of<'a>(problems: impl Iterator<Item = (&'a [Text], &'a Problem)>) -> Vec<Option<usize>> {
    let all: Vec<(&[Text], &Problem)> = problems.collect();

    // The first critical problem with each code, and the first fault with each code on each host.
    let mut index = BTreeMap::<(Code, Option<&Text>), usize>::new();
    for (at, (hosts, problem)) in all.iter().enumerate().filter(|(_, (_, problem))| problem.is_fault()) {
        if problem.severity == Severity::Critical {
            index.entry((problem.code, None)).or_insert(at);
        }
        for host in *hosts {
            index.entry((problem.code, Some(host))).or_insert(at);
        }
    }

    let find = |cause: Cause, hosts: &'a [Text]| match cause {
        Cause::Anywhere(code) => index.get(&(code, None)).copied(),
        Cause::SameHost(code) => {
            let first = index.get(&(code, Some(hosts.first()?)))?;
            hosts.iter().all(|host| index.contains_key(&(code, Some(host)))).then_some(*first)
        }
    };
    let direct: Vec<Option<usize>> = all
        .iter()
        .map(|(hosts, problem)| problem.possible_causes().find_map(|cause| find(cause, hosts)))
        .collect();

    // The table has no cycles, so each chain ends.
    direct.iter().map(|cause| std::iter::successors(*cause, |at| direct[*at]).last()).collect()
}
