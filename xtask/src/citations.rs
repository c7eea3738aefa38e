//! Checks citations of the protocol specification, such as `gossip.md 13.10`.
//!
//! The pages are those of [`DIRS`]; a section is a heading that begins with its number.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// The directories of the pages. A citation names no directory, so their pages must have different names.
const DIRS: [&str; 2] = ["docs/protocol", "docs/spec/serf"];

/// The name of each page, and of each section in the form `gossip.md 13.10`.
pub(crate) fn sections(root: &Path) -> BTreeSet<String> {
    let mut sections = BTreeSet::new();
    for entry in DIRS.iter().flat_map(|dir| fs::read_dir(root.join(dir)).expect("the protocol is described"))
    {
        let path = entry.expect("the dir can be read").path();
        let page = path.file_name().expect("an entry has a name").to_string_lossy().into_owned();
        let text = fs::read_to_string(&path).expect("a page is UTF-8 text");
        for heading in text.lines().filter(|line| line.starts_with("##")) {
            sections
                .extend(numbers(heading.trim_start_matches('#')).map(|number| format!("{page} {number}")));
        }
        sections.insert(page);
    }
    sections
}

/// Reports each citation of a section that does not exist.
pub(crate) fn check(sections: &BTreeSet<String>, name: &str, text: &str, problems: &mut Vec<String>) {
    let pages = sections.iter().filter(|section| !section.contains(' '));
    for page in pages {
        for (at, _) in text.match_indices(page.as_str()) {
            let behind = &text[at + page.len()..];
            for number in numbers(behind) {
                let cited = format!("{page} {number}");
                if !sections.contains(&cited) {
                    let line = text[..at].matches('\n').count() + 1;
                    problems.push(format!("{name}:{line}: there is no section {cited}"));
                }
            }
        }
    }
}

/// The comma-separated section numbers at the start of `text`, after white space and comment markers.
fn numbers(text: &str) -> impl Iterator<Item = &str> {
    let skipped = |character: char| character.is_whitespace() || character == '/' || character == '!';
    let mut words = text.trim_start_matches(skipped).split([' ', '\n', ')', ';', ':', '`']);
    let mut goes_on = true;
    std::iter::from_fn(move || {
        let word = words.next().filter(|_| goes_on)?;
        goes_on = word.ends_with(',');
        let number = word.trim_end_matches([',', '.']);
        let is_number = number.starts_with(|first: char| first.is_ascii_digit())
            && number.chars().all(|character| character.is_ascii_digit() || character == '.');
        is_number.then_some(number)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn citation_of_missing_section_is_found() {
        let sections = ["rpc.md", "rpc.md 2", "rpc.md 2.1", "rpc.md 13.10"].map(str::to_owned).into();
        let problems = |text| {
            let mut problems = Vec::new();
            check(&sections, "x.rs", text, &mut problems);
            problems
        };
        for good in
            ["(rpc.md 2.1)", "rpc.md 2, 13.10.", "rpc.md says 4 things", "// rpc.md\n// 2.1 has it", "rpc.md"]
        {
            assert!(problems(good).is_empty(), "{good}");
        }
        assert_eq!(problems("one\n(rpc.md 2.1, 2.3)"), ["x.rs:2: there is no section rpc.md 2.3"]);
        assert_eq!(problems("rpc.md 3"), ["x.rs:1: there is no section rpc.md 3"]);
    }
}
