//! Lists the libraries that are linked into the binary, with the texts of their licences.
//!
//! Most licences require their text to be distributed with the binary. Cargo knows the crates and their licence names,
//! and the texts are files in those crates. The compiler and the linker add code of their own. Invariant: every library
//! is listed, and a text that several libraries share is printed once.

use crate::tools;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::process::Command;

/// Name prefixes of licence files.
const PREFIXES: [&str; 6] = ["licen", "copying", "copyright", "notice", "unlicense", "authors"];

/// Third-party code in the binary.
pub(crate) struct Part {
    pub(crate) name: String,
    pub(crate) licence: String,
    pub(crate) texts: Vec<String>,
}

/// Lists all third-party code with its licences, followed by their texts. `added` is what the linker adds.
///
/// # Errors
/// Cargo fails, or a licence file cannot be read.
pub(crate) fn text(target: &str, added: Vec<Part>) -> Result<String, String> {
    let mut parts = libraries(target)?;
    parts.push(standard_library()?);
    parts.extend(added);
    let mut list = String::new();
    let mut texts: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for part in parts {
        writeln!(list, "    {}: {}", part.name, part.licence).expect("writing to a string cannot fail");
        for text in part.texts {
            texts.entry(text).or_default().push(part.name.clone());
        }
    }
    let mut shown = format!("Third-party libraries in the villein binary, and their licences:\n\n{list}");
    for (text, names) in &texts {
        write!(shown, "\n\n{}\n{}:\n\n{text}", "=".repeat(80), names.join(", "))
            .expect("writing to a string cannot fail");
    }
    Ok(shown)
}

/// The crates that are linked into the binary.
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
        return Err("cargo metadata: no libraries found".to_owned());
    }
    Ok(parts)
}

/// Rust's standard library; its copyright page covers the crates that it contains.
fn standard_library() -> Result<Part, String> {
    let root = tools::output(Command::new("rustc").args(["--print", "sysroot"]))?;
    let page = read(&Path::new(root.trim_end()).join("share/doc/rust/COPYRIGHT-library.html"))?;
    let (name, licence) = ("Rust standard library".to_owned(), "MIT OR Apache-2.0".to_owned());
    Ok(Part { name, licence, texts: vec![without_tags(&page)] })
}

/// Extracts the text of an HTML page, and collapses consecutive empty lines.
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

/// Name and version of each linked crate. Build dependencies and procedural macros are not linked.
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

/// The licence texts next to this manifest, sorted by file name.
fn beside(manifest: &Path) -> Result<Vec<String>, String> {
    let dir = manifest.parent().unwrap_or(manifest);
    let failed = |error| format!("{}: {error}", dir.display());
    let mut paths = Vec::new();
    for entry in fs::read_dir(dir).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
        if path.is_file() && PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
            paths.push(path);
        }
    }
    paths.sort();
    paths.iter().map(|path| read(path)).collect()
}

/// Reads a text file, and converts its line endings to LF.
pub(crate) fn read(path: &Path) -> Result<String, String> {
    let text = fs::read(path).map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(format!("{}\n", String::from_utf8_lossy(&text).replace("\r\n", "\n").trim_end()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn html_tags_are_stripped() {
        let page = "<html>\n<body>\n<h1>Notices</h1>\n  <ul>\n\n<li><a href=\"x\">A &#38; B</a> &#60;a@b&#62;</li>\n";
        assert_eq!(without_tags(page), "Notices\n\nA & B <a@b>\n");
    }
}
