//! Checks that links in Markdown files, and mentions of the manual's pages in any file, lead somewhere.
//!
//! Anchors follow GitHub's rules. Links to other sites are not checked, so the result depends only on the working tree.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

/// The first page of the manual.
pub(crate) const INDEX: &str = "docs/README.md";

/// The pages that list the manual's pages. The first one also lists the others.
pub(crate) const INDEXES: [&str; 3] = [INDEX, "docs/reference/README.md", "docs/internals/README.md"];

/// The specification of Serf. The book and the packages leave it out, so their pages may name it but must not link to it.
pub(crate) const SPECIFICATION: &str = "docs/spec/";

/// Directories without files of ours: build output, fuzzer inputs, and what earlier releases wrote.
const SKIPPED: [&str; 5] = [".git", "target", "corpus", "artifacts", "released"];

/// Every file by its path relative to the workspace root. A binary file has no text.
type Files = BTreeMap<String, String>;

/// Reports broken links, and pages that no index links to.
pub(crate) fn check(root: &Path, problems: &mut Vec<String>) {
    let mut files = Files::new();
    read(root, "", &mut files);
    // Its tests name pages that do not exist.
    files.insert(file!().to_owned(), String::new());
    problems.extend(broken(&files));
}

fn read(root: &Path, prefix: &str, files: &mut Files) {
    for entry in fs::read_dir(root.join(prefix)).expect("the workspace is readable") {
        let entry = entry.expect("the workspace is readable");
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = format!("{prefix}{name}");
        if SKIPPED.contains(&name.as_str()) {
            files.insert(path, String::new());
        } else if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            read(root, &format!("{path}/"), files);
        } else {
            files.insert(path, fs::read_to_string(entry.path()).unwrap_or_default());
        }
    }
}

fn is_markdown(path: &str) -> bool {
    Path::new(path).extension().is_some_and(|extension| extension == "md")
}

fn is_in_manual(page: &str) -> bool {
    page.starts_with("docs/") && !page.starts_with(SPECIFICATION)
}

/// Whether the book and the packages have this page.
fn is_published(page: &str) -> bool {
    is_in_manual(page) || !page.contains('/')
}

fn broken(files: &Files) -> Vec<String> {
    let pages = files.iter().filter(|(path, _)| is_markdown(path));
    let anchors: BTreeMap<&str, _> = pages.map(|(path, text)| (path.as_str(), anchors(text))).collect();
    let problem = |path: &str, anchor: &str| {
        let dir = format!("{path}/");
        let is_dir = path.is_empty()
            || files.range(dir.clone()..).next().is_some_and(|(file, _)| file.starts_with(&dir));
        if !is_dir && !files.contains_key(path) {
            return Some(format!("{path} does not exist"));
        }
        let is_missing = !anchor.is_empty() && anchors.get(path).is_some_and(|known| !known.contains(anchor));
        is_missing.then(|| format!("{path} has no anchor #{anchor}"))
    };
    let (mut problems, mut indexed) = (BTreeSet::new(), BTreeSet::from([INDEX.to_owned()]));
    for (name, text) in files {
        let mut found = mentions(text);
        for (line, link) in if is_markdown(name) { links(text) } else { Vec::new() } {
            let (path, anchor) = link.split_once('#').unwrap_or((&link, ""));
            let path = resolve(name, &decode(path));
            if INDEXES.contains(&name.as_str()) {
                indexed.insert(path.clone());
            }
            if is_published(name) && path.starts_with(SPECIFICATION) {
                let advice = format!("{path} is not in the book or the packages: name it without a link");
                problems.insert((name, line, advice));
            }
            found.push((line, path, decode(anchor)));
        }
        for (line, path, anchor) in found {
            problems.extend(problem(&path, &anchor).map(|problem| (name, line, problem)));
        }
    }
    let unlisted = anchors.keys().filter(|page| is_in_manual(page) && !indexed.contains(**page));
    let problems = problems.into_iter().map(|(name, line, problem)| format!("{name}:{line}: {problem}"));
    problems.chain(unlisted.map(|page| format!("{INDEX}: no link to {page}"))).collect()
}

/// The target of a link in the file `from`, relative to the workspace root.
pub(crate) fn resolve(from: &str, link: &str) -> String {
    if link.is_empty() {
        return from.to_owned();
    }
    let mut parts: Vec<&str> = if link.starts_with('/') { Vec::new() } else { from.split('/').collect() };
    parts.pop();
    for part in link.split('/') {
        match part {
            "" | "." => {}
            ".." if parts.last().is_some_and(|last| *last != "..") => drop(parts.pop()),
            _ => parts.push(part),
        }
    }
    parts.join("/")
}

