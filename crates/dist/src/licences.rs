//! The libraries that are linked into the program, and the texts of their licences.
//!
//! Which they are, and what licence they name, is cargo's knowledge; the texts are the files of the packages. The
//! compiler and the linker add parts of their own. Most licences ask that their text goes along with the program.
//! Invariant: each library is listed; the text of two libraries that is the same is printed once.

use crate::tools;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::process::Command;

/// Beginnings of the names of files with licences.
const BEGINNINGS: [&str; 6] = ["licen", "copying", "copyright", "notice", "unlicense", "authors"];

/// Third-party code in the program.
pub(crate) struct Part {
    pub(crate) name: String,
    pub(crate) licence: String,
    pub(crate) texts: Vec<String>,
}

/// Lists all third-party code with its licences, followed by their texts. `added` is what the linker adds.
///
/// # Errors
/// Says what cargo says, or names the file that cannot be read.
pub(crate) fn text(target: &str, added: Vec<Part>) -> Result<String, String> {
    let mut parts = libraries(target)?;
    parts.push(standard_library()?);
    parts.extend(added);
    let mut list = String::new();
    let mut texts: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for part in parts {
        writeln!(list, "    {}: {}", part.name, part.licence).expect("a string takes everything");
        for text in part.texts {
            texts.entry(text).or_default().push(part.name.clone());
        }
    }
    let mut shown = format!("Libraries of others in the program villein, and their licences:\n\n{list}");
    for (text, names) in &texts {
        write!(shown, "\n\n{}\n{}:\n\n{text}", "=".repeat(80), names.join(", "))
            .expect("a string takes everything");
    }
    Ok(shown)
}

/// The crates that are linked into the program.
fn libraries(target: &str) -> Result<Vec<Part>, String> {
    let linked = linked(target)?;
    let metadata = cargo(&["metadata", "--format-version=1", "--locked", "--filter-platform", target])?;
    let metadata: Value =
        serde_json::from_str(&metadata).map_err(|error| format!("cargo metadata: {error}"))?;
    let mut parts = Vec::new();
    for package in metadata["packages"].as_array().into_iter().flatten() {
        let field = |name: &str| package[name].as_str().unwrap_or_default().to_owned();
        let name = format!("{} {}", field("name"), field("version"));
        // A package without a source belongs to this workspace.
        if !package["source"].is_null() && linked.contains(&name) {
            let texts = beside(Path::new(&field("manifest_path")))?;
            let licence = package["license"].as_str().unwrap_or("see its text below").to_owned();
            parts.push(Part { name, licence, texts });
        }
    }
    if parts.is_empty() {
        return Err("cargo metadata: no library is known".to_owned());
    }
    Ok(parts)
}

/// Rust's standard library; its page covers the crates that it contains.
fn standard_library() -> Result<Part, String> {
    let root = tools::output(Command::new("rustc").args(["--print", "sysroot"]))?;
    let page = read(&Path::new(root.trim_end()).join("share/doc/rust/COPYRIGHT-library.html"))?;
    let (name, licence) = ("standard library of Rust".to_owned(), "MIT OR Apache-2.0".to_owned());
    Ok(Part { name, licence, texts: vec![without_tags(&page)] })
}

/// Extracts the text of a page. Runs of empty lines become one.
fn without_tags(page: &str) -> String {
    let (_, body) = page.split_once("<body>").unwrap_or(("", page));
    let mut text = String::new();
    for line in body.lines() {
        let shown = line.split('<').map(|part| part.split_once('>').map_or(part, |(_, behind)| behind));
        let shown = shown.collect::<String>();
        if !shown.trim().is_empty() || !(text.is_empty() || text.ends_with("\n\n")) {
            text = text + shown.trim_end() + "\n";
        }
    }
    let marks = [("&#60;", "<"), ("&#62;", ">"), ("&#34;", "\""), ("&#39;", "'"), ("&#38;", "&")];
    marks.iter().fold(text, |text, (mark, letter)| text.replace(mark, letter))
}

/// Name and version of what is linked, rather than run by the compiler.
fn linked(target: &str) -> Result<BTreeSet<String>, String> {
    let tree = cargo(&[
        "tree",
        "--locked",
        "--package=villein-cli",
        "--edges=normal,no-proc-macro",
        "--prefix=none",
        "--format={p}",
        "--target",
        target,
    ])?;
    let name = |line: &str| {
        let mut words = line.split_whitespace();
        Some(format!("{} {}", words.next()?, words.next()?.trim_start_matches('v')))
    };
    Ok(tree.lines().filter_map(name).collect())
}

fn cargo(arguments: &[&str]) -> Result<String, String> {
    tools::output(tools::cargo().args(arguments))
}

/// The texts beside this manifest, sorted by the names of their files.
fn beside(manifest: &Path) -> Result<Vec<String>, String> {
    let folder = manifest.parent().unwrap_or(manifest);
    let failed = |error| format!("{}: {error}", folder.display());
    let mut paths = Vec::new();
    for entry in fs::read_dir(folder).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
        if path.is_file() && BEGINNINGS.iter().any(|beginning| name.starts_with(beginning)) {
            paths.push(path);
        }
    }
    paths.sort();
    paths.iter().map(|path| read(path)).collect()
}

/// Reads a text; its lines end as on Linux.
pub(crate) fn read(path: &Path) -> Result<String, String> {
    let text = fs::read(path).map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(format!("{}\n", String::from_utf8_lossy(&text).replace("\r\n", "\n").trim_end()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_is_read_without_its_tags() {
        let page = "<html>\n<body>\n<h1>Notices</h1>\n  <ul>\n\n<li><a href=\"x\">A &#38; B</a> &#60;a@b&#62;</li>\n";
        assert_eq!(without_tags(page), "Notices\n\nA & B <a@b>\n");
    }
}
