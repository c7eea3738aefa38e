//! Manual pages: one for the binary and one for each command.
//!
//! Titles, synopses and flags are generated from the command-line definition. Everything else comes from one snippet
//! per page in the `man` directory; the flags are inserted after its DESCRIPTION section. Invariant: a page covers
//! everything in its command's help. Tests check this for flags and configuration keys.

use crate::surface::{self, Help};
use clap::Command;
use clap_mangen::Man;

/// ENVIRONMENT and default EXIT STATUS of the commands that connect to an agent.
const CLIENT: &str = "client.roff";
/// SEE ALSO section of the command pages, with one page per line.
const END: &str = "end.roff";
/// Last paragraph of every page.
const MANUAL: &str =
    ".PP\nThe full manual is in\n.IR /usr/share/doc/villein/ ;\nstart with\n.IR README.md .\n";
/// Where the first page lists the commands.
const COMMANDS: &str = ".\\\" COMMANDS\n";
/// Defines a portable apostrophe. The generator repeats it in every part.
const PREAMBLE: &str = ".ie \\n(.g .ds Aq \\(aq\n.el .ds Aq '\n";

/// File name and text of each page; `date` is like 2026-01-31.
///
/// # Errors
/// Names the snippet that is missing.
pub(crate) fn all(program: &Command, version: &str, date: &str) -> Result<Vec<(String, String)>, String> {
    let read = |name: &str| crate::snippet(&format!("man/{name}"));
    let usage = "villein COMMAND [flags] [arguments]\nvillein COMMAND -help\nvillein -help\nvillein -v";
    let mut surface = surface::of(program, Help::Full)
        .about("service discovery, health checks and failover for Linux hosts")
        .override_usage(usage);
    surface.build();
    let (client, end) = (read(CLIENT)?, read(END)?);
    let source = format!("villein {version}");
    let page = |command: &Command, text: &str, has_flags: bool| {
        let man = Man::new(command.clone()).date(date).source(&source).manual("Villein Manual");
        written(&man, text, has_flags)
    };
    let commands = surface.get_subcommands().map(|command| {
        let about = command.get_about().map_or_default(ToString::to_string);
        format!(".TP\n.BR villein\\-{} (1)\n{about}\n", command.get_name().replace('-', "\\-"))
    });
    let text = read("villein.roff")?.replace(COMMANDS, &commands.collect::<String>());
    // The synopsis shows its few flags.
    let mut pages = vec![("villein.1".to_owned(), page(&surface, &text, false)?)];
    for command in surface.get_subcommands() {
        let name = command.get_name();
        let mut text = read(&format!("{name}.roff"))?;
        if command.get_arguments().any(|flag| flag.get_long() == Some("rpc-auth")) {
            text = with_client(&text, &client);
        }
        text.push_str(&others(&end, name));
        let has_flags = command.get_arguments().any(|flag| flag.get_long().is_some());
        pages.push((format!("villein-{name}.1"), page(command, &text, has_flags)?));
    }
    Ok(pages)
}

/// Merges the shared `client` sections into a page. A page's own EXIT STATUS replaces the default, and its own
/// ENVIRONMENT is extended.
fn with_client(text: &str, client: &str) -> String {
    const ENVIRONMENT: &str = ".SH ENVIRONMENT\n";
    const EXIT_STATUS: &str = ".SH \"EXIT STATUS\"\n";
    let (variables, statuses) = client.split_at(client.find(EXIT_STATUS).unwrap_or(client.len()));
    let at = text.find(EXIT_STATUS).or_else(|| text.find(".SH EXAMPLES\n")).unwrap_or(text.len());
    let (before, after) = text.split_at(at);
    let variables =
        if before.contains(ENVIRONMENT) { variables.trim_start_matches(ENVIRONMENT) } else { variables };
    let statuses = if after.starts_with(EXIT_STATUS) { "" } else { statuses };
    [before, variables, statuses, after].concat()
}

