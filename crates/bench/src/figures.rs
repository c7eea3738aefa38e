//! Figures of each run, and their summary over several runs and programs.
//!
//! The code that measures a figure also gives its name and its target.

use crate::cluster::Program;
use serde_json::{Value, json};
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
}

/// Figures of one run of one program, in the order in which they were measured.
#[derive(Debug, Default)]
pub(crate) struct Figures {
    figures: Vec<(String, Unit, Option<Target>, f64)>,
    notes: Vec<String>,
}

impl Figures {
    /// Adds a figure and prints it. The name identifies its row in the summary.
    pub(crate) fn put(&mut self, name: impl Into<String>, unit: Unit, value: f64) {
        let name = name.into();
        eprintln!("  {name}: {}", unit.show(value));
        self.figures.push((name, unit, None, value));
    }

    /// Sets the target of the figure that was added last.
    pub(crate) fn target(&mut self, target: Target) {
        self.figures.last_mut().expect("a target belongs to a figure").2 = Some(target);
    }

    /// Removes all targets, because they do not apply to small clusters.
    pub(crate) fn forget_targets(&mut self) {
        self.figures.iter_mut().for_each(|figure| figure.2 = None);
    }

    /// Adds a remark for the reader, such as a figure that could not be measured and the reason.
    pub(crate) fn note(&mut self, text: impl Into<String>) {
        self.notes.push(text.into());
    }
}

/// One figure, with its values of all runs.
#[derive(Debug)]
struct Row {
    name: String,
    unit: Unit,
    target: Option<Target>,
    /// Values of each program, one for each run.
    values: Vec<Vec<f64>>,
}

/// Figures of one scenario. If a reference (Serf or Consul) takes part, it is the last program, and the others are
/// compared with it.
#[derive(Debug)]
pub(crate) struct Results {
    programs: Vec<String>,
    has_reference: bool,
    rows: Vec<Row>,
    notes: Vec<String>,
}

impl Results {
    /// Creates results without any run.
    pub(crate) fn new(programs: &[Program], has_reference: bool) -> Results {
        let programs = programs.iter().map(|program| program.name.clone()).collect();
        Results { programs, has_reference, rows: Vec::new(), notes: Vec::new() }
    }

