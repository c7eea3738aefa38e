//! The command line as users see it, derived from the parser's definition for the man page and completion generators.
//!
//! The parser's definition takes raw bytes, hides positional arguments and reads booleans as Go does. Here each flag has
//! a kind that a shell or a man page can show: a switch, a value, one of a few choices, or a path. Names, order, groups,
//! defaults and help come from the definition. The kinds of values are listed here, because the parser treats them all
//! as text. Invariant: nothing is offered that the binary does not accept.

use clap::{Arg, ArgAction, Command, ValueHint};

/// Flags with a fixed set of values. The set may differ between commands; the help of the flag identifies it.
const CHOICES: &[(&str, &[&str])] = &[
    ("dialect", &["auto", "serf"]),
    ("format", &["text", "json"]),
    ("format", &["hosts", "prometheus", "ansible", "json"]),
    ("log-format", &["text", "json"]),
    ("log-level", &["trace", "debug", "info", "warn", "err"]),
    ("profile", &["lan", "wan", "local"]),
    ("protocol", &["2", "3", "4", "5"]),
    ("runtime", &["auto", "smol", "glommio"]),
    ("status", &["alive", "leaving", "left", "failed"]),
];

/// Flags whose value is, or starts with, the path of a file.
const FILES: &[&str] = &[
    "config-file",
    "env-file",
    "event-handler",
    "events-file",
    "keyring-file",
    "out",
    "record",
    "snapshot",
    "tags-file",
];

/// Flags that take the path of a directory.
const DIRECTORIES: &[&str] = &["config-dir", "extract"];

/// Commands whose first argument is a verb.
pub(crate) const VERBS: &[(&str, &[&str])] = &[
    ("compose", &["publish", "rollout"]),
    ("duties", &["move"]),
    ("expel", &["seal", "install", "use", "finish", "cancel"]),
    ("keys", &["rotate"]),
    ("kv", &["get", "put", "delete", "list", "watch", "export", "import", "encrypt"]),
    ("voters", &["set", "auto", "dismiss", "recover", "reset"]),
];

/// How much of a flag's help to include.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Help {
    /// As much as fits next to a flag in a completion menu.
    Short,
    /// All of it.
    Full,
}

/// The whole command line, with the commands sorted by name.
pub(crate) fn of(program: &Command, help: Help) -> Command {
    let mut commands: Vec<&Command> = program.get_subcommands().collect();
    commands.sort_by_key(|command| command.get_name());
    Command::new(program.get_name().to_owned())
        .disable_help_flag(true)
        .disable_help_subcommand(true)
        .arg(switch("help").long("help").help("List the commands"))
        .arg(switch("version").short('v').help("Print the version"))
        .subcommands(commands.into_iter().map(|command| subcommand(command, help)))
        // It has no man page of its own.
        .subcommands(
            (help == Help::Short).then(|| Command::new("help").about("Explain a command or a problem")),
        )
}

fn subcommand(command: &Command, help: Help) -> Command {
    let name = command.get_name();
    let mut usage = format!("villein {name}");
    let mut derived = Command::new(name.to_owned()).disable_help_flag(true);
    if let Some(about) = command.get_about() {
        derived = derived.about(about.to_string());
    }
    if command.get_opts().next().is_some() {
        usage.push_str(" [flags]");
        derived = derived.arg(switch("help").long("help").help("Show help").display_order(usize::MAX));
    }
    for flag in command.get_opts() {
        for name in flag.get_long_and_visible_aliases().unwrap_or_default() {
            derived = derived.arg(derive_flag(flag, name, help));
        }
    }
    let words = command.get_positionals().filter_map(|words| words.get_value_names()?.first());
    for words in words.filter(|words| !words.is_empty()) {
        usage = format!("{usage} {words}");
        if words.contains("PATH") {
            derived = derived.arg(Arg::new("paths").num_args(0..).value_hint(ValueHint::AnyPath).hide(true));
        }
    }

    // The man pages describe the verbs in their own text.
    if help == Help::Short
        && let Some((_, verbs)) = VERBS.iter().find(|(command, _)| *command == name)
    {
        derived = derived.arg(Arg::new("verb").value_parser(verbs.to_vec()));
    }
    derived.override_usage(usage)
}

fn switch(name: &str) -> Arg {
    Arg::new(name.to_owned()).action(ArgAction::SetTrue)
}

