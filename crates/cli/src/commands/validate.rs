//! `validate`: reads configuration files as an agent would, and reports errors and warnings.
//!
//! The host finds the diagnostics for the merged files; this module assigns each to a file and a line. `-elsewhere` skips
//! the checks that depend on the machine. Invariant: the exit status is 0 only if an agent starts with these files, and with
//! `-strict` only if there is no warning either.

use std::io::Write;
use std::path::{Path, PathBuf};

use villein_client::{Failure, Outcome};
use villein_config::File;
use villein_config::decoder::{DecodeError, Decoded, decode};
use villein_config::diagnostic::{Diagnostic, Severity, key_errors};
use villein_config::lint::effect::{self, Located};
use villein_config::origins::Origins;
use villein_host::fs::config_dir::Listing;
use villein_host::fs::files;
use villein_host::preflight::validate::{Diagnostics, diagnose};
use villein_host::preflight::warnings::exposed_secret;
use villein_model::text::escape;

use super::config::CONFIG_DIR;
use crate::args::ValidateArgs;
use crate::terminal::Terminal;

const NO_PATH: &str = "At least one file or directory must be specified.
Only on a terminal does it default to /etc/villein: in a pipe or a script, name that directory.";

/// One file with its diagnostics, or a path that could not be read.
#[derive(Default)]
struct Source {
    path: String,
    /// The settings, as far as they could be parsed.
    decoded: Decoded,
    /// Whether the whole file could be parsed.
    is_complete: bool,
    diagnostics: Vec<Diagnostic>,
}

pub(crate) fn run(args: &ValidateArgs, out: &mut impl Write) -> Outcome {
    // A script relies on the failure of `validate $FILES` if that variable is empty.
    if args.paths.is_empty() && Terminal::of_output().is_some() {
        return check(&ValidateArgs { paths: vec![CONFIG_DIR.into()], ..*args }, true, out);
    }
    check(args, true, out)
}

/// Prints only errors and warnings, without the line for each file that passes.
pub(crate) fn run_quietly(args: &ValidateArgs, out: &mut impl Write) -> Outcome {
    check(args, false, out)
}

fn check(args: &ValidateArgs, lists_passed: bool, out: &mut impl Write) -> Outcome {
    let given = |path: &&PathBuf| !path.as_os_str().is_empty();
    let paths: Vec<&PathBuf> = args.paths.iter().filter(given).collect();
    if paths.is_empty() {
        return Err(Failure::Misuse(Some(NO_PATH)));
    }
    let mut sources = Vec::new();
    for path in paths {
        match files::config_files(path) {
            Ok(Listing { files, passed_over }) => {
                for line in passed_over {
                    writeln!(out, "{}", escape::line(line.as_bytes()))?;
                }
                sources.extend(files.iter().map(|path| source(path)));
            }
            Err(why) => sources.push(unreadable(path, why)),
        }
    }
    // An agent without any settings is not what the user of a configuration directory wants.
    if sources.is_empty() {
        return Err(Failure::AlreadyReported);
    }
    if !args.elsewhere {
        for source in &mut sources {
            let Source { path, decoded, diagnostics, .. } = source;
            let exposed = exposed_secret(Path::new(path), &decoded.file);
            diagnostics.extend(exposed.map(|found| Diagnostic { line: decoded.line(&found.key), ..found }));
        }
    }
    check_together(&mut sources, !args.elsewhere);
    for source in &sources {
        let mut sorted: Vec<&Diagnostic> = source.diagnostics.iter().collect();
        // On one line, errors come first, in the order in which they were found.
        sorted.sort_by_key(|found| (found.line, found.severity.max(Severity::Error)));
        for found in sorted {
            writeln!(out, "{}", found.in_file(&source.path))?;
        }
        if lists_passed && !source.fails(args.strict) {
            writeln!(out, "{}: ok", source.path)?;
        }
    }
    if sources.iter().all(|source| !source.fails(args.strict)) {
        Ok(())
    } else {
        Err(Failure::AlreadyReported)
    }
}

