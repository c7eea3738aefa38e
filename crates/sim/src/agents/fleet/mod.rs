//! A fleet: many whole agents with every feature in use, in three distant zones, of which a few are slow or behind a firewall.
//!
//! `hosts` builds it, and `trials` measures one operation after the other. This file compares the results with their goals.
//! Agents take no CPU time here, so the times are those of the protocols.

mod hosts;
mod trials;

use self::hosts::Fleet;
use crate::report::Table;
use crate::report::numbers::count;
use crate::say;
use crate::seed::Seed;

/// Purpose, in one line.
pub const ABOUT: &str = "measure keys, status, drains and restarts in clusters of up to 1,000 whole agents";

/// By how much a figure may exceed its law of growth. Small fleets differ from seed to seed.
const SLACK: f64 = 1.5;

/// Options.
#[derive(Clone, Debug, clap::Args)]
#[group(id = "fleet")]
pub struct Options {
    /// Comma-separated numbers of hosts, the smallest first
    #[arg(long, alias = "nodes", value_name = "SIZES", value_delimiter = ',', default_value = "10,100,1000")]
    #[arg(value_parser = clap::value_parser!(u32).range(6..))]
    hosts: Vec<u32>,
}

#[derive(Clone, Copy)]
enum Goal {
    /// Seconds, at every size.
    Within(f64),
    /// The seconds grow no faster than the number of hosts.
    Linear,
    /// The count grows no faster than its logarithm.
    Logarithmic,
    /// Per cent, at every size.
    AtMost(f64),
}

/// One figure of one fleet, or what went wrong instead.
struct Measurement {
    name: &'static str,
    goal: Goal,
    result: Result<f64, String>,
}

impl Measurement {
    fn show(&self) -> String {
        self.result.as_ref().map_or("-".to_owned(), |value| self.goal.show(*value))
    }
}

impl Goal {
    fn describe(self) -> String {
        match self {
            Goal::Within(seconds) => format!("within {seconds} s"),
            Goal::Linear => "grows with N".to_owned(),
            Goal::Logarithmic => "grows with log N".to_owned(),
            Goal::AtMost(percent) => format!("at most {percent} %"),
        }
    }

    fn show(self, value: f64) -> String {
        match self {
            Goal::Within(_) | Goal::Linear => format!("{value:.1} s"),
            Goal::Logarithmic => format!("{value:.0}"),
            Goal::AtMost(_) => format!("{value:.1} %"),
        }
    }

    /// The highest value for so many hosts. `smaller` is the size and the value of the fleet before.
    fn limit(self, hosts: u32, smaller: Option<(u32, f64)>) -> Option<f64> {
        match (self, smaller) {
            (Goal::Within(limit) | Goal::AtMost(limit), _) => Some(limit),
            (_, None) => None,
            (Goal::Linear, Some((few, value))) => Some(SLACK * value * f64::from(hosts) / f64::from(few)),
            (Goal::Logarithmic, Some((few, value))) => {
                Some(SLACK * value * f64::from(hosts).log(f64::from(few)))
            }
        }
    }
}

/// Measures a fleet of each size, prints the table, and returns whether every goal is met.
pub fn run(seed: &Seed, options: &Options, is_traced: bool) -> bool {
    let mut columns = Vec::new();
    for &size in &options.hosts {
        let plan = hosts::plan(seed, size);
        match Fleet::form(&plan, is_traced) {
            Ok(fleet) => {
                let mut column = Vec::new();
                // A large fleet takes a long time.
                fleet.measure(|one| {
                    eprintln!("{size} hosts, {}: {}", one.name, one.show());
                    column.push(one);
                });
                columns.push((size, column));
            }
            Err(why) => {
                say::line(format_args!("{size} hosts do not form a cluster: {why}"));
                return false;
            }
        }
    }
    let misses = misses(&columns);
    say::line(table(&columns).text_form());
    for miss in &misses {
        say::line(miss);
    }
    let verdict = if misses.is_empty() { "every goal is met" } else { "some goals are missed" };
    let sizes: Vec<String> = options.hosts.iter().map(u32::to_string).collect();
    say::line(format_args!("{verdict} with {} hosts", sizes.join(", ")));
    misses.is_empty()
}

fn table(columns: &[(u32, Vec<Measurement>)]) -> Table {
    let sizes = columns.iter().map(|(size, _)| format!("{} hosts", count((*size).into())));
    let headings = std::iter::once(String::new()).chain(sizes).chain(["goal".to_owned()]);
    let mut table =
        Table::new("Three zones, 80 ms apart; 2 % of the hosts are slow or take no TCP", headings);
    for (row, Measurement { name, goal, .. }) in columns[0].1.iter().enumerate() {
        let cells = columns.iter().map(|(_, column)| column[row].show());
        table = table.row(std::iter::once((*name).to_owned()).chain(cells).chain([goal.describe()]));
    }
    table
}

fn misses(columns: &[(u32, Vec<Measurement>)]) -> Vec<String> {
    let mut misses = Vec::new();
    for (at, (size, column)) in columns.iter().enumerate() {
        for (row, Measurement { name, goal, result }) in column.iter().enumerate() {
            let smaller = columns[..at].last();
            let smaller = smaller.and_then(|(few, column)| Some((*few, *column[row].result.as_ref().ok()?)));
            match (result, goal.limit(*size, smaller)) {
                (Err(why), _) => misses.push(format!("{size} hosts, {name}: {why}")),
                (Ok(value), Some(limit)) if *value > limit => {
                    let (value, limit) = (goal.show(*value), goal.show(limit));
                    misses.push(format!("{size} hosts, {name}: {value} is more than {limit}"));
                }
                (Ok(_), _) => {}
            }
        }
    }
    misses
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn goals_distinguish_the_laws_of_growth() {
        for (goal, at_1000, is_missed) in [
            (Goal::Within(25.0), 24.0, false),
            (Goal::Within(25.0), 26.0, true),
            (Goal::Linear, 200.0, false),
            (Goal::Linear, 2000.0, true),
            (Goal::Logarithmic, 30.0, false),
            (Goal::Logarithmic, 200.0, true),
        ] {
            let column = |value| vec![Measurement { name: "row", goal, result: Ok(value) }];
            assert_eq!(misses(&[(100, column(20.0)), (1000, column(at_1000))]).len(), usize::from(is_missed));
        }
    }
}
