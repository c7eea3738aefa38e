//! Finds the members that cause a template error, so that one bad tag does not block the whole file.
//!
//! A member is left out only if the template works without it and fails with it. Invariant: the search is bounded, and a
//! template that works for no member is itself at fault.

use super::{Scope, Seen, VARIABLES, values};
use crate::limits::TEMPLATE_STEPS;
use villein_template::{Cause, Fault, Filled, Template, Values};

/// Steps of a template for one member alone, at least, while the members are sought at which it fails.
const TEMPLATE_STEPS_ALONE: u64 = 10_000;

/// Steps of the attempts with several members in that search, together.
const TEMPLATE_SEARCH_STEPS: u64 = 4 * TEMPLATE_STEPS;

/// Further attempts in that search, and the members in all of them together: about a second of work.
const TEMPLATE_TRIALS: (usize, usize) = (64, 100_000);

/// Output of a template, and the places of the members that it lacks, each with its fault.
pub(super) type Outcome = (Filled, Vec<(usize, Fault)>);

/// Renders a template with all members that cause no error.
pub(super) fn fill(template: &Template, members: &[Seen<'_>], scope: &Scope<'_>) -> Result<Outcome, Fault> {
    match fill_once(template, members.to_vec(), scope, TEMPLATE_STEPS) {
        Ok(filled) => Ok((filled, Vec::new())),
        Err(fault) if members.len() < 2 || !may_be_of_a_member(&fault) => Err(fault),
        // A misspelt variable in a branch is not the fault of the members that take it.
        Err(fault)
            if template.undefined(&VARIABLES).is_some_and(|unknown| fault.part.contains(&unknown.part)) =>
        {
            Err(fault)
        }
        Err(fault) => {
            let trials = TEMPLATE_TRIALS.0.min(TEMPLATE_TRIALS.1 / members.len());
            let mut search = Search {
                template,
                members,
                scope,
                trials,
                steps: TEMPLATE_STEPS_ALONE,
                steps_left: TEMPLATE_SEARCH_STEPS,
            };
            search.add_to_the_sound().or_else(|| search.take_one_away(&fault)).ok_or(fault)
        }
    }
}

fn fill_once(
    template: &Template,
    members: Vec<Seen<'_>>,
    scope: &Scope<'_>,
    steps: u64,
) -> Result<Filled, Fault> {
    let result = template.fill(&values(members, scope), steps);
    let suspect = scope.table.as_deref().and_then(Values::suspect);
    result.map_err(|fault| Fault { suspect, ..fault })
}

fn may_be_of_a_member(fault: &Fault) -> bool {
    !matches!(fault.cause, Cause::Text | Cause::Steps)
}

struct Search<'a> {
    template: &'a Template,
    members: &'a [Seen<'a>],
    scope: &'a Scope<'a>,
    /// Attempts with several members that are left.
    trials: usize,
    /// Steps that each of them may take, and that are left for all. An attempt that fails does not report its steps, so each
    /// counts in full, and the allowance grows only as far as the template needs.
    steps: u64,
    steps_left: u64,
}

impl Search<'_> {
    /// Renders the template with the members at these places. `None` if the search must end.
    fn fill(&self, places: &[usize], steps: u64) -> Option<Result<Filled, Fault>> {
        let members = places.iter().map(|&place| self.members[place].clone()).collect();
        Some(fill_once(self.template, members, self.scope, steps))
            .filter(|result| result.as_ref().err().is_none_or(may_be_of_a_member))
    }

    fn trial(&mut self, places: &[usize]) -> Option<Result<Filled, Fault>> {
        self.trials = self.trials.checked_sub(1)?;
        loop {
            self.steps_left = self.steps_left.checked_sub(self.steps)?;
            if let Some(result) = self.fill(places, self.steps) {
                self.trials = self.trials.min((self.steps_left / self.steps) as usize);
                return Some(result);
            }
            self.steps = (self.steps < TEMPLATE_STEPS).then(|| TEMPLATE_STEPS.min(2 * self.steps))?;
        }
    }

    /// Begins with the members for which the template works alone, and adds the others in ever smaller groups: they may
    /// only have lacked another member, such as the database.
    fn add_to_the_sound(&mut self) -> Option<Outcome> {
        let steps = (TEMPLATE_STEPS / self.members.len() as u64).max(TEMPLATE_STEPS_ALONE);
        let (mut kept, mut suspects) = (Vec::new(), Vec::new());
        for place in 0..self.members.len() {
            match self.fill(&[place], steps)? {
                Ok(_) => kept.push(place),
                Err(fault) => suspects.push((place, fault)),
            }
        }
        let mut filled = self.trial(&kept)?.ok().filter(|_| !kept.is_empty())?;
        let (mut groups, mut out) = (vec![&suspects[..]], Vec::<(usize, Fault)>::new());
        while let Some(group) = groups.pop() {
            if self.trials == 0 {
                // Many members may have the same fault, which is proven by now.
                let is_proven = |(_, own): &(usize, Fault)| {
                    out.iter().any(|(_, other)| (own.line, &own.part) == (other.line, &other.part))
                };
                out.extend_from_slice(group.iter().all(is_proven).then_some(group)?);
                continue;
            }
            let mut places: Vec<usize> =
                kept.iter().copied().chain(group.iter().map(|(place, _)| *place)).collect();
            places.sort_unstable();
            match (self.trial(&places)?, group) {
                (Ok(more), _) => (filled, kept) = (more, places),
                (Err(fault), [(place, _)]) => out.push((*place, fault)),
                (Err(_), _) => groups.extend(group.chunks(group.len().div_ceil(2)).rev()),
            }
        }
        Some((filled, out))
    }

    /// For a template that needs several members. If it works without one or without another, neither is to blame.
    fn take_one_away(&mut self, fault: &Fault) -> Option<Outcome> {
        let all = Some(self.members.len()).filter(|all| *all <= self.trials)?;
        let mut found = None;
        for place in 0..all {
            let others: Vec<usize> = (0..all).filter(|other| *other != place).collect();
            if let Ok(filled) = self.trial(&others)?
                && found.replace((filled, vec![(place, fault.clone())])).is_some()
            {
                return None;
            }
        }
        found
    }
}
