//! Figures of each run, and their summary over several runs and programs.
//!
//! The code that measures a figure also gives its name and its target.

pub(crate) mod timings;

use crate::cluster::Program;
use serde_json::{Value, json};
use std::ops::Range;
use villein_sim::report::numbers::{NOTHING, number, percent, seconds};
use villein_sim::report::{Bars, Report, Table};
use villein_sim::statistics::median;

/// Unit of a figure, which decides how it is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    Seconds,
    Bytes,
    /// Share of a whole, between 0 and 1.
    Share,
    /// Number of things; the name of the figure says which.
    Count,
}

/// Goal for a figure.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Target {
    /// At most this multiple of the reference's figure in the same run.
    AtMost(f64),
    /// At least this multiple of the reference's figure in the same run.
    AtLeast(f64),
    /// At most this value, whatever the reference's figure is.
    Within(f64),
    /// At most this value, or the benchmark fails. This is for figures that do not depend on the machine's load.
    Budget(f64),
}

/// The targets of a figure, each with the name of its reference. `None` stands for the scenario's first reference.
type Targets = Vec<(Option<&'static str>, Target)>;

/// Figures of one run of one program, in the order in which they were measured.
#[derive(Debug, Default)]
pub(crate) struct Figures {
    figures: Vec<(String, Unit, Targets, f64)>,
    notes: Vec<String>,
}

impl Figures {
    /// Adds a figure and prints it. The name identifies its row in the summary.
    pub(crate) fn put(&mut self, name: impl Into<String>, unit: Unit, value: f64) {
        let name = name.into();
        eprintln!("  {name}: {}", unit.show(value));
        self.figures.push((name, unit, Vec::new(), value));
    }

    /// Gives a target to the figure that was added last. A ratio refers to the scenario's first reference.
    pub(crate) fn target(&mut self, target: Target) {
        self.last_targets().push((None, target));
    }

    /// Gives it a target that refers to another of the scenario's references.
    pub(crate) fn target_against(&mut self, reference: &'static str, target: Target) {
        self.last_targets().push((Some(reference), target));
    }

    fn last_targets(&mut self) -> &mut Targets {
        &mut self.figures.last_mut().expect("a target belongs to a figure").2
    }

    /// Adds the figures and notes of another thread.
    pub(crate) fn append(&mut self, other: Figures) {
        self.figures.extend(other.figures);
        self.notes.extend(other.notes);
    }

    /// Removes all targets, because they do not apply to small clusters.
    pub(crate) fn forget_targets(&mut self) {
        self.figures.iter_mut().for_each(|figure| figure.2.clear());
    }

    /// Adds a note for the reader, such as a figure that could not be measured and the reason.
    pub(crate) fn note(&mut self, text: impl Into<String>) {
        self.notes.push(text.into());
    }
}

/// Prints that something is left out for lack of a program, and returns the same as a note for the report.
pub(crate) fn skipped(what: &str, program: &str) -> String {
    let text = format!("SKIPPED {what}: no {program} binary. See docs/internals/benchmarks.md.");
    eprintln!("{text}");
    text
}

/// One figure, with its values of all runs.
#[derive(Debug)]
struct Row {
    name: String,
    unit: Unit,
    targets: Targets,
    /// Values of each program, one for each run.
    values: Vec<Vec<f64>>,
}

/// Whether a program reaches a target, with a sentence that says so.
struct Verdict {
    target: Target,
    holds: bool,
    text: String,
}

/// Figures of one scenario. The binaries under test come first, and each is compared with all references, which follow.
#[derive(Debug)]
pub(crate) struct Results {
    programs: Vec<String>,
    /// Number of binaries under test.
    tested: usize,
    /// Name of the scenario's first reference, even if it is missing: its targets must not pass to the next one.
    first_reference: Option<&'static str>,
    rows: Vec<Row>,
    notes: Vec<String>,
}

impl Results {
    /// Creates results without any run.
    pub(crate) fn new(
        programs: &[Program],
        tested: usize,
        references: &[&'static str],
        notes: Vec<String>,
    ) -> Results {
        let programs = programs.iter().map(|program| program.name.clone()).collect();
        Results { programs, tested, first_reference: references.first().copied(), rows: Vec::new(), notes }
    }

    /// Adds a run of the program with this number.
    pub(crate) fn add(&mut self, program: usize, run: Figures) {
        for (name, unit, targets, value) in run.figures {
            let place = self.rows.iter().position(|row| row.name == name).unwrap_or_else(|| {
                let values = vec![Vec::new(); self.programs.len()];
                self.rows.push(Row { name, unit, targets, values });
                self.rows.len() - 1
            });
            self.rows[place].values[program].push(value);
        }
        for note in run.notes {
            let note = format!("{}: {note}", self.programs[program]);
            if !self.notes.contains(&note) {
                self.notes.push(note);
            }
        }
    }

    /// Numbers of the programs that this one is compared with. A reference is compared with none.
    fn references(&self, program: usize) -> Range<usize> {
        if program < self.tested { self.tested..self.programs.len() } else { 0..0 }
    }

    /// Number of the reference with this name, or of the scenario's first; `None` if it does not take part.
    fn reference(&self, program: usize, name: Option<&str>) -> Option<usize> {
        let name = name.or(self.first_reference)?;
        self.references(program).find(|reference| self.programs[*reference] == name)
    }

    /// The verdicts on all binaries under test.
    fn claims(&self) -> impl Iterator<Item = Verdict> {
        self.rows.iter().flat_map(|row| (0..self.tested).flat_map(|program| self.verdicts(row, program)))
    }

    /// A sentence for each budget that is exceeded.
    pub(crate) fn over_budget(&self) -> impl Iterator<Item = String> {
        let missed = self.claims().filter(|claim| !claim.holds);
        missed.filter(|claim| matches!(claim.target, Target::Budget(_))).map(|claim| claim.text)
    }

    /// Adds claims, a table and notes to the report.
    pub(crate) fn add_to(&self, report: &mut Report) {
        for claim in self.claims() {
            report.claim(claim.holds, claim.text);
        }
        if !self.rows.is_empty() {
            report.table(self.table());
        }
        for note in &self.notes {
            report.note(note);
        }
    }

    /// Adds the same figures to the report as bars, one chart for each unit.
    pub(crate) fn draw(&self, report: &mut Report) {
        for unit in [Unit::Seconds, Unit::Bytes, Unit::Share, Unit::Count] {
            if let Some(bars) = self.bars(unit) {
                report.plot(bars);
            }
        }
    }

    /// The verdicts on those targets of a figure that can be judged.
    fn verdicts(&self, row: &Row, program: usize) -> impl Iterator<Item = Verdict> {
        row.targets.iter().filter_map(move |(name, target)| {
            self.verdict(row, program, self.reference(program, *name), *target)
        })
    }

    /// Returns `None` if the values that the target needs are missing.
    fn verdict(
        &self,
        row: &Row,
        program: usize,
        reference: Option<usize>,
        target: Target,
    ) -> Option<Verdict> {
        let (ours, theirs) = (row.median(program)?, reference.and_then(|reference| row.median(reference)));
        let (holds, wanted) = match target {
            Target::AtMost(most) => (ours <= most * theirs?, format!("target is at most {}", times(most))),
            Target::AtLeast(least) => {
                (ours >= least * theirs?, format!("target is at least {}", times(least)))
            }
            Target::Within(most) => (ours <= most, format!("target is at most {}", row.unit.show(most))),
            Target::Budget(most) => {
                (ours <= most, format!("budget is {} ({} used)", row.unit.show(most), percent(ours / most)))
            }
        };
        let compared = reference.and_then(|reference| {
            let ratio = row.ratio(program, reference)?;
            let of = if ratio < 0.99 { " of" } else { "" };
            Some(format!(", {}{of} {}'s", times(ratio), self.programs[reference]))
        });
        let (name, ours, compared) =
            (&self.programs[program], row.unit.show(ours), compared.unwrap_or_default());
        Some(Verdict { target, holds, text: format!("{}: {name} {ours}{compared}; the {wanted}", row.name) })
    }

    fn table(&self) -> Table {
        let mut columns = vec!["figure".to_owned()];
        for (program, name) in self.programs.iter().enumerate() {
            columns.push(name.clone());
            columns.extend(self.references(program).map(|other| format!("vs {}", self.programs[other])));
        }
        let columns = columns.iter().map(String::as_str);
        self.rows.iter().fold(Table::new("Medians, with minimum and maximum", columns), |table, row| {
            let mut cells = vec![row.name.clone()];
            for program in 0..self.programs.len() {
                cells.push(row.cell(program));
                for reference in self.references(program) {
                    cells.push(row.ratio(program, reference).map_or(NOTHING.to_owned(), times));
                }
            }
            table.row(cells)
        })
    }

    fn bars(&self, unit: Unit) -> Option<Bars> {
        let rows: Vec<&Row> = self.rows.iter().filter(|row| row.unit == unit).collect();
        let what = match unit {
            Unit::Seconds => "seconds",
            Unit::Bytes => "bytes",
            Unit::Share => "share",
            Unit::Count => "number",
        };
        let title = format!("Medians: {what}");
        let bars = Bars::new(&title, what, rows.iter().map(|row| row.name.as_str()));
        let bars = if unit == Unit::Share { bars } else { bars.log() };
        let series = |bars: Bars, (program, name): (usize, &String)| {
            bars.series(name, rows.iter().map(|row| median(&row.values[program])))
        };
        (!rows.is_empty()).then(|| self.programs.iter().enumerate().fold(bars, series))
    }

    /// All figures for other programs: seconds, bytes, shares and counts of each run as plain numbers.
    pub(crate) fn json(&self) -> Value {
        let rows = self.rows.iter().map(|row| {
            let of_program = |(program, name): (usize, &String)| {
                let values = &row.values[program];
                let ratio = self.reference(program, None).and_then(|first| row.ratio(program, first));
                let to = |other: usize| (self.programs[other].clone(), json!(row.ratio(program, other)));
                let ratios: serde_json::Map<_, _> = self.references(program).map(to).collect();
                let reached = self.verdicts(row, program).map(|verdict| verdict.holds).reduce(|a, b| a && b);
                let result = json!({
                    "median": median(values), "runs": values, "ratio": ratio, "ratios": ratios, "reached": reached,
                });
                (name.clone(), result)
            };
            let programs: serde_json::Map<_, _> = self.programs.iter().enumerate().map(of_program).collect();
            json!({ "figure": row.name, "programs": programs })
        });
        json!({ "figures": rows.collect::<Vec<_>>(), "notes": self.notes })
    }
}

impl Row {
    fn median(&self, program: usize) -> Option<f64> {
        Some(median(&self.values[program])).filter(|median| !median.is_nan())
    }

    /// Median of a program divided by that of a reference; `None` if that is not defined.
    fn ratio(&self, program: usize, reference: usize) -> Option<f64> {
        let (ours, theirs) = (self.median(program)?, self.median(reference)?);
        // A figure that results from a subtraction can be negative, and then a ratio means nothing.
        (ours.is_finite() && ours >= 0.0 && theirs > 0.0).then(|| ours / theirs)
    }

    fn cell(&self, program: usize) -> String {
        let values = &self.values[program];
        let of = |choose: fn(f64, f64) -> f64| {
            self.unit.show(values.iter().copied().reduce(choose).unwrap_or(f64::NAN))
        };
        let middle = self.unit.show(median(values));
        if values.len() > 1 { format!("{middle} ({} – {})", of(f64::min), of(f64::max)) } else { middle }
    }
}

impl Unit {
    fn show(self, value: f64) -> String {
        match self {
            Unit::Seconds => seconds(value),
            Unit::Share => percent(value),
            Unit::Count => number(value),
            Unit::Bytes if value.abs() >= 1024.0 * 1024.0 => {
                format!("{} MiB", number(value / 1024.0 / 1024.0))
            }
            Unit::Bytes if value.abs() >= 10.0 * 1024.0 => format!("{} KiB", number(value / 1024.0)),
            Unit::Bytes => format!("{} B", number(value)),
        }
    }
}

/// Formats a ratio as people write it: `1/40`, `3.1 ×`
fn times(ratio: f64) -> String {
    if ratio > 0.0 && ratio < 0.99 {
        format!("1/{}", number(1.0 / ratio))
    } else {
        format!("{} ×", number(ratio))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn results(runs: &[(usize, f64)], target: Target) -> Results {
        let programs = ["villein", "serf"].map(|name| Program { name: name.to_owned(), path: name.into() });
        let mut results = Results::new(&programs, 1, &["serf"], Vec::new());
        for (program, value) in runs {
            let mut figures = Figures::default();
            figures.put("delivery", Unit::Seconds, *value);
            figures.target(target);
            results.add(*program, figures);
        }
        results
    }

    fn verdicts(results: &Results) -> Vec<bool> {
        results.claims().map(|claim| claim.holds).collect()
    }

    #[test]
    fn target_is_ratio_of_medians() {
        let runs = [(0, 0.1), (1, 1.0), (0, 0.2), (1, 2.0), (0, 9.0), (1, 8.0)];
        assert_eq!(verdicts(&results(&runs, Target::AtMost(0.1))), [true]);
        assert_eq!(verdicts(&results(&runs, Target::AtMost(0.09))), [false]);
        assert_eq!(verdicts(&results(&runs, Target::AtLeast(0.11))), [false]);
        assert_eq!(verdicts(&results(&runs, Target::Within(0.2))), [true]);
        assert_eq!(verdicts(&results(&[(0, 0.0), (1, 0.0)], Target::AtMost(1.0))), [true]);
    }

    #[test]
    fn without_serf_only_absolute_limits_apply() {
        assert!(verdicts(&results(&[(0, 0.1)], Target::AtMost(1.0))).is_empty());
        assert_eq!(verdicts(&results(&[(0, 0.1)], Target::Within(0.01))), [false]);
    }

    #[test]
    fn each_target_keeps_its_reference() {
        let judge = |values: &[(&str, f64)]| {
            let program = |(name, _): &(&str, f64)| Program { name: (*name).to_owned(), path: name.into() };
            let programs: Vec<Program> = values.iter().map(program).collect();
            let mut results = Results::new(&programs, 1, &["serf", "baseline"], Vec::new());
            for (program, (_, value)) in values.iter().enumerate() {
                let mut figures = Figures::default();
                figures.put("delivery", Unit::Seconds, *value);
                figures.target(Target::AtMost(0.1));
                figures.target_against("baseline", Target::AtMost(1.0));
                results.add(program, figures);
            }
            verdicts(&results)
        };
        assert_eq!(judge(&[("villein", 2.0), ("serf", 30.0), ("baseline", 1.0)]), [true, false]);
        assert_eq!(judge(&[("villein", 2.0), ("baseline", 3.0)]), [true]);
    }

    #[test]
    fn only_exceeded_budget_fails() {
        let failures = |target| results(&[(0, 2.0), (1, 9.0)], target).over_budget().count();
        assert_eq!([Target::Budget(1.0), Target::Budget(2.0), Target::Within(1.0)].map(failures), [1, 0, 0]);
    }

    #[test]
    fn ratios_are_readable() {
        assert_eq!([1.0 / 40.0, 0.8, 0.9996, 3.1].map(times), ["1/40", "1/1.25", "1 ×", "3.1 ×"]);
        assert_eq!(Unit::Bytes.show(15.2 * 1024.0 * 1024.0), "15.2 MiB");
    }
}
