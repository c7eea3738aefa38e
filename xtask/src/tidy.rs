//! `cargo xtask tidy`: checks that the compiler does not make, such as lengths, layering, purity, names, leftovers and links.

use crate::{citations, features, layers, links, vocabulary};
use std::fs;
use std::path::{Path, PathBuf};

/// Lines of code in one file before its tests.
const FILE_LINES: usize = 600;
/// Lines of code in one function.
const FUNCTION_LINES: usize = 70;
/// Lines of code in one runtime crate before its tests: more means that shared code belongs in `villein-host`.
const RUNTIME_LINES: usize = 500;

/// The sources without I/O, except for [`GUARD_DRIVER`].
const PURE: [&str; 6] = [
    "crates/core/src",
    "crates/store/src",
    "crates/model/src",
    "crates/config/src",
    "crates/guard/src",
    "crates/agent/src",
];
const GUARD_DRIVER: &str = "crates/guard/src/driver";

/// What the pure crates must not use: I/O, and sources of nondeterminism.
const IMPURE: &[&str] = &[
    "std::fs",
    "std::thread",
    "std::process",
    "std::env",
    "std::sync::mpsc",
    "SystemTime",
    "std::time::Instant",
    "UdpSocket",
    "TcpStream",
    "TcpListener",
    "HashMap",
    "HashSet",
    "RefCell",
    "Mutex",
    "Rc<",
    "dyn ",
    "println!",
    "eprintln!",
    "getrandom",
    "thread_rng",
    "SmallRng",
    "StdRng",
];

const LEFTOVERS: &[&str] =
    &["todo!(", "unimplemented!(", "dbg!(", "FIXME", "TODO", "XXX", "#[ignore", "#[allow("];

/// The files that may name the tag `villein_out`. All others ask `OutOfService`, so that its sentence has one parser.
const OUT_OF_SERVICE_TAG: [&str; 8] = [
    "crates/model/src/out_of_service.rs",
    // These define it and write it.
    "crates/model/src/tags.rs",
    "crates/agent/src/features/health/mod.rs",
    "crates/agent/src/features/health/announcement.rs",
    // These refuse it as an operator's tag.
    "crates/config/src/values.rs",
    "crates/agent/src/api/rpc/commands.rs",
    // In the catalog, the same name carries the output of an instance's check.
    "crates/model/src/service/endpoint.rs",
    // The library does not need the agent, and only asks whether the tag is set.
    "crates/villein/src/member.rs",
];

/// The only reason to leave a test out of the everyday tier. CI runs those tests in a lane of their own.
const SLOW: &str = "#[ignore = \"slow\"]";

/// Checks the workspace, prints the problems, and returns whether there were none.
pub(crate) fn run() -> bool {
    let root = super::root();
    let mut problems = dependencies_without_reason(&root.join("Cargo.toml"));
    let mut sources = Vec::new();
    for dir in ["crates", "xtask"] {
        collect(&root.join(dir), &mut sources);
    }
    sources.sort();
    let sections = citations::sections(&root);
    let mut names = vocabulary::Names::default();
    for path in &sources {
        let text = fs::read_to_string(path).expect("a source file is UTF-8 text");
        let name = path.strip_prefix(&root).expect("sources are inside the workspace").display().to_string();
        check(&name, &text, &mut problems);
        let modified = fs::metadata(path).and_then(|file| file.modified()).expect("the file was just read");
        names.search(&name, &text, modified);
        if !name.ends_with("citations.rs") {
            citations::check(&sections, &name, &text, &mut problems);
        }
    }
    names.check(&mut problems);
    problems.extend(runtimes(&sources));
    features::check(&mut problems);
    links::check(&root, &mut problems);
    println!("tidy: {} files, {} problems", sources.len(), problems.len());
    for problem in &problems {
        println!("  {problem}");
    }
    problems.is_empty()
}

fn collect(dir: &Path, sources: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).expect("the workspace can be read") {
        let path = entry.expect("the workspace can be read").path();
        if path.is_dir() {
            collect(&path, sources);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            sources.push(path);
        }
    }
}

/// The part of a file before its inline tests. The declaration `mod tests;` may be anywhere, and ends nothing.
fn before_tests(text: &str) -> &str {
    let starts =
        ["#[cfg(test)]\nmod tests {", "#[cfg(test)]\npub(crate) mod tests {"].map(|start| text.find(start));
    &text[..starts.into_iter().flatten().min().unwrap_or(text.len())]
}