    /// Adds a run of the program with this number.
    pub(crate) fn add(&mut self, program: usize, run: Figures) {
        for (name, unit, target, value) in run.figures {
            let place = self.rows.iter().position(|row| row.name == name).unwrap_or_else(|| {
                let values = vec![Vec::new(); self.programs.len()];
                self.rows.push(Row { name, unit, target, values });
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

    /// Whether this program is compared with the reference: there is one, and this is another program.
    fn is_compared(&self, program: usize) -> bool {
        self.has_reference && program + 1 < self.programs.len()
    }

    /// Median of the reference, for a program that is compared with it.
    fn reference(&self, row: &Row, program: usize) -> Option<f64> {
        let theirs = row.values.last().filter(|_| self.is_compared(program))?;
        Some(median(theirs)).filter(|median| !median.is_nan())
    }

    /// Median of a program divided by the reference's; `None` if that is not defined.
    fn ratio(&self, row: &Row, program: usize) -> Option<f64> {
        let ratio = median(&row.values[program]) / self.reference(row, program)?;
        // A figure that results from a subtraction can be negative, and then a ratio means nothing.
        (ratio.is_finite() && ratio >= 0.0 && self.reference(row, program)? > 0.0).then_some(ratio)
    }

    /// Adds claims, a table and notes to the report.
    pub(crate) fn tell(&self, report: &mut Report) {
        for row in &self.rows {
            let measured = self.programs.len() - usize::from(self.has_reference);
            for program in 0..measured {
                if let Some((holds, text)) = self.verdict(row, program) {
                    report.claim(holds, text);
                }
            }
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

    /// Whether a program reaches the target of a figure, with a sentence that says so; `None` without a target or
    /// without values.
    fn verdict(&self, row: &Row, program: usize) -> Option<(bool, String)> {
        let (target, ours) = (row.target?, median(&row.values[program]));
        let (ratio, name) = (self.ratio(row, program), &self.programs[program]);
        let theirs = self.reference(row, program);
        let (holds, wanted) = match target {
            Target::AtMost(most) => (ours <= most * theirs?, format!("at most {}", times(most))),
            Target::AtLeast(least) => (ours >= least * theirs?, format!("at least {}", times(least))),
            Target::Within(most) => (ours <= most, format!("at most {}", row.unit.show(most))),
        };
        let compared = ratio.map_or(String::new(), |ratio| {
            let of = if ratio < 0.99 { " of" } else { "" };
            let mut reference = self.programs[self.programs.len() - 1].clone();
            reference[..1].make_ascii_uppercase();
            format!(", {}{of} {reference}'s", times(ratio))
        });
        let ours = row.unit.show(ours);
        Some((holds, format!("{}: {name} {ours}{compared}; the target is {wanted}", row.name)))
    }

    fn table(&self) -> Table {
        let mut columns = vec!["figure"];
        for (program, name) in self.programs.iter().enumerate() {
            columns.push(name);
            if self.is_compared(program) {
                columns.push("ratio");
            }
        }
        self.rows.iter().fold(Table::new("Medians, with minimum and maximum", columns), |table, row| {
            let mut cells = vec![row.name.clone()];
            for program in 0..self.programs.len() {
                cells.push(row.cell(program));
                if self.is_compared(program) {
                    cells.push(self.ratio(row, program).map_or(NOTHING.to_owned(), times));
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
                let (values, ratio) = (&row.values[program], self.ratio(row, program));
                let reached = self.verdict(row, program).map(|(holds, _)| holds);
                let result =
                    json!({ "median": median(values), "runs": values, "ratio": ratio, "reached": reached });
                (name.clone(), result)
            };
            let programs: serde_json::Map<_, _> = self.programs.iter().enumerate().map(of_program).collect();
            json!({ "figure": row.name, "programs": programs })
        });
        json!({ "figures": rows.collect::<Vec<_>>(), "notes": self.notes })
    }
}

impl Row {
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
        let mut results = Results::new(&programs, true);
        for (program, value) in runs {
            let mut figures = Figures::default();
            figures.put("delivery", Unit::Seconds, *value);
            figures.target(target);
            results.add(*program, figures);
        }
        results
    }

    fn verdicts(results: &Results) -> Vec<bool> {
        results.rows.iter().filter_map(|row| results.verdict(row, 0)).map(|(holds, _)| holds).collect()
    }

    #[test]
    fn a_target_is_a_ratio_of_medians() {
        let runs = [(0, 0.1), (1, 1.0), (0, 0.2), (1, 2.0), (0, 9.0), (1, 8.0)];
        assert_eq!(verdicts(&results(&runs, Target::AtMost(0.1))), [true]);
        assert_eq!(verdicts(&results(&runs, Target::AtMost(0.09))), [false]);
        assert_eq!(verdicts(&results(&runs, Target::AtLeast(0.11))), [false]);
        assert_eq!(verdicts(&results(&runs, Target::Within(0.2))), [true]);
        assert_eq!(verdicts(&results(&[(0, 0.0), (1, 0.0)], Target::AtMost(1.0))), [true]);
    }

    #[test]
    fn without_serf_only_plain_limits_are_judged() {
        assert!(verdicts(&results(&[(0, 0.1)], Target::AtMost(1.0))).is_empty());
        assert_eq!(verdicts(&results(&[(0, 0.1)], Target::Within(0.01))), [false]);
    }

    #[test]
    fn ratios_are_for_people() {
        assert_eq!([1.0 / 40.0, 0.8, 0.9996, 3.1].map(times), ["1/40", "1/1.25", "1 ×", "3.1 ×"]);
        assert_eq!(Unit::Bytes.show(15.2 * 1024.0 * 1024.0), "15.2 MiB");
    }
}