fn source(path: &Path) -> Source {
    match files::read_existing(path) {
        Ok(bytes) => {
            let mut source = Source { path: path.display().to_string(), ..read(&bytes) };
            let is_hcl = path.extension().is_some_and(|extension| extension == "hcl")
                && !bytes.trim_ascii_start().starts_with(b"{");
            if is_hcl
                && !source.is_complete
                && let Some(error) = source.diagnostics.first_mut()
            {
                let separator = if error.remedy.is_empty() { "" } else { ", or " };
                error.remedy.extend([separator, "translate a Consul file with 'villein from-consul'"]);
            }
            source
        }
        Err(why) => unreadable(path, why),
    }
}

fn unreadable(path: &Path, why: String) -> Source {
    Source {
        path: path.display().to_string(),
        diagnostics: vec![Diagnostic::fatal("", why)],
        ..Source::default()
    }
}

/// Decodes a file, and collects the diagnostics about its text.
fn read(bytes: &[u8]) -> Source {
    let read = decode(bytes);
    let is_complete = read.is_ok();
    let (decoded, problems) = match read {
        Ok(decoded) => (decoded, Vec::new()),
        Err(DecodeError { problems, understood, .. }) => (*understood, problems),
    };
    let mut diagnostics = Vec::new();
    for (severity, problems) in [
        (Severity::Fatal, &problems),
        (Severity::Error, &decoded.mistakes),
        (Severity::Warning, &decoded.warnings),
    ] {
        diagnostics.extend(problems.iter().map(|problem| Diagnostic::of(severity, problem.clone())));
    }
    Source { path: String::new(), decoded, is_complete, diagnostics }
}

/// Checks all files together, because an agent uses them together, and then each file alone.
fn check_together(sources: &mut Vec<Source>, is_here: bool) {
    let files = sources.iter().map(|source| (source.path.clone(), source.decoded.clone()));
    let origins = Origins::new(files.collect(), &File::default());
    let Diagnostics { settings: mut all, state_files } = diagnose(&origins.merged(), is_here);
    for copy in origins.copies() {
        all.retain(|found| found.severity != Severity::Fatal || found.key != copy.key);
        all.push(Diagnostic::of(Severity::Fatal, copy));
    }
    // A setting that seems to be missing may be in a part that could not be decoded.
    if !sources.iter().all(|source| source.is_complete) {
        let is_about_default = |found: &Diagnostic| origins.place(found.clone().into()).0.is_none();
        all.retain(|found| {
            found.severity != Severity::Fatal || found.key != "mdns.interface" && !is_about_default(found)
        });
    }
    all.sort_by_key(|found| found.severity);
    let mut warnings = all.split_off(all.partition_point(|found| found.severity <= Severity::Error));
    combine(&mut all, &mut warnings);
    warnings.extend(origins.other_voters().map(|problem| Diagnostic::of(Severity::Warning, problem)));
    warnings.extend(effect::voter_count(&origins.merged()));
    for found in all.into_iter().chain(warnings) {
        let (at, placed) = origins.place(found.clone().into());
        let found = Diagnostic { line: placed.line, key: placed.key, ..found };
        let at = at.unwrap_or(sources.len() - 1);
        let source = &mut sources[at];
        // A value of the wrong type is reported already, and is not missing as well.
        if source.is_complete || !source.explains(&found) {
            source.diagnostics.push(found);
        }
    }
    add_ineffective(sources);
    for source in sources.iter_mut() {
        source.add_overridden();
    }
    let state_files = state_files.into_iter().filter(|(_, diagnostics)| !diagnostics.is_empty());
    sources.extend(state_files.map(|(path, diagnostics)| Source { path, diagnostics, ..Source::default() }));
}

/// Adds the warnings about settings that have no effect.
fn add_ineffective(sources: &mut [Source]) {
    // What a setting needs may be in a part that could not be decoded.
    if !sources.iter().all(|source| source.is_complete) {
        return;
    }

    let files: Vec<_> = sources.iter().map(|source| (source.path.clone(), source.decoded.clone())).collect();
    for Located { file, diagnostic } in effect::lint(&files, &File::default()) {
        sources[file.unwrap_or(files.len() - 1)].diagnostics.push(diagnostic);
    }
}

