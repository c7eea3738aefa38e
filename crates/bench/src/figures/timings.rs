//! Shows many times in one table, each beside its strictest target, and finds the rows that miss theirs by most.
//!
//! Invariant: a row that has failed in any run, or that a program lacks, is never shown as a time.

use super::{Results, Row, Target};
use villein_sim::report::numbers::{NOTHING, number, seconds};
use villein_sim::report::{Report, Table};

/// The time of an operation that has failed. It misses every target.
pub(crate) const FAILED: f64 = f64::INFINITY;

/// The time of an operation that an earlier release does not have.
pub(crate) const ABSENT: f64 = f64::NAN;

/// Number of rows in the summary.
const WORST_ROWS: usize = 5;

/// Adds a table with a column for each program that has a row, and the notes.
pub(crate) fn add_table(title: &str, results: &Results, report: &mut Report) {
    let has_rows = |program: &usize| results.rows.iter().any(|row| !row.values[*program].is_empty());
    let programs: Vec<usize> = (0..results.programs.len()).filter(has_rows).collect();

    let mut columns = vec!["row".to_owned()];
    columns.extend(programs.iter().map(|program| results.programs[*program].clone()));
    columns.push("target".to_owned());
    columns.extend(results.programs[..results.tested].iter().map(|name| format!("{name} vs target")));

    let mut table = Table::new(title, columns);
    for row in &results.rows {
        let limit = limit(results, row);
        let mut cells = vec![row.name.clone()];
        cells.extend(programs.iter().map(|program| show_time(row, *program)));
        cells.push(limit.map_or(NOTHING.to_owned(), seconds));
        cells.extend((0..results.tested).map(|program| show_gap(gap(row, program, limit))));
        table = table.row(cells);
    }
    report.table(table);

    for note in &results.notes {
        report.note(note);
    }
}

/// The rows in which a binary under test takes the largest multiple of its target. Failed rows come first.
pub(crate) fn worst_rows(tables: &[(&str, Results)]) -> Table {
    let mut ranked = Vec::new();
    for (title, results) in tables {
        for row in &results.rows {
            let Some(limit) = limit(results, row) else { continue };
            for (program, name) in results.programs[..results.tested].iter().enumerate() {
                let Some(gap) = gap(row, program, Some(limit)) else { continue };
                let cells = [
                    (*title).to_owned(),
                    row.name.clone(),
                    name.clone(),
                    show_time(row, program),
                    seconds(limit),
                    show_gap(Some(gap)),
                ];
                ranked.push((gap, cells));
            }
        }
    }
    ranked.sort_by(|(left, _), (right, _)| right.total_cmp(left));

    let table = Table::new("The worst rows", ["table", "row", "binary", "time", "target", "vs target"]);
    ranked.into_iter().take(WORST_ROWS).fold(table, |table, (_, cells)| table.row(cells))
}

/// The median, or [`FAILED`]. `None` if the program lacks the row.
fn time(row: &Row, program: usize) -> Option<f64> {
    if row.values[program].contains(&FAILED) { Some(FAILED) } else { row.median(program) }
}

/// The shortest time that a target of the row allows. A reference without a time sets none.
fn limit(results: &Results, row: &Row) -> Option<f64> {
    let of_target = |(reference, target): &(Option<&str>, Target)| match *target {
        Target::Within(most) | Target::Budget(most) => Some(most),
        Target::AtMost(share) => Some(share * time(row, results.reference(0, *reference)?)?),
        Target::AtLeast(_) => None,
    };
    row.targets.iter().filter_map(of_target).filter(|limit| limit.is_finite()).reduce(f64::min)
}

/// The program's time as a multiple of the limit.
fn gap(row: &Row, program: usize, limit: Option<f64>) -> Option<f64> {
    Some(time(row, program)? / limit?)
}

fn show_time(row: &Row, program: usize) -> String {
    match time(row, program) {
        Some(time) if time.is_finite() => row.cell(program),
        Some(_) => "failed".to_owned(),
        None if row.values[program].is_empty() => NOTHING.to_owned(),
        None => "absent".to_owned(),
    }
}

fn show_gap(gap: Option<f64>) -> String {
    match gap {
        None => NOTHING.to_owned(),
        Some(gap) if gap <= 1.0 => "✓".to_owned(),
        Some(gap) if gap.is_finite() => format!("✗ {} ×", number(gap)),
        Some(_) => "✗ failed".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::Program;
    use crate::figures::{Figures, Unit};

    /// Each row has the times of Villein, Serf and the baseline, and may take 4 s and half of Serf's time.
    fn results(rows: &[(&str, [f64; 3])]) -> Results {
        let programs =
            ["villein", "serf", "baseline"].map(|name| Program { name: name.to_owned(), path: name.into() });
        let mut results = Results::new(&programs, 1, &["serf", "baseline"], Vec::new());
        for (name, times) in rows {
            for (program, time) in times.iter().enumerate() {
                let mut figures = Figures::default();
                figures.put(*name, Unit::Seconds, *time);
                figures.target(Target::Within(4.0));
                figures.target_against("serf", Target::AtMost(0.5));
                results.add(program, figures);
            }
        }
        results
    }

    /// The rows of the report's only table, with one space between words.
    fn lines(report: &Report) -> Vec<String> {
        let text = report.text_form(200);
        let rows = text.lines().skip_while(|line| !line.contains('─')).skip(1);
        rows.map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
    }

    #[test]
    fn failed_and_absent_rows_have_no_time() {
        let results = results(&[
            ("new", [1.0, 6.0, ABSENT]),
            ("slow", [8.0, FAILED, 9.0]),
            ("flaky", [1.0, 20.0, 1.0]),
            ("flaky", [FAILED, 20.0, 1.0]),
        ]);
        let mut report = Report::new("name", "title");
        add_table("table", &results, &mut report);

        let lines = lines(&report);
        assert_eq!(lines[..2], ["new 1 s 6 s absent 3 s ✓", "slow 8 s failed 9 s 4 s ✗ 2 ×"]);
        assert!(lines[2].starts_with("flaky failed ") && lines[2].ends_with("✗ failed"), "{lines:?}");
    }

    #[test]
    fn worst_rows_are_ranked_by_their_targets_across_tables() {
        let small = results(&[("a", [1.0, 1.0, 1.0]), ("b", [6.0, 20.0, 1.0]), ("c", [1.0, 20.0, 1.0])]);
        let large = results(&[("d", [40.0, 20.0, 1.0]), ("e", [FAILED, 1.0, 1.0]), ("f", [2.0, 20.0, 1.0])]);
        let mut report = Report::new("name", "title");
        report.table(worst_rows(&[("small", small), ("large", large)]));

        let lines = lines(&report);
        let names: Vec<&str> = lines.iter().filter_map(|line| line.split(' ').nth(1)).collect();
        assert_eq!(names, ["e", "d", "a", "b", "f"]);
    }
}