/// The SEE ALSO section `end` without this command's own page.
fn others(end: &str, command: &str) -> String {
    let own = format!(".BR villein\\-{} (1)", command.replace('-', "\\-"));
    let mut lines = end.lines().map(|line| line.trim_end_matches(',')).filter(|line| *line != own);
    let heading = lines.next().unwrap_or_default();
    format!("{heading}\n{}\n", lines.collect::<Vec<_>>().join(",\n"))
}

/// Combines the generated sections with the snippet `text`.
fn written(man: &Man, text: &str, has_flags: bool) -> Result<String, String> {
    let (mut head, mut flags) = (Vec::new(), Vec::new());
    man.render_title(&mut head)
        .and_then(|()| man.render_name_section(&mut head))
        .and_then(|()| man.render_synopsis_section(&mut head))
        .and_then(|()| if has_flags { man.render_options_section(&mut flags) } else { Ok(()) })
        .map_err(|error| format!("a manual page: {error}"))?;
    let (head, flags) = (String::from_utf8_lossy(&head), String::from_utf8_lossy(&flags));
    let second = text.match_indices("\n.SH ").next().map_or(text.len(), |(at, _)| at + 1);
    let (before, after) = text.split_at(second);
    let generated = [head.replace(PREAMBLE, ""), before.to_owned(), go_flags(&flags.replace(PREAMBLE, ""))];
    Ok(format!("{PREAMBLE}{}{after}{MANUAL}", generated.concat()))
}