impl Source {
    /// Adds errors in this file that have no effect because another file overrides the setting.
    fn add_overridden(&mut self) {
        // Merging also removes empty texts and zeros, which mean the same as no value.
        let alone = File::merged([self.decoded.file.clone()], &File::default());
        // Lists are concatenated, so no file overrides them.
        let is_single = |error: &Diagnostic| !error.key.contains('[') && error.key != "lease_voters";
        for error in key_errors(&alone).into_iter().filter(is_single) {
            if !self.diagnostics.iter().any(|known| known.key == error.key && known.reason == error.reason) {
                let line = self.decoded.line(&error.key);
                let remedy = "this has no effect, because another file overrides the key".to_owned();
                self.diagnostics.push(Diagnostic { severity: Severity::Info, line, remedy, ..error });
            }
        }
    }

    /// Whether a value of an entry is missing only because a key of that entry could not be decoded.
    fn explains(&self, found: &Diagnostic) -> bool {
        let entry = |found: &Diagnostic| found.key.split_once(']').map(|(entry, _)| entry.to_owned());
        let mut errors = self.diagnostics.iter().filter(|known| known.severity <= Severity::Error);
        found.is_missing && errors.any(|error| entry(error) == entry(found))
    }

    fn fails(&self, is_strict: bool) -> bool {
        let threshold = if is_strict { Severity::Warning } else { Severity::Error };
        self.diagnostics.iter().any(|found| found.severity <= threshold)
    }
}

