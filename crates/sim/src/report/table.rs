//! Tables. Cells are texts, and columns of figures are aligned to the right.

use super::text::{padded, width};

/// Rows of cells, with a heading for each column.
#[derive(Debug, Clone)]
pub struct Table {
    pub(super) title: String,
    pub(super) columns: Vec<String>,
    pub(super) rows: Vec<Vec<String>>,
}

impl Table {
    /// Creates a table without rows.
    pub fn new(title: &str, columns: impl IntoIterator<Item = impl Into<String>>) -> Table {
        Table {
            title: title.to_owned(),
            columns: columns.into_iter().map(Into::into).collect(),
            rows: Vec::new(),
        }
    }

    /// Adds a row with a cell for each column. The functions in [`numbers`](super::numbers) format figures for cells.
    #[must_use]
    pub fn row(mut self, cells: impl IntoIterator<Item = impl Into<String>>) -> Table {
        let cells: Vec<String> = cells.into_iter().map(Into::into).collect();
        assert_eq!(cells.len(), self.columns.len(), "a row of {:?} has a cell for each column", self.title);
        self.rows.push(cells);
        self
    }

    /// Whether a column holds only figures.
    pub(super) fn is_numeric(&self, column: usize) -> bool {
        self.rows.iter().all(|row| is_figure(&row[column]))
    }

    pub(crate) fn text_form(&self) -> String {
        let widths: Vec<usize> = (0..self.columns.len())
            .map(|column| {
                let cells = self.rows.iter().map(|row| &row[column]);
                cells.chain([&self.columns[column]]).map(|cell| width(cell)).max().unwrap_or(0)
            })
            .collect();
        let line = |cells: &[String]| {
            let cells: Vec<String> = cells
                .iter()
                .enumerate()
                .map(|(column, cell)| padded(cell, widths[column], self.is_numeric(column)))
                .collect();
            format!("  {}", cells.join("   ").trim_end())
        };
        let rule: Vec<String> = widths.iter().map(|width| "─".repeat(*width)).collect();
        let mut lines = vec![self.title.clone(), line(&self.columns), line(&rule)];
        lines.extend(self.rows.iter().map(|row| line(row)));
        lines.join("\n")
    }
}

/// Whether a cell is a number with its unit, or the sign for a missing one.
fn is_figure(cell: &str) -> bool {
    let number = cell.trim_start_matches(['-', '+', '−', '±', '<', '>', '≤', '≥', '≈', '×', '~', ' ']);
    number.starts_with(|first: char| first.is_ascii_digit()) || ["", "-", "–", "—"].contains(&cell)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_align_with_wide_characters() {
        let table = Table::new("", ["name", "nodes", "note"])
            .row(["東京", "1,858", "a"])
            .row(["Zürich", "–", "a"])
            .row(["e\u{301}te\u{301}", "12 s", "a"]);
        let text = table.text_form();
        let rows: Vec<&str> = text.lines().skip(3).collect();
        assert_eq!(rows.len(), 3);
        for row in rows {
            assert_eq!(width(row), width("  Zürich   1,858   a"), "{text}");
            assert!(row.ends_with('a'));
        }
        assert!(text.contains("Zürich       –   a"), "figures stand at the right: {text}");
    }

    #[test]
    fn column_is_numeric_if_all_cells_are() {
        let table = Table::new("", ["a", "b"]).row(["≈ 3 s", "3"]).row(["-0.5", "three"]);
        assert!(table.is_numeric(0) && !table.is_numeric(1));
    }

    #[test]
    #[should_panic(expected = "a cell for each column")]
    fn row_has_cell_per_column() {
        let _ = Table::new("sizes", ["a", "b"]).row(["1"]);
    }
}
