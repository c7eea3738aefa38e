//! Report of a run: claims, tables, plots and notes, in a terminal and as one page that can be mailed.
//!
//! Decides how results look. The scenario decides what they are and whether a claim holds. Nothing is read from the
//! machine.
//!
//! Invariant: equal reports give equal bytes.

mod axis;
mod bars;
mod canvas;
mod html;
pub mod numbers;
mod plot;
mod table;
mod text;

pub use bars::Bars;
pub use plot::Plot;
pub use table::Table;

use std::fmt::Display;
use std::fs;
use std::path::{Path, PathBuf};

/// Results of one scenario, in the order in which they are added. Claims stand above all others, and notes below.
#[derive(Debug, Clone)]
pub struct Report {
    name: String,
    title: String,
    run: Vec<(&'static str, String)>,
    claims: Vec<Claim>,
    body: Vec<Part>,
    notes: Vec<String>,
}

#[derive(Debug, Clone)]
struct Claim {
    holds: bool,
    text: String,
}

#[derive(Debug, Clone)]
enum Part {
    Text(String),
    Table(Table),
    Picture(Picture),
}

/// Plot or bar chart.
#[derive(Debug, Clone)]
pub enum Picture {
    /// Lines over two axes.
    Plot(Plot),
    /// Bars by category.
    Bars(Bars),
}

impl Report {
    /// Creates an empty report. `name` is the name of its files; `title` is the question that it answers.
    pub fn new(name: &str, title: &str) -> Report {
        Report {
            name: name.to_owned(),
            title: title.to_owned(),
            run: Vec::new(),
            claims: Vec::new(),
            body: Vec::new(),
            notes: Vec::new(),
        }
    }

    /// Adds what is needed to reproduce the results: the command line and the seed. The version is added.
    pub fn ran(&mut self, command: &str, seed: impl Display) {
        self.run = vec![
            ("command", command.to_owned()),
            ("seed", seed.to_string()),
            ("version", env!("CARGO_PKG_VERSION").to_owned()),
        ];
    }

    /// Adds a part of the verdict: a sentence with figures, and whether the run confirms it.
    pub fn claim(&mut self, holds: bool, text: impl Into<String>) {
        self.claims.push(Claim { holds, text: text.into() });
    }

    /// Whether every claim holds.
    pub fn holds(&self) -> bool {
        self.claims.iter().all(|claim| claim.holds)
    }

    /// Adds a paragraph.
    pub fn text(&mut self, text: impl Into<String>) {
        self.body.push(Part::Text(text.into()));
    }

    /// Adds a table.
    pub fn table(&mut self, table: Table) {
        self.body.push(Part::Table(table));
    }

    /// Adds a [`Plot`] or [`Bars`].
    pub fn plot(&mut self, picture: impl Into<Picture>) {
        self.body.push(Part::Picture(picture.into()));
    }

    /// Adds a note below everything else: what a reader should know before relying on a figure.
    pub fn note(&mut self, text: impl Into<String>) {
        self.notes.push(text.into());
    }

    /// Text for a terminal of `width` columns, without line plots. Tables may be wider.
    pub fn text_form(&self, width: usize) -> String {
        let mut parts = vec![format!("{}\n{}", self.title, "═".repeat(text::width(&self.title)))];
        if !self.run.is_empty() {
            parts.push(text::lines(self.run.iter().map(|(what, value)| format!("{what:<8} {value}"))));
        }
        if !self.claims.is_empty() {
            parts.push(text::lines(
                self.claims
                    .iter()
                    .map(|claim| text::hanging(if claim.holds { "✓ " } else { "✗ " }, &claim.text, width)),
            ));
        }
        for part in &self.body {
            match part {
                Part::Text(paragraph) => parts.push(text::hanging("", paragraph, width)),
                Part::Table(table) => parts.push(table.text_form()),
                Part::Picture(Picture::Bars(bars)) => parts.push(bars.text_form(width)),
                // Lines made of characters would hide the details that matter; the page shows them.
                Part::Picture(Picture::Plot(_)) => {}
            }
        }
        parts.extend(self.notes.iter().map(|note| text::hanging("* ", note, width)));
        parts.join("\n\n") + "\n"
    }

    /// The page: a single HTML file that needs no other file.
    pub fn html(&self) -> String {
        html::page(self)
    }