/// One flag under one of its names.
fn derive_flag(flag: &Arg, name: &str, help: Help) -> Arg {
    let text = flag.get_help().map_or_default(ToString::to_string);
    let text = match help {
        Help::Short => shortened(&text).to_owned(),
        Help::Full => text,
    };
    let derived = Arg::new(name.to_owned()).long(name.to_owned()).help(text);
    let derived = match flag.get_help_heading() {
        Some(heading) => derived.help_heading(heading.to_owned()),
        None => derived,
    };
    let value = flag.get_value_names().and_then(|names| names.first()).map_or("", |name| name.as_str());
    if flag.is_require_equals_set() && value != "BOOL" {
        return derived.action(ArgAction::SetTrue);
    }
    let is_list = matches!(flag.get_action(), ArgAction::Append);
    let action = if is_list { ArgAction::Append } else { ArgAction::Set };
    // Zsh would run the text after a colon as a command.
    let shown = match help {
        Help::Short => value.split([':', '[']).find(|part| !part.is_empty()).unwrap_or_default(),
        Help::Full => value,
    };
    let derived = derived.action(action).value_name(shown.to_owned()).require_equals(true);
    if value == "BOOL" {
        return derived.value_parser(["false", "true"]).hide_possible_values(true);
    }
    if let Some(words) = choices(flag, name) {
        return derived.value_parser(words.to_vec()).hide_possible_values(true);
    }
    derived.value_hint(match name {
        name if FILES.contains(&name) => ValueHint::FilePath,
        name if DIRECTORIES.contains(&name) => ValueHint::DirPath,
        _ => ValueHint::Other,
    })
}

/// The values that a flag accepts, if it has a fixed set.
fn choices(flag: &Arg, name: &str) -> Option<&'static [&'static str]> {
    let help = flag.get_help()?.to_string();
    let is_listed = |words: &[&str]| help.contains(words[0]) && help.contains(words[words.len() - 1]);
    CHOICES.iter().find(|(flag, words)| *flag == name && is_listed(words)).map(|(_, words)| *words)
}

/// The beginning of a help text, up to its first detail.
fn shortened(help: &str) -> &str {
    let ends = ["; ", ". ", ": ", " [default"].into_iter().filter_map(|end| help.find(end));
    // A short label before a colon means nothing on its own.
    &help[..ends.filter(|&end| end > 12).min().unwrap_or(help.len())]
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein_cli::args::program;

    fn flags(command: &Command) -> Vec<String> {
        let longs = command.get_opts().filter_map(Arg::get_long_and_visible_aliases).flatten();
        longs.map(ToOwned::to_owned).collect()
    }

    #[test]
    fn every_flag_of_every_command_appears_once() {
        let (program, mut found) = (program(), 0);
        let surface = of(&program, Help::Short);
        for command in program.get_subcommands() {
            let derived = surface.find_subcommand(command.get_name()).expect("no command is left out");
            let mut derived: Vec<String> =
                derived.get_arguments().filter_map(Arg::get_long).map(ToOwned::to_owned).collect();
            derived.retain(|name| name != "help");
            assert_eq!(derived, flags(command), "{}", command.get_name());
            found += derived.len();
        }
        assert!(found > 60, "only {found} flags were found");
        surface.clone().debug_assert();
    }

    #[test]
    fn flag_values_match_help() {
        let program = program();
        let commands = || program.get_subcommands();
        for (name, known) in CHOICES {
            let flags: Vec<&Arg> = commands()
                // Its profiles are those of the user's project.
                .filter(|command| command.get_name() != "compose" || *name != "profile")
                .flat_map(Command::get_opts)
                .filter(|flag| flag.get_long() == Some(name) && flag.get_help().is_some())
                .collect();
            assert!(flags.iter().any(|flag| choices(flag, name) == Some(known)), "nothing takes {known:?}");
            let odd = flags.iter().find(|flag| choices(flag, name).is_none());
            assert!(odd.is_none(), "-{name} does not list its values in its help: {odd:?}");
        }
        for name in FILES.iter().chain(DIRECTORIES) {
            assert!(commands().any(|command| flags(command).iter().any(|flag| flag == name)), "-{name}");
        }
    }

    #[test]
    fn verbs_match_help() {
        let is_verb = |word: &&str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_lowercase());
        for command in program().get_subcommands() {
            let name = command.get_name();
            let verbs = VERBS.iter().find(|(known, _)| *known == name).map_or(&[][..], |(_, verbs)| *verbs);
            let usage = command.get_positionals().filter_map(Arg::get_value_names).flatten();
            let in_usage: Vec<&str> =
                usage.flat_map(|text| text.split([' ', '[', ']'])).filter(is_verb).collect();
            if in_usage.is_empty() {
                let notes = command.get_after_help().map_or_default(ToString::to_string);
                assert!(verbs.iter().all(|verb| notes.contains(&format!(" {verb}"))), "{name}");

                let actions = notes.lines().skip_while(|line| *line != "Actions:").skip(1);
                for action in
                    actions.map_while(|line| line.strip_prefix("  ")?.split(' ').next()).filter(is_verb)
                {
                    assert!(verbs.contains(&action), "{name} {action} is not completed");
                }
            } else {
                assert_eq!(in_usage, verbs, "{name}");
            }
        }
    }

    #[test]
    fn short_help_ends_before_details() {
        let cases = [
            ("Name of this node; must be unique [default: host name]", "Name of this node"),
            ("Timing: lan, wan, local [default: lan]", "Timing: lan, wan, local"),
            ("Also send the log to syslog", "Also send the log to syslog"),
            ("Send it. If it is there, no", "Send it. If it is there, no"),
            ("Deprecated: sets the tag \"role\"", "Deprecated: sets the tag \"role\""),
        ];
        for (help, short) in cases {
            assert_eq!(shortened(help), short);
        }
    }
}