/// Combines an error and a warning about the same value into one line: the warning knows what was meant.
fn combine(errors: &mut [Diagnostic], warnings: &mut Vec<Diagnostic>) {
    for error in errors {
        // The checks of the machine name the list `http_addr`, not its element.
        let is_same = |warning: &Diagnostic| {
            warning.severity == Severity::Warning
                && (warning.key == error.key
                    || ["http_addr", "consul_addr"].contains(&&*error.key)
                        && warning.key.starts_with(&error.key))
        };
        let Some(at) = warnings.iter().position(is_same) else { continue };
        // The released address parsers return their reason and their advice as one string.
        if error.reason.contains(": write ") {
            warnings.remove(at);
        } else if warnings[at].is_correction {
            let Diagnostic { key, remedy, .. } = warnings.remove(at);
            (error.key, error.remedy) = (key, remedy);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ops::RangeBounds;

    impl Source {
        fn select(&self, severities: impl RangeBounds<Severity>) -> Vec<Diagnostic> {
            self.diagnostics.iter().filter(|found| severities.contains(&found.severity)).cloned().collect()
        }
    }

    /// Findings about each of these files, mistakes first, without checks of the machine.
    fn diagnostics(files: &[(&str, &str)]) -> Vec<Vec<String>> {
        let file = |(path, text): &(&str, &str)| Source { path: (*path).to_owned(), ..read(text.as_bytes()) };
        let mut sources: Vec<Source> = files.iter().map(file).collect();
        check_together(&mut sources, false);
        let shown = |source: Source| {
            let mut problems: Vec<String> = source
                .select(..=Severity::Error)
                .iter()
                .map(|problem| problem.in_file(&source.path))
                .collect();
            problems.sort();
            problems.extend(
                source
                    .select(Severity::Info..)
                    .iter()
                    .map(|notice| format!("({})", notice.in_file(&source.path))),
            );
            problems
        };
        sources.into_iter().map(shown).collect()
    }

    #[test]
    fn errors_are_reported_with_file_and_line() {
        let text = "{\"log_level\": \"x\",\n \"bind\": \"1:2:3\",\n \"rpc_addr\": \"127.0.0.1\", \"bogus\": 1,\n\
                    \"event_handlers\": [\"a.sh\",\n5,\n\"bogus=x\"], \"log_level\": \"y\"} {}";
        let expected = [
            "c.json:1: 'log_level': is repeated on line 6, and only the last value applies",
            "c.json:2: 'bind': address 1:2:3: too many colons in address",
            "c.json:3: 'bogus': is unknown",
            "c.json:3: 'rpc_addr': address 127.0.0.1: missing port in address",
            "c.json:5: 'event_handlers[1]': expected type 'string', got unconvertible type 'float64', value: '5'",
            "c.json:6: 'event_handlers[2]': Invalid event script: Event 'bogus' invoking 'x'",
            "c.json:6: 'log_level': Invalid log level: Y. Valid log levels are: [TRACE DEBUG INFO WARN ERR]",
            "c.json:6: what follows the first JSON value is ignored",
        ];
        let found = diagnostics(&[("c.json", text)]).remove(0);
        assert_eq!(found.len(), expected.len(), "{found:?}");
        for (found, expected) in found.iter().zip(expected) {
            assert!(found.starts_with(expected), "{found}");
        }
        let nothing = "{\"bind\": \"\", \"protocol\": -3, \"log_level\": \"\", \"profile\": \"\"}";
        assert_eq!(diagnostics(&[("c.json", nothing)]), [[""; 0]]);
        assert!(diagnostics(&[("c.json", "[]")])[0][0].starts_with("c.json: '' expected a map, got 'slice'"));
    }

    #[test]
    fn cross_file_error_is_attributed_to_the_last_file_involved() {
        let found = diagnostics(&[
            ("a", "{\"tags\": {\"x\": \"y\"}, \"role\": \"r\"}"),
            ("b", "{\n\"tags_file\": \"/none/t\"}"),
            ("c", "{\"node_name\": \"c\"}"),
        ]);
        let role = "(a:1: 'role': Deprecation warning: 'Role' has been replaced with 'Tags')";
        let tags = "b:2: 'tags_file': Tags config not allowed while using tag files";
        assert_eq!(found, [vec![role], vec![tags], vec![]]);
    }

    #[test]
    fn list_entries_are_attributed_to_their_files() {
        let found = diagnostics(&[
            ("a", "{\"event_handlers\": [\"a.sh\", \"b.sh\"], \"retry_join\": [\"a\"]}"),
            ("b", "{\"event_handlers\": [\"c.sh\",\n\"bogus=d.sh\"], \"retry_join\": [\"b\",\n\n\"c,d\"]}"),
        ]);
        assert_eq!((found[0].len(), found[1].len()), (0, 2), "{found:?}");
        assert!(found[1][0].starts_with("b:2: 'event_handlers[1]': "), "{found:?}");
        assert!(found[1][1].starts_with("b:4: 'retry_join[1]': address c,d: "), "{found:?}");
    }

    #[test]
    fn duties_and_voters_may_be_in_different_files() {
        let duty = |name: &str| format!("{{\"duties\": [{{\"name\": {name:?}, \"run\": \"x\"}}]}}");
        let (voters, one, two) = (("v", "{\"lease_voters\": [\"a\"]}"), duty("one"), duty(""));
        assert_eq!(diagnostics(&[voters, ("a", &one)]), [[""; 0]; 2]);
        let found = diagnostics(&[("a", &two), ("b", &one), voters]);
        assert_eq!(found, [vec!["a:1: 'duties[0].name': is missing"], vec![], vec![]]);
        let found = diagnostics(&[("a", &one), ("b", "{}")]);
        assert!(found[0][0].starts_with("a:1: 'duties': need voters: "), "{found:?}");
    }

    #[test]
    fn overridden_error_is_only_a_warning() {
        let found = diagnostics(&[("a", "{\"profile\": \"x\"}"), ("b", "{\"profile\": \"wan\"}")]);
        let why = "this has no effect, because another file overrides the key";
        assert_eq!(found, [vec![format!("(a:1: 'profile': Unknown profile: x: {why})")], vec![]]);
    }

    #[test]
    fn missing_key_is_not_reported_if_its_file_is_unreadable() {
        let found = |text: &str| {
            let mut found = diagnostics(&[("a", "{\"mdns\": {\"interface\": \"lo\"}}"), ("b", text)]);
            found.remove(0).len()
        };
        assert_eq!(found("{\"discover\": \"x\"}"), 0);
        assert_eq!(found("{\"discover\": 5}"), 0);
        assert_eq!(found("{\"discover\": \"x\""), 0);
        assert_eq!(found("{}"), 1);
    }
}
