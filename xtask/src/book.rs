//! `cargo xtask book`: renders the manual with mdBook, into `target/book`.
//!
//! Pages link to the files beside the README and to the examples, and mdBook copies everything below its source directory. So
//! the source is a copy of just those, at their usual places, and without the specification of Serf.

use crate::{dist, links};
use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::{env, fs, io};

const SOURCES: [&str; 10] = [
    "README.md",
    "ARCHITECTURE.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "SECURITY.md",
    "LICENSE-APACHE",
    "LICENSE-MIT",
    "docs",
    "crates/core/examples/node.rs",
    "crates/dist/examples",
];

/// The index preprocessor would rename each `README.md`, and break the links to it. Smart punctuation would change `--flags`.
const SETTINGS: &str = r#"[book]
title = "Villein"
[build]
build-dir = "../book"
create-missing = false
use-default-preprocessors = false
[output.html]
no-section-label = true
smart-punctuation = false
"#;

pub(crate) fn build() -> Result<(), String> {
    let mdbook = env::var("VILLEIN_MDBOOK").unwrap_or_else(|_| "mdbook".to_owned());
    dist::require(&[(&mdbook, "mdbook, from conda-forge or with `cargo install`")])?;
    let work = crate::target_dir().join("book-source");
    prepare(&work).map_err(|error| format!("{}: {error}", work.display()))?;
    dist::run(
        Command::new("cp")
            .args(["-r", "--parents"])
            .args(SOURCES)
            .arg(work.join("src"))
            .current_dir(crate::root()),
    )?;
    let specification = work.join("src").join(links::SPECIFICATION);
    fs::remove_dir_all(&specification).map_err(|error| format!("{}: {error}", specification.display()))?;
    dist::run(Command::new(mdbook).arg("build").arg(&work))?;
    println!("Open {}", crate::target_dir().join("book/index.html").display());
    Ok(())
}

fn prepare(work: &Path) -> io::Result<()> {
    if work.exists() {
        fs::remove_dir_all(work)?;
    }
    fs::create_dir_all(work.join("src"))?;
    fs::write(work.join("book.toml"), SETTINGS)?;
    let mut indexes = Indexes::new();
    for index in links::INDEXES {
        indexes.insert(index, fs::read_to_string(crate::root().join(index))?);
    }
    fs::write(work.join("src/SUMMARY.md"), summary(&indexes))
}

/// The text of each index by its path.
type Indexes = BTreeMap<&'static str, String>;

fn summary(indexes: &Indexes) -> String {
    let chapters = chapters(links::INDEX, indexes);
    format!("# Summary\n\n[Villein](README.md)\n[Contents]({})\n{chapters}", links::INDEX)
}

/// Each section of an index becomes a part, and each item a chapter. An item that is an index is followed by its own.
fn chapters(index: &str, indexes: &Indexes) -> String {
    let entry = |line: &str| {
        if let Some(part) = line.strip_prefix("## ") {
            return Some(format!("\n# {part}\n\n"));
        }
        let item = line.trim_start_matches(|letter: char| letter.is_ascii_digit());
        let (title, rest) =
            item.strip_prefix("- [").or_else(|| item.strip_prefix(". ["))?.split_once("](")?;
        let page = links::resolve(index, rest.split_once(')')?.0);
        Some(format!("- [{title}]({page})\n{}", chapters(&page, indexes)))
    };
    indexes.get(index).map_or("", String::as_str).lines().filter_map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_has_the_items_of_the_index() {
        let index = "# Manual\nSee [a](a).\n## Use\n- [B](guides/b): what (more)\n- [C](../C)\n";
        let summary = summary(&Indexes::from([(links::INDEX, index.to_owned())]));
        assert!(summary.ends_with(".md)\n\n# Use\n\n- [B](docs/guides/b)\n- [C](C)\n"), "{summary}");
    }

    #[test]
    fn summary_has_numbered_items_and_further_indexes() {
        let first = (links::INDEX, "1. [A](a/index)\n2. [B](b)\n".to_owned());
        let summary = summary(&Indexes::from([first, ("docs/a/index", "- [C](c)\n".to_owned())]));
        assert!(summary.ends_with("- [A](docs/a/index)\n- [C](docs/a/c)\n- [B](docs/b)\n"), "{summary}");
    }
}