    /// Writes the page `NAME.html` and its pictures `NAME-1.svg` and so on into `dir`, which is created if it does
    /// not exist. Returns the path of the page. `Err` is like `write PATH: permission denied`.
    pub fn save(&self, dir: &Path) -> Result<PathBuf, String> {
        fs::create_dir_all(dir).map_err(|error| format!("create {}: {error}", dir.display()))?;
        for (number, picture) in (1..).zip(self.pictures()) {
            write_whole(&dir.join(format!("{}-{number}.svg", self.name)), &picture.svg())?;
        }
        let page = dir.join(format!("{}.html", self.name));
        write_whole(&page, &self.html())?;
        Ok(page)
    }

    fn pictures(&self) -> impl Iterator<Item = &Picture> {
        self.body.iter().filter_map(|part| match part {
            Part::Picture(picture) => Some(picture),
            Part::Text(_) | Part::Table(_) => None,
        })
    }
}

impl Picture {
    /// SVG text, for a file of its own or as a part of a page.
    pub fn svg(&self) -> String {
        match self {
            Picture::Plot(plot) => plot.svg(),
            Picture::Bars(bars) => bars.svg(),
        }
    }
}

impl From<Plot> for Picture {
    fn from(plot: Plot) -> Picture {
        Picture::Plot(plot)
    }
}

impl From<Bars> for Picture {
    fn from(bars: Bars) -> Picture {
        Picture::Bars(bars)
    }
}

/// Replaces the file in one step, so that a reader of `path` finds either all of `text` or the old content.
fn write_whole(path: &Path, text: &str) -> Result<(), String> {
    let draft = path.with_added_extension("part");
    fs::write(&draft, text).and_then(|()| fs::rename(&draft, path)).map_err(|error| {
        // The draft may not exist. The first error is reported in any case.
        let _ = fs::remove_file(&draft);
        format!("write {}: {error}", path.display())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Report with every kind of part, with `text` wherever a text is allowed.
    fn full_of(text: &str) -> Report {
        let mut report = Report::new("name", text);
        report.ran(text, text);
        report.claim(true, text);
        report.text(text);
        report.table(Table::new(text, [text]).row([text]));
        report.plot(Plot::new(text, text, text).line(text, [(0.0, 1.0)]).reference(text, [(1.0, 2.0)]));
        report.plot(Bars::new(text, text, [text]).series(text, [1.0]));
        report.note(text);
        report
    }

    #[test]
    fn text_is_escaped() {
        let page = full_of("<script>\"&amp;").html();
        assert!(!page.contains("<script") && !page.contains("\"&amp;\"") && !page.contains("\"&amp;<"));
        // The text appears in every place, in the title of the window, and in the labels for readers who cannot see
        // pictures.
        let texts = full_of("word").html().matches("word").count();
        assert_eq!(page.matches("&lt;script&gt;&quot;&amp;amp;").count(), texts);
    }

    #[test]
    fn claims_come_first_and_decide_verdict() {
        let mut report = full_of("word");
        assert!(report.holds());
        report.claim(false, "broken");
        assert!(!report.holds());
        for shown in [report.text_form(80), report.html()] {
            assert!(shown.find("broken").expect("it is shown") < shown.rfind("word").expect("it is shown"));
            assert!(shown.contains('✓') && shown.contains('✗'));
        }
    }

    #[test]
    fn files_are_complete_and_reproducible() {
        let dir = tempfile::tempdir().expect("the temporary directory can be made");
        let page = full_of("word").save(&dir.path().join("new")).expect("it can be written");
        assert_eq!(fs::read_to_string(&page).expect("the page is there"), full_of("word").html());
        let mut names: Vec<_> = fs::read_dir(dir.path().join("new"))
            .expect("the directory is there")
            .map(|entry| entry.expect("it can be read").file_name())
            .collect();
        names.sort();
        assert_eq!(names, ["name-1.svg", "name-2.svg", "name.html"]);
    }

    #[test]
    fn write_failure_is_named_and_leaves_nothing() {
        let dir = tempfile::tempdir().expect("the temporary directory can be made");
        let page = dir.path().join("name.html");
        fs::create_dir_all(&page).expect("a directory can be made");
        let refused = Report::new("name", "").save(dir.path()).expect_err("a folder is in the way");
        assert!(refused.starts_with(&format!("write {}: ", page.display())), "{refused}");
        assert_eq!(fs::read_dir(dir.path()).expect("the directory is there").count(), 1);
    }
}
