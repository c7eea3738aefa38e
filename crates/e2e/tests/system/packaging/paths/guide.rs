//! A page that a test works through. The test fails unless it has taken each of the page's commands.

use crate::packaging::console::{Step, blocks, page, steps};
use std::collections::VecDeque;

pub(super) struct Guide {
    path: &'static str,
    text: String,
    steps: VecDeque<Step>,
}

impl Guide {
    /// Reads a page below `docs`, with the reader's own values in place of the examples.
    pub(super) fn open(path: &'static str, replacements: &[(&str, &str)]) -> Guide {
        let original = page(&format!("docs/{path}"));
        let text = replacements.iter().fold(original, |text, (example, own)| text.replace(example, own));
        let steps = blocks(&text, "console").into_iter().flat_map(steps).collect();
        Guide { path, text, steps }
    }

    /// Takes the next command, which must contain `expected`.
    #[track_caller]
    pub(super) fn next(&mut self, expected: &str) -> Step {
        let step = self.steps.pop_front().unwrap_or_else(|| panic!("{} lacks `{expected}`", self.path));
        assert!(step.command.contains(expected), "{} has `{}` for `{expected}`", self.path, step.command);
        step
    }

    /// The fenced blocks in this language, of which the page must have `N`.
    #[track_caller]
    pub(super) fn blocks<const N: usize>(&self, language: &str) -> [String; N] {
        let all: Vec<String> = blocks(&self.text, language).into_iter().map(str::to_owned).collect();
        all.try_into().unwrap_or_else(|_| panic!("each {language} block of {} needs a test", self.path))
    }

    /// The first code span in the prose that begins with `start`: a command, a path or a name.
    #[track_caller]
    pub(super) fn span(&self, start: &str) -> String {
        let prose = self.text.split("```").step_by(2);
        let mut spans = prose.flat_map(|part| part.split('`').skip(1).step_by(2));
        let found = spans.find(|span| span.starts_with(start));
        found.unwrap_or_else(|| panic!("{} lacks `{start}`", self.path)).to_owned()
    }

    /// The cells of the table that has this first heading, without backticks.
    #[track_caller]
    pub(super) fn table(&self, heading: &str) -> Vec<Vec<String>> {
        let (_, rest) = self.text.split_once(&format!("\n| {heading} |")).expect("the page has the table");
        let cells =
            |row: &str| row.trim_matches('|').split('|').map(|cell| cell.trim().replace('`', "")).collect();
        rest.lines().skip(2).take_while(|line| line.starts_with('|')).map(cells).collect()
    }

    #[track_caller]
    pub(super) fn finish(self) {
        let rest: Vec<String> = self.steps.into_iter().map(|step| step.command).collect();
        assert!(rest.is_empty(), "never run in {}: {rest:?}", self.path);
    }
}
