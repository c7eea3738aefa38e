//! Output for people: colours, and columns that line up with any names.
//!
//! Pipes and files get plain output. Invariant: data from the cluster can never inject terminal control sequences.

use std::io::{self, IsTerminal};

use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};
use villein_model::text::escape;

/// Colour with a meaning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Colour {
    /// Something has failed.
    Bad,
    /// Needs attention.
    Odd,
    /// Past or unimportant.
    Past,
}

/// A terminal that shows the output of a command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Terminal {
    has_colours: bool,
}

impl Terminal {
    /// The terminal on standard output; `None` for a pipe or a file.
    pub(crate) fn of_output() -> Option<Terminal> {
        let is_set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        let is_plain = is_set("NO_COLOR") || Terminal::is_dumb();
        io::stdout().is_terminal().then_some(Terminal { has_colours: !is_plain })
    }

    /// Whether standard output or standard error is a terminal, so that a person will see an error.
    pub(crate) fn is_watched() -> bool {
        io::stdout().is_terminal() || io::stderr().is_terminal()
    }

    /// Aligns columns when there is no terminal.
    pub(crate) const PLAIN: Terminal = Terminal { has_colours: false };

    /// Whether `TERM` is unset or `dumb`.
    pub(crate) fn is_dumb() -> bool {
        std::env::var_os("TERM").is_none_or(|term| term == "dumb")
    }

    /// Width in columns.
    pub(crate) fn width() -> usize {
        rustix::termios::tcgetwinsize(io::stdout())
            .ok()
            .map(|size| size.ws_col.into())
            .filter(|width| *width > 0)
            .unwrap_or(80)
    }

    #[cfg(test)]
    pub(crate) const COLOURED: Terminal = Terminal { has_colours: true };

    /// Height in lines.
    pub(crate) fn rows() -> usize {
        let size = rustix::termios::tcgetwinsize(io::stdout()).map_or(0, |size| size.ws_row);
        // A terminal on a serial line does not know its size.
        if size == 0 { 24 } else { size.into() }
    }

    /// Columns of the terminal on standard error.
    pub(crate) fn columns() -> usize {
        let size = rustix::termios::tcgetwinsize(io::stderr()).map_or(0, |size| size.ws_col);
        if size == 0 { 80 } else { size.into() }
    }

    /// Colours a text.
    pub(crate) fn paint(self, text: &str, colour: Option<Colour>) -> String {
        let code = match colour.filter(|_| self.has_colours) {
            None => return text.to_owned(),
            Some(Colour::Bad) => "1;31",
            Some(Colour::Odd) => "33",
            Some(Colour::Past) => "2",
        };
        format!("\x1b[{code}m{text}\x1b[0m")
    }

    /// Aligns the columns of these rows, each cell with its colour. No newline at the end.
    pub(crate) fn table(self, rows: &[Vec<(String, Option<Colour>)>]) -> String {
        let rows: Vec<Vec<(String, Option<Colour>)>> = rows
            .iter()
            .map(|row| {
                row.iter()
                    .map(|(cell, colour)| (escape::line(cell.as_bytes()).into_owned(), *colour))
                    .collect()
            })
            .collect();
        let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
        let width = |column: usize| {
            let cells = rows.iter().filter_map(|row| row.get(column));
            cells.map(|(cell, _)| cell.width()).max().unwrap_or(0)
        };
        let widths: Vec<usize> = (0..columns).map(width).collect();
        let shown = |row: &Vec<(String, Option<Colour>)>| {
            let mut line = String::new();
            for (column, (cell, colour)) in row.iter().enumerate() {
                line.push_str(&self.paint(cell, *colour));
                if column + 1 < row.len() {
                    line.push_str(&" ".repeat(widths[column] - cell.width() + 2));
                }
            }
            line.trim_end().to_owned()
        };
        rows.iter().map(shown).collect::<Vec<String>>().join("\n")
    }
}

/// Truncates a text to this many columns, with `…` in place of the rest.
pub(crate) fn cut(text: &str, columns: usize) -> String {
    if text.width() <= columns {
        return text.to_owned();
    }
    let mut used = 0;
    let fits = |sign: &char| {
        used += sign.width().unwrap_or(0);
        used < columns
    };
    text.chars().take_while(fits).chain((columns > 0).then_some('…')).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wide_characters_are_measured_and_control_characters_escaped() {
        let row =
            |name: &str, status: &str, colour| vec![(name.to_owned(), None), (status.to_owned(), colour)];
        let rows =
            [row("東京", "alive", None), row("a", "failed", Some(Colour::Bad)), row("\x1b[2J", "x", None)];
        let text = Terminal::COLOURED.table(&rows);
        assert_eq!(text, "東京     alive\na        \x1b[1;31mfailed\x1b[0m\n\\x1b[2J  x");
        assert_eq!(Terminal { has_colours: false }.paint("x", Some(Colour::Bad)), "x");
    }
}