/// Undoes percent-encoding.
fn decode(text: &str) -> String {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        match part.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            Some(byte) => bytes.extend([byte].into_iter().chain(part.bytes().skip(2))),
            None => bytes.extend("%".bytes().chain(part.bytes())),
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// The line, path and anchor of each `docs/PAGE.md` in any kind of text, also as part of a longer path.
fn mentions(text: &str) -> Vec<(usize, String, String)> {
    let is_name = |letter: char| letter.is_alphanumeric() || "-_".contains(letter);
    let mut found = Vec::new();
    for (index, line) in text.lines().enumerate().filter(|(_, line)| line.contains("docs/")) {
        // Man pages escape hyphens, and mark where a line may break.
        let line = line.replace("\\-", "-").replace("\\:", "");
        for (at, _) in line.match_indices("docs/") {
            let word = line[..at].rsplit([' ', '(', '<', '"']).next().unwrap_or_default();
            if word.contains("://") && !word.contains("file://") {
                continue;
            }
            let mut mention = line[at..].split(|letter| !is_name(letter) && !"/.#".contains(letter));
            let mention = mention.next().unwrap_or_default().trim_end_matches('.');
            let (path, anchor) = mention.split_once('#').unwrap_or((mention, ""));
            if is_markdown(path) {
                found.push((index + 1, path.to_owned(), anchor.to_owned()));
            }
        }
    }
    found
}

/// The text with fenced code blocks replaced by empty lines.
fn without_code_blocks(text: &str) -> String {
    let mut fence: Option<&str> = None;
    let lines = text.lines().map(|line| {
        let trimmed = line.trim_start_matches([' ', '>']).trim_end();
        let (marks, info) = trimmed.split_at(trimmed.len() - trimmed.trim_start_matches(['`', '~']).len());
        match fence {
            Some(open) if marks.starts_with(open) && info.is_empty() => fence = None,
            Some(_) => {}
            None if marks.len() >= 3 && !info.contains('`') => fence = Some(marks),
            None => return line,
        }
        ""
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Splits a paragraph into pieces, of which every second one is a code span with its backticks.
fn split_code_spans(text: &str) -> Vec<&str> {
    let starts = text.match_indices('`').map(|(at, _)| at).filter(|&at| !text[..at].ends_with('`'));
    let runs: Vec<(usize, usize)> =
        starts.map(|at| (at, text[at..].bytes().take_while(|&byte| byte == b'`').count())).collect();
    let (mut pieces, mut done) = (Vec::new(), 0);
    for (index, &(start, length)) in runs.iter().enumerate() {
        if start >= done
            && let Some((end, _)) = runs[index + 1..].iter().find(|run| run.1 == length)
        {
            pieces.extend([&text[done..start], &text[start..end + length]]);
            done = end + length;
        }
    }
    pieces.push(&text[done..]);
    pieces
}

/// The text without code blocks and code spans. Line numbers stay the same.
fn prose(text: &str) -> String {
    let text = without_code_blocks(text);
    let pieces = text
        .split_inclusive("\n\n")
        .flat_map(|paragraph| split_code_spans(paragraph).into_iter().enumerate());
    pieces
        .map(
            |(index, piece)| {
                if index % 2 == 0 { piece.to_owned() } else { piece.replace(|letter| letter != '\n', " ") }
            },
        )
        .collect()
}

/// The line and target of each relative link and image: inline, in a reference definition, or in HTML.
fn links(text: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    for (index, line) in prose(text).lines().enumerate() {
        let definition = line.strip_prefix('[').and_then(|rest| rest.split_once("]: "));
        let definition = definition.filter(|(label, _)| !label.starts_with('^') && !label.contains(']'));
        let inline = ["](", " href=\"", " src=\""].into_iter().flat_map(|start| line.split(start).skip(1));
        for rest in inline.chain(definition.map(|(_, rest)| rest)) {
            let target = match rest.strip_prefix('<') {
                Some(rest) => rest.split('>').next(),
                None => rest.split([')', ' ', '"']).next(),
            };
            // A colon is part of a URL's scheme.
            found.extend(
                target.filter(|target| !target.contains(':')).map(|target| (index + 1, target.to_owned())),
            );
        }
    }
    found
}

/// The anchors of a page: those of its headings, and explicit ones in HTML.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for line in without_code_blocks(text).lines().filter(|line| line.starts_with('#')) {
        if let Some(heading) = line.trim_start_matches('#').strip_prefix(' ') {
            let slug = slug(heading);
            let (mut anchor, mut repeats) = (slug.clone(), 0);
            while !anchors.insert(anchor) {
                repeats += 1;
                anchor = format!("{slug}-{repeats}");
            }
        }
    }
    let prose = prose(text);
    let explicit = [" id=\"", " name=\""].into_iter().flat_map(|start| prose.split(start).skip(1));
    anchors.extend(explicit.filter_map(|rest| rest.split('"').next()).map(str::to_owned));
    anchors
}

/// GitHub's anchor for a heading: its visible text in lower case, without punctuation, and with hyphens for spaces.
fn slug(heading: &str) -> String {
    let mut visible = String::new();
    for (index, piece) in split_code_spans(heading.trim_end_matches('#').trim()).into_iter().enumerate() {
        let mut piece = piece.to_owned();
        for (open, close) in [("](", ')'), ("<", '>')].into_iter().filter(|_| index % 2 == 0) {
            while let Some(start) = piece.find(open)
                && let Some(length) = piece[start..].find(close)
            {
                piece.replace_range(start..=start + length, "");
            }
        }
        visible.push_str(&piece);
    }
    visible.retain(|letter| letter.is_alphanumeric() || " -_".contains(letter));
    visible.to_lowercase().replace(' ', "-")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The problems of a small workspace that also has the file `name`.
    fn problems(name: &str, text: &str) -> Vec<String> {
        let files = [
            ("README.md", ""),
            (INDEX, "[Fail over](guides/fail-over.md) [DNS](guides/dns.md)"),
            (
                "docs/guides/fail-over.md",
                "# Failover\n## Quorum\n```sh\n# comment\n```\n## Quorum\n<a id=\"old\"></a>",
            ),
            ("docs/guides/dns.md", ""),
            ("docs/web ui.png", ""),
            (name, text),
        ];
        broken(&files.into_iter().map(|(name, text)| (name.to_owned(), text.to_owned())).collect())
    }

    #[test]
    fn headings_have_the_anchors_of_github() {
        for (heading, anchor) in [
            ("Signals and exit codes", "signals-and-exit-codes"),
            ("`villein lock`", "villein-lock"),
            ("13.10 Push/pull: what's sent?", "1310-pushpull-whats-sent"),
            ("`-rpc-addr` & `rpc_auth`", "-rpc-addr--rpc_auth"),
            ("The [`files`](files.md) key ##", "the-files-key"),
            ("`GET <path>` <sup>new</sup>", "get-path-new"),
            ("Größe", "größe"),
        ] {
            assert_eq!(slug(heading), anchor);
        }
    }

    #[test]
    fn working_links_pass() {
        for text in [
            "[a](fail-over.md) [b](./fail-over.md#quorum-1 \"title\") [c](fail-over.md#old)",
            "# Top\n[a](#top) [b](../../README.md) [c](../guides/) [d](/README.md) [e](../..)",
            "![a](../web%20ui.png) ![b](<../web ui.png>)",
            "[a](https://example.com/docs/other.md) [b](mailto:a@example.com)",
            "`[a](gone.md)` and ``a ` [b](gone.md)`` and `over\n[two](gone.md) lines`",
            "````md\n```\n[a](gone.md)\n```\n````\n~~~\n[a](gone.md)\n~~~",
            "[^1]: A footnote.",
        ] {
            assert_eq!(problems("docs/guides/dns.md", text), [""; 0], "{text}");
        }
    }

    #[test]
    fn broken_links_are_reported_with_their_line() {
        for (text, problem) in [
            ("[a](gone.md)", "1: docs/guides/gone.md does not exist"),
            ("```\ncode\n```\n[`a`\nb](../guide)", "5: docs/guide does not exist"),
            ("a stray `\n\n![a](gone.png) `b`", "3: docs/guides/gone.png does not exist"),
            ("[a]: gone.md", "1: docs/guides/gone.md does not exist"),
            ("<img src=\"gone.png\">", "1: docs/guides/gone.png does not exist"),
            ("[a](../../../README.md)", "1: ../README.md does not exist"),
            ("[a](#top)", "1: docs/guides/dns.md has no anchor #top"),
            ("[a](fail-over.md#comment)", "1: docs/guides/fail-over.md has no anchor #comment"),
            ("[a](fail-over.md#quorum-2)", "1: docs/guides/fail-over.md has no anchor #quorum-2"),
        ] {
            assert_eq!(problems("docs/guides/dns.md", text), [format!("docs/guides/dns.md:{problem}")]);
        }
    }

    #[test]
    fn pages_are_found_in_any_file() {
        let good = "See /usr/share/doc/villein/docs/guides/fail\\-over.md.\n// docs/guides/fail-over.md#quorum, docs/";
        assert_eq!(problems("a.roff", good), [""; 0]);
        assert_eq!(
            problems("a.service", "\nDocumentation=file:///doc/docs/dns.md\n# (docs/guides/dns.md#top)"),
            ["a.service:2: docs/dns.md does not exist", "a.service:3: docs/guides/dns.md has no anchor #top"]
        );
    }

    #[test]
    fn every_page_must_be_in_the_index() {
        assert_eq!(problems("docs/guides/new.md", ""), ["docs/README.md: no link to docs/guides/new.md"]);
    }

    #[test]
    fn specification_needs_no_index_and_gets_no_link_from_a_published_page() {
        let spec = "docs/spec/serf/cli.md";
        assert_eq!(problems(spec, "# Top\n[a](#top) [b](../../guides/dns.md)"), [""; 0]);

        let files = [(INDEX, "`docs/spec/serf/cli.md`\n[a](spec/serf/cli.md)"), (spec, "")];
        let files = files.into_iter().map(|(name, text)| (name.to_owned(), text.to_owned())).collect();
        assert_eq!(
            broken(&files),
            [format!("{INDEX}:2: {spec} is not in the book or the packages: name it without a link")]
        );
    }

    #[test]
    fn further_index_counts_for_its_pages() {
        let files =
            [(INDEX, "[a](reference/README.md)"), (INDEXES[1], "[b](b.md)"), ("docs/reference/b.md", "")];
        let files = files.into_iter().map(|(name, text)| (name.to_owned(), text.to_owned())).collect();
        assert_eq!(broken(&files), [""; 0]);
    }
}