/// Blank lines and comments do not count, so that no limit is a reason to leave them out.
fn lines_of_code<'a>(lines: impl Iterator<Item = &'a str>) -> usize {
    lines.map(str::trim_start).filter(|line| !line.is_empty() && !line.starts_with("//")).count()
}

fn is_test(name: &str) -> bool {
    name.contains("/tests/") || name.ends_with("tests.rs") || name.contains("/benches/")
}

fn check(name: &str, text: &str, problems: &mut Vec<String>) {
    if !name.ends_with("tidy.rs") {
        find(LEFTOVERS, name, &text.replace(SLOW, ""), problems);
    }
    if is_test(name) {
        return;
    }
    let code = before_tests(text);
    layers::check(name, code, problems);
    let lines: Vec<&str> = code.lines().collect();
    let length = lines_of_code(code.lines());
    if length > FILE_LINES {
        problems.push(format!("{name}: {length} lines of code before the tests, at most {FILE_LINES}"));
    }
    if !text.starts_with("//!") {
        problems.push(format!("{name}: no module documentation (//!)"));
    }
    for (start, function, length) in functions(&lines) {
        if length > FUNCTION_LINES {
            problems.push(format!(
                "{name}:{start}: {function} has {length} lines of code, at most {FUNCTION_LINES}"
            ));
        }
    }
    if PURE.iter().any(|pure| name.starts_with(pure)) && !name.starts_with(GUARD_DRIVER) {
        find(IMPURE, name, code, problems);
    }
    check_out_of_service_tag(name, code, problems);
    if name.starts_with("crates/template/src") {
        // The engine shares the lists of a template, which change only while it is rendered.
        let words: Vec<&str> = IMPURE.iter().copied().filter(|word| *word != "Mutex").collect();
        find(&words, name, code, problems);
    }
}

fn check_out_of_service_tag(name: &str, code: &str, problems: &mut Vec<String>) {
    if !name.starts_with("crates/") || OUT_OF_SERVICE_TAG.contains(&name) {
        return;
    }
    for (line, number) in code.lines().zip(1..).filter(|(line, _)| !line.trim_start().starts_with("//")) {
        if line.contains("UNAVAILABLE_TAG") || line.contains("\"villein_out\"") {
            problems.push(format!(
                "{name}:{number}: reads the tag villein_out; use villein_model::out_of_service instead"
            ));
        }
    }
}

/// Reports each occurrence of one of `words`. Comment lines are searched only for leftovers.
fn find(words: &[&str], name: &str, text: &str, problems: &mut Vec<String>) {
    let comments_count = words == LEFTOVERS;
    for (number, line) in text.lines().enumerate() {
        if !comments_count && line.trim_start().starts_with("//") {
            continue;
        }
        for word in words.iter().filter(|word| line.contains(**word)) {
            problems.push(format!("{name}:{}: {word}", number + 1));
        }
    }
}

/// Line number, name and length of each function, delimited by indentation, which rustfmt guarantees.
fn functions<'a>(lines: &[&'a str]) -> Vec<(usize, &'a str, usize)> {
    let mut found = Vec::new();
    for (start, line) in lines.iter().enumerate() {
        let body = line.trim_start();
        let mut words = body.split_whitespace().skip_while(|word| {
            word.starts_with("pub") || matches!(*word, "const" | "async" | "unsafe" | "crate)" | "super)")
        });
        if words.next() != Some("fn") || body.ends_with(';') {
            continue;
        }
        let name = words.next().and_then(|word| word.split(['(', '<']).next()).unwrap_or_default();
        let end = format!("{}}}", &line[..line.len() - body.len()]);
        if let Some(length) = lines[start..].iter().position(|line| *line == end) {
            found.push((start + 1, name, lines_of_code(lines[start..=start + length].iter().copied())));
        }
    }
    found
}

/// Reports runtime crates that have grown too large.
fn runtimes(sources: &[PathBuf]) -> Vec<String> {
    let mut lines = std::collections::BTreeMap::<String, usize>::new();
    for path in sources {
        let parts: Vec<_> = path.iter().map(|part| part.to_string_lossy()).collect();
        let runtime = parts.iter().find(|part| part.starts_with("rt-"));
        if let (Some(runtime), true) = (runtime, parts.iter().any(|part| part == "src")) {
            let text = fs::read_to_string(path).expect("a source file is UTF-8 text");
            *lines.entry(runtime.to_string()).or_default() += lines_of_code(before_tests(&text).lines());
        }
    }
    lines
        .into_iter()
        .filter(|(_, count)| *count > RUNTIME_LINES)
        .map(|(name, count)| format!("crates/{name}: {count} lines of code, at most {RUNTIME_LINES}"))
        .collect()
}