/// Rewrites flags as they are typed (`-flag=VALUE`), and turns flag groups into subsections.
fn go_flags(section: &str) -> String {
    let mut text = String::new();
    for line in section.lines() {
        let line = match line.strip_prefix(".SH ") {
            Some(group) if group != "OPTIONS" => {
                let group = group.trim_matches('"');
                let (first, rest) = group.split_at(group.len().min(1));
                format!(".SS {first}{}", rest.to_lowercase())
            }
            _ => line.replace("\\fB\\-\\-", "\\fB\\-").replace("\\fI<", "\\fI").replace(">\\fR", "\\fR"),
        };
        text = format!("{text}{line}\n");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein_cli::args::program;

    fn pages() -> Vec<(String, String)> {
        all(&program(), "1.2.3", "2026-01-31").expect("every page has its snippet")
    }

    #[test]
    fn page_sections_are_in_order() {
        let parts = ["\n.TH ", "\n.SH NAME", "\n.SH SYNOPSIS", "\n.SH DESCRIPTION", "\n.SH OPTIONS"];
        for (name, text) in pages() {
            let mut rest = &text[..];
            let ends = ["\n.SH \"EXIT STATUS\"", "\n.SH \"SEE ALSO\""];
            for part in parts.iter().chain(&ends) {
                if *part == "\n.SH OPTIONS" && !text.contains(part) {
                    continue;
                }
                let (_, behind) = rest.split_once(part).unwrap_or_else(|| panic!("{name}: no {part:?}"));
                rest = behind;
            }
            assert_eq!(text.matches(PREAMBLE).count(), 1, "{name}");
            assert!(!text.contains("\\fB\\-\\-"), "{name} shows two dashes");
        }
    }

    #[test]
    fn no_page_has_a_section_twice() {
        for (name, text) in pages() {
            let mut seen = std::collections::BTreeSet::new();
            for heading in text.lines().filter_map(|line| line.strip_prefix(".SH ")) {
                assert!(seen.insert(heading.trim_matches('"')), "{name} has {heading} twice");
            }
        }
    }

    #[test]
    fn shared_sections_are_merged_into_a_page() {
        let client = ".SH ENVIRONMENT\nshared\n.SH \"EXIT STATUS\"\ndefault\n";
        assert_eq!(with_client("a\n.SH EXAMPLES\nb\n", client), format!("a\n{client}.SH EXAMPLES\nb\n"));
        assert_eq!(
            with_client(".SH ENVIRONMENT\nown\n.SH \"EXIT STATUS\"\nown\n", client),
            ".SH ENVIRONMENT\nown\nshared\n.SH \"EXIT STATUS\"\nown\n"
        );
    }

    #[test]
    fn every_page_points_to_the_manual() {
        for (name, text) in pages() {
            let (_, end) = text.split_once("\n.SH \"SEE ALSO\"\n").expect("each page names others");
            assert!(end.contains("/usr/share/doc/villein/"), "{name}");
        }
    }

    #[test]
    fn sighup_lists_every_reloadable_key() {
        let program = program();
        let agent = program.find_subcommand("agent").expect("it is a command");
        let notes = agent.get_after_help().expect("it has notes").to_string();
        let (_, keys) = notes.split_once("restart:").expect("the help lists the reloadable keys");
        let (keys, _) = keys.split_once(".\n").expect("the list is one sentence");
        let page = crate::snippet("man/agent.roff").expect("it has a page");
        let (_, entry) = page.split_once(".B SIGHUP\n").expect("the page describes SIGHUP");
        let (entry, _) = entry.split_once(".TP\n").expect("another signal follows");
        let listed: Vec<&str> =
            entry.lines().filter_map(|line| line.strip_prefix(".BR ")?.split(' ').next()).collect();
        assert_eq!(listed, keys.split(',').map(str::trim).collect::<Vec<_>>());
    }

    #[test]
    fn see_also_omits_own_page() {
        for (name, text) in pages() {
            let (_, others) = text.split_once("\n.SH \"SEE ALSO\"\n").expect("each page names others");
            let page = |name: &str| format!(".BR {} (1)", name.replace('-', "\\-"));
            let named: Vec<&str> = others.lines().take_while(|line| line.starts_with(".BR")).collect();
            let (last, before) = named.split_last().unwrap_or_else(|| panic!("{name} names none"));
            assert!(
                last.ends_with(')') && before.iter().all(|line| line.ends_with("),")),
                "{name}: {named:?}"
            );
            let names = |wanted: &str| named.iter().any(|line| line.trim_end_matches(',') == page(wanted));
            let own = name.strip_suffix(".1").expect("all are of section 1");
            for wanted in ["villein", "villein-agent"] {
                assert_eq!(names(wanted), wanted != own, "{name}: {wanted}");
            }
            assert!(!names(own), "{name}");
        }
    }

    #[test]
    fn every_flag_is_on_its_page() {
        let pages = pages();
        let mut flags = 0;
        for command in program().get_subcommands() {
            let name = format!("villein-{}.1", command.get_name());
            let (_, text) = pages.iter().find(|(page, _)| *page == name).expect("each command has a page");
            for flag in command.get_opts().filter_map(clap::Arg::get_long_and_visible_aliases).flatten() {
                flags += 1;
                assert!(
                    text.contains(&format!("\n\\fB\\-{}\\fR", flag.replace('-', "\\-"))),
                    "{name}: -{flag}"
                );
            }
        }
        assert!(flags > 60, "only {flags} flags were found");
    }

    #[test]
    fn agent_page_has_help_on_files_and_handlers() {
        let program = program();
        let agent = program.find_subcommand("agent").expect("it is a command");
        let notes = agent.get_after_help().expect("it has notes").to_string();
        let (_, text) =
            pages().into_iter().find(|(name, _)| name == "villein-agent.1").expect("it has a page");
        let is_key = |word: &&str| word.contains('_') && !word.contains("__") && !word.ends_with('_');
        let words = notes.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
        let keys: Vec<&str> = words.filter(is_key).collect();
        assert!(keys.len() > 20, "the notes name only {keys:?}");
        for key in keys {
            assert!(text.contains(key), "{key}");
        }
    }

    #[test]
    fn flag_groups_are_subsections() {
        let section = ".SH OPTIONS\n.TP\n\\fB\\-\\-a\\fR=\\fI<B>\\fR\nIt\n.SH \"FINDING OTHERS\"\n";
        let expected = ".SH OPTIONS\n.TP\n\\fB\\-a\\fR=\\fIB\\fR\nIt\n.SS Finding others\n";
        assert_eq!(go_flags(section), expected);
    }
}
