//! The manual's pages and the index of golden transcripts agree with the binary and the tests.

use crate::support::transcript::{Case, Shell};
use std::path::{Path, PathBuf};
use std::{env, fs};
use villein_config::raw::{
    RawCheck, RawDuty, RawFile, RawKvToken, RawService, RawServiceCheck, Record, all_settings,
};
use villein_config::{File, Setting};

/// A file of the repository.
fn page(path: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Standard error of a command line that asks for help.
fn help(args: &str) -> String {
    let shell = Shell::new(&Path::new(env!("CARGO_TARGET_TMPDIR")).join("help"), &[]);
    String::from_utf8(shell.run(&Case::of(&format!("serf {args}"))).stderr).expect("help is text")
}

/// What stands between this heading and the next one of its level or above.
fn section<'a>(page: &'a str, heading: &str) -> Option<&'a str> {
    let (_, rest) = page.split_once(&format!("\n{heading}\n"))?;
    let level = heading.split(' ').next().unwrap_or_default().len();
    let ends = (1..=level).filter_map(|level| rest.find(&format!("\n{} ", "#".repeat(level))));
    Some(&rest[..ends.min().unwrap_or(rest.len())])
}

/// The names in backticks with which rows begin.
fn rows(section: &str) -> Vec<&str> {
    section.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next()).collect()
}

/// The flags that a help text lists, without dashes.
fn flags(help: &str) -> Vec<&str> {
    let labels = help.lines().filter_map(|line| line.strip_prefix("  ")?.split("  ").next());
    let names = labels.flat_map(|label| label.split(", ")).filter_map(|name| name.strip_prefix('-'));
    let mut names: Vec<&str> = names.map(|name| name.split('=').next().unwrap_or(name)).collect();
    names.sort_unstable();
    names.dedup();
    names
}

#[test]
fn compatibility_page_lists_all_flags() {
    let page = page("docs/reference/serf-compatibility.md");
    let table = section(&page, "## Commands and flags").expect("there is a section about flags");
    let commands = rows(table);
    assert_eq!(commands.len(), 15, "Serf has fifteen commands: {commands:?}");
    // The page on configuration has all settings.
    let settings: Vec<&str> =
        all_settings().into_iter().filter_map(Setting::flag).map(|flag| flag.0).collect();
    for command in commands {
        let start = format!("| `{command}` |");
        let row = table.lines().find(|line| line.starts_with(&start)).expect("the command has a row");
        let mut named: Vec<&str> = row.split('`').filter_map(|word| word.strip_prefix('-')).collect();
        named.sort_unstable();
        let help = help(&format!("{command} -help"));
        let elsewhere = if command == "agent" { settings.clone() } else { vec!["rpc-addr", "rpc-auth"] };
        let mut flags = flags(&help);
        flags.retain(|flag| !elsewhere.contains(flag));
        assert_eq!(named, flags, "the flags of {command}");
    }
}

/// The row of a setting in the page on configuration.
fn row(setting: &Setting) -> String {
    let code = |text: &str| if text.is_empty() { String::new() } else { format!("`{text}`") };
    let default =
        if setting.default.contains(' ') { setting.default.to_owned() } else { code(setting.default) };
    let reload = if setting.reload { "*reload*. " } else { "" };
    // The help is that of the flag.
    let opposite = if setting.is_opposite { "`false`: " } else { "" };
    let help = setting.help.trim();
    format!("| `{}` | {} | {default} | {reload}{opposite}{help} |", setting.key, code(setting.flag))
}

/// One row for each thing that keys of this record need.
fn rows_of_needs<R: Record>(place: &str) -> Vec<String> {
    let mut groups: Vec<(&str, Vec<&str>)> = Vec::new();
    for setting in R::KEYS {
        for need in setting.needs {
            match groups.iter_mut().find(|(what, _)| *what == need.what) {
                Some((_, keys)) => keys.push(setting.key),
                None => groups.push((need.what, vec![setting.key])),
            }
        }
    }

    let row = |(what, keys): (&str, Vec<&str>)| {
        format!("| {place} | `{}` | {} |", keys.join("`, `"), what.replace('\'', "`"))
    };
    groups.into_iter().map(row).collect()
}