/// Reports third-party dependencies that have no comment with their purpose.
fn dependencies_without_reason(manifest: &Path) -> Vec<String> {
    let text = fs::read_to_string(manifest).expect("the workspace has a manifest");
    let section = text.split("[workspace.dependencies]").nth(1).unwrap_or_default();
    let section = section.split("\n[").next().unwrap_or_default();
    section
        .lines()
        .filter(|line| line.contains(" = ") && !line.contains("path = ") && !line.contains('#'))
        .map(|line| format!("Cargo.toml: no comment explains {line}"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_function_is_found() {
        let body = "    let x = 1;\n".repeat(FUNCTION_LINES);
        let text = format!("//! Head.\n\npub(crate) fn long() {{\n{body}}}\n\nfn short() {{}}\n");
        let mut problems = Vec::new();
        check("crates/host/src/os/a.rs", &text, &mut problems);
        assert_eq!(problems, ["crates/host/src/os/a.rs:3: long has 72 lines of code, at most 70"]);
    }

    #[test]
    fn comments_and_blank_lines_do_not_count() {
        let step = format!("{}    let x = 1; // code\n", "\n    // Why.\n".repeat(5));
        let problems = |steps| {
            let mut problems = Vec::new();
            let text = format!("//! Head.\nfn long() {{\n{}}}\n", step.repeat(steps));
            check("crates/host/src/os/a.rs", &text, &mut problems);
            problems
        };
        assert_eq!(problems(68), Vec::<String>::new());
        assert_eq!(problems(69), ["crates/host/src/os/a.rs:2: long has 71 lines of code, at most 70"]);
    }

    #[test]
    fn io_is_found_only_in_pure_crates() {
        let text = "//! Head.\nuse std::fs;\n// std::fs in a comment\n";
        let found = |name: &str| {
            let mut problems = Vec::new();
            check(name, text, &mut problems);
            problems
        };
        assert_eq!(found("crates/core/src/a.rs"), ["crates/core/src/a.rs:2: std::fs"]);
        assert_eq!(found("crates/host/src/os/a.rs"), Vec::<String>::new());
    }

    #[test]
    fn leftovers_are_found_in_tests_too() {
        let text = format!("//! Head.\n#[cfg(test)]\nmod tests {{\n    #[ig{}]\n}}\n", "nore]");
        for name in ["crates/core/src/a.rs", "crates/core/tests/a.rs"] {
            let mut problems = Vec::new();
            check(name, &text, &mut problems);
            assert_eq!(problems.len(), 1, "{name}: {problems:?}");
        }
    }

    #[test]
    fn only_slow_tests_may_be_ignored() {
        let mut problems = Vec::new();
        check("crates/core/tests/a.rs", &format!("{SLOW}\n#[ignore = \"flaky\"]\n"), &mut problems);
        assert_eq!(problems, ["crates/core/tests/a.rs:2: #[ignore"]);
    }

    #[test]
    fn code_after_declaration_of_tests_is_checked() {
        for declaration in ["mod tests;", "pub(crate) mod tests;"] {
            let text = format!("//! Head.\n#[cfg(test)]\n{declaration}\n{}", "mod a;\n".repeat(FILE_LINES));
            let mut problems = Vec::new();
            check("crates/core/src/a.rs", &text, &mut problems);
            assert_eq!(problems, ["crates/core/src/a.rs: 602 lines of code before the tests, at most 600"]);
        }
    }

    #[test]
    fn only_listed_files_may_name_the_out_of_service_tag() {
        let problems = |name| {
            let mut problems = Vec::new();
            check(
                name,
                "//! About UNAVAILABLE_TAG.\nconst A: &str = UNAVAILABLE_TAG;\nconst B: &str = \"villein_out\";\n",
                &mut problems,
            );
            problems.len()
        };
        assert_eq!(problems("crates/cli/src/a.rs"), 2);
        assert_eq!(problems(OUT_OF_SERVICE_TAG[0]), 0);
    }

    #[test]
    fn tests_may_be_long() {
        let text = format!("//! Head.\n#[cfg(test)]\nmod tests {{\n{}}}\n", "    mod a;\n".repeat(700));
        let mut problems = Vec::new();
        check("crates/core/src/a.rs", &text, &mut problems);
        assert_eq!(problems, Vec::<String>::new());
    }
}