fn table_of_needs() -> Vec<String> {
    [
        vec!["| In | Key | Needs |".to_owned(), "|---|---|---|".to_owned()],
        rows_of_needs::<File>("Top level"),
        rows_of_needs::<RawService>("`services`"),
        rows_of_needs::<RawServiceCheck>("`checks` of a service"),
        rows_of_needs::<RawCheck>("`checks`"),
        rows_of_needs::<RawFile>("`files`"),
        rows_of_needs::<RawDuty>("`duties`"),
        rows_of_needs::<RawKvToken>("`kv_tokens`"),
    ]
    .concat()
}

/// Replaces the first table below a heading.
fn with_table(page: &str, heading: &str, rows: &[String]) -> String {
    let (before, rest) = page.split_once(&format!("\n{heading}\n")).expect("the table has its section");
    let (remarks, rest) = rest.split_once("\n| ").expect("there is a table");
    let after = rest.split_once("\n\n").map_or_default(|(_, after)| format!("\n{after}"));
    format!("{before}\n{heading}\n{remarks}\n{}\n{after}", rows.join("\n"))
}

/// `VILLEIN_WRITE_DOCS=1` writes the tables down instead.
#[test]
fn configuration_page_lists_all_settings() {
    let mut rows = vec!["| key | flag | default | |".to_owned(), "|---|---|---|---|".to_owned()];
    for settings in all_settings().chunk_by(|one, next| one.group == next.group) {
        rows.push(format!("| **{}** | | | |", settings[0].group));
        rows.extend(settings.iter().copied().map(row));
    }
    let page = page("docs/reference/configuration.md");
    let wanted = with_table(&page, "## Every key and flag", &rows);
    let wanted = with_table(&wanted, "## What settings need", &table_of_needs());
    if env::var_os("VILLEIN_WRITE_DOCS").is_some() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/configuration.md");
        fs::write(path, &wanted).expect("the sources can be written");
    } else {
        assert!(
            page == wanted,
            "VILLEIN_WRITE_DOCS=1 writes the table of docs/reference/configuration.md anew"
        );
    }
}

#[test]
fn problems_page_explains_all_codes() {
    let page = page("docs/reference/problems.md");
    let (introduction, _) = page.split_once(" -->\n\n").expect("a comment ends the introduction");
    let wanted = format!("{introduction} -->\n\n{}", villein_model::problem::reference());
    if env::var_os("VILLEIN_WRITE_DOCS").is_some() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/problems.md");
        fs::write(path, &wanted).expect("the sources can be written");
    } else {
        assert!(page == wanted, "VILLEIN_WRITE_DOCS=1 writes docs/reference/problems.md anew");
    }
}

#[test]
fn compatibility_page_lists_only_existing_keys() {
    let page = page("docs/reference/serf-compatibility.md");
    let files = section(&page, "## Configuration files").expect("there is a section about files");
    let rows = rows(files);
    assert!(rows.len() > 5, "{rows:?}");
    // One means nothing, here and elsewhere.
    let unknown = rows.iter().filter(|row| File::KEYS.iter().all(|setting| setting.key != **row));
    assert_eq!(unknown.collect::<Vec<_>>(), [&"MsgpackUseNewTimeFormat"]);
}

#[test]
fn every_golden_transcript_is_replayed() {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests");
    let table = page("crates/cli/tests/golden/README.md");
    let replayed = section(&table, "## Where each is replayed").expect("the page has a table");
    let mut recordings = 0;
    for dir in ["agent", "cli"] {
        let files = fs::read_dir(tests.join("golden").join(dir)).expect("the directory is there");
        let names = files.map(|file| PathBuf::from(file.expect("it can be read").file_name()));
        for name in names.filter_map(|name| Some(name.to_str()?.strip_suffix(".txt")?.to_owned())) {
            let recording = format!("{dir}/{}", name.strip_suffix(".ours").unwrap_or(&name));
            let row = replayed.split(&format!("\n| {recording} | `")).nth(1);
            let row = row.unwrap_or_else(|| panic!("no row about {recording}"));
            let source = page(&format!("crates/{}", row.split('`').next().unwrap_or_default()));
            assert!(
                source.contains(&format!("\"{recording}\"")),
                "{recording} is not replayed where the table says"
            );
            recordings += 1;
        }
    }
    assert!(recordings > 60, "only {recordings} files were found");
}
