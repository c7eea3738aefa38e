//! Finds the command for a command line (cli.md 1.1), runs it, and turns its outcome into an exit status.
//!
//! Decides which command runs, and when and where help is shown. Requested help goes to stdout; under the name `serf`
//! it goes to stderr, and all of it follows each mistake on stdout.
//! The commands decide everything else. Invariant: at most one help text is printed.

use std::ffi::{OsStr, OsString};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use villein_guard::driver;
use villein_model::join_token::JoinToken;
use villein_model::problem;
use villein_model::service::ServiceName;

use clap::{Arg, Command};

use crate::args::{self, Invocation};
use crate::goflags::{self, Fault};
use crate::mistyped::TypographicFlag;
use crate::persona::Persona;
use crate::terminal::Terminal;
use crate::{agent, commands, extra_args, govalue, habits, help, member_filter, misplaced_token, overview};
use villein_client::{Failure, warn};

/// Exit status when no command is named.
const NO_COMMAND: u8 = 127;
/// Longest word that is treated as the name of a command. Keys are longer.
const NAME_MAX: usize = 20;
/// Exit status when no program reads the output any more: the one that a shell shows for SIGPIPE.
const BROKEN_PIPE: u8 = 128 + 13;

/// What the command line asks for.
#[derive(Debug, PartialEq, Eq)]
enum Plan<'a> {
    /// Print the version, whatever else was typed.
    Version,
    /// List the commands, and exit with this status.
    List(u8),
    /// List the commands, because there is none with this name; `None` for a word that may be the value of a flag.
    Unknown(Option<&'a OsString>),
    /// Show the help of this command.
    Help(&'a str),
    /// Explain this word, which may be an alias or the code of a problem.
    Explain(&'a str),
    /// Report that there are flags before this command.
    Misplaced(&'a str),
    /// Run this command with the arguments after its name.
    Run(&'a str, &'a [OsString]),
}

/// Runs the program. `line` is its name followed by its arguments. Returns the exit status.
pub fn run(line: &[OsString]) -> u8 {
    let (name, words) = match line.split_first() {
        Some((name, words)) => (Path::new(name).file_name().unwrap_or(name), words),
        None => (OsStr::new(args::PROGRAM), line),
    };
    match words.split_first() {
        Some((first, words)) if first == villein_config::guard::GUARD => {
            return driver::guard::run(words);
        }
        Some((first, words)) if first == villein_host::children::replica::REPLICA => {
            return crate::replica::run(words);
        }
        Some((first, words)) if first == driver::hold_address::HOLD_ADDRESS => {
            return driver::hold_address::run(words);
        }
        Some((first, words))
            if first == commands::complete::COMPLETE
                && Persona::of(&name.to_string_lossy()) == Persona::Villein =>
        {
            return commands::complete::run(words);
        }
        _ => {}
    }
    let shell = Shell { name: name.to_string_lossy().into_owned() };
    let words = &habits::commands::expand(words, shell.persona());
    let ended = match shell.persona() {
        Persona::Villein => shell.run_as_villein(words),
        Persona::Serf => shell.run_as_serf(words),
    };
    ended.unwrap_or_else(|error| {
        if error.kind() == io::ErrorKind::BrokenPipe {
            return BROKEN_PIPE;
        }
        // Most likely standard output has failed. If standard error fails too, the error cannot be reported.
        let _ = writeln!(io::stderr(), "Error: {error}");
        1
    })
}

fn plan(words: &[OsString], persona: Persona) -> Plan<'_> {
    let is_among = |word: &OsString, among: &[&str]| among.iter().any(|&one| word == one);
    let scanned = words.iter().position(|word| word == "--").unwrap_or(words.len());
    let is_first = |name: &str| words.first().is_some_and(|word| word == name);
    // The command that `lock` or `exec` runs may begin without `--`, and has flags of its own.
    let end = match () {
        () if is_first("lock") => 2,
        () if is_first("exec") => 1 + goflags::count_flags(&args::definition("exec"), &words[1..]),
        () => scanned,
    };
    let before = &words[..scanned.min(end)];
    let own = if is_first("exec") || is_first("lock") { before } else { words };
    let is_name = |word: &OsString| !word.is_empty() && !word.as_bytes().starts_with(b"-");
    let name_at = before.iter().position(is_name);

    // Serf prints its version wherever `-v` is. Other commands must fail instead, or `drain -v && reboot` would reboot
    // under traffic. Only `COMMAND --version` can mean nothing else.
    let accepts_version = persona == Persona::Serf
        || name_at.is_none_or(|at| before[at].to_str().is_some_and(habits::is_serfs))
        || matches!(words, [_, flag] if flag == "--version");
    if accepts_version && own.iter().any(|word| is_among(word, &["-v", "--version"])) {
        return Plan::Version;
    }

    let asks = |word: &OsString| is_among(word, &["-h", "-help", "--help"]);
    let help_wanted = before.iter().any(asks);
    let Some(at) = name_at else {
        return Plan::List(if help_wanted { 0 } else { NO_COMMAND });
    };
    let has_flags = before[..at].iter().any(|word| !word.is_empty() && !asks(word));
    let Some(command) = args::NAMES.iter().find(|name| before[at] == **name) else {
        // `help` asks for the list, so it is not reported as an unknown command.
        return match &before[at] {
            word if word == "help" => plan_help(before.get(at + 1), persona),
            word => Plan::Unknown((!has_flags).then_some(word)),
        };
    };
    if help_wanted {
        return Plan::Help(command);
    }
    if has_flags {
        return Plan::Misplaced(command);
    }
    Plan::Run(command, &words[at + 1..])
}

/// What `help TOPIC` asks for.
fn plan_help(topic: Option<&OsString>, persona: Persona) -> Plan<'_> {
    if let Some(command) = args::NAMES.iter().find(|name| topic.is_some_and(|topic| topic == *name)) {
        return Plan::Help(command);
    }
    match topic {
        _ if persona == Persona::Serf => Plan::List(NO_COMMAND),
        Some(word) if word != "help" && !word.as_bytes().starts_with(b"-") => {
            word.to_str().map_or(Plan::Unknown(topic), Plan::Explain)
        }
        _ => Plan::List(0),
    }
}

/// Message about a command that does not exist. A word that does not look like a command may be the value of a flag, so
/// it is not repeated.
fn unknown(word: Option<&OsString>, persona: Persona) -> String {
    let Some(word) = word else {
        return "Missing command. Write the command first, then its flags.".to_owned();
    };
    let command = Command::new(args::PROGRAM).arg(Arg::new("version").long("version"));
    if let Some(dashed) = TypographicFlag::read(word.as_bytes()) {
        return dashed.message(&command);
    }
    let is_name = |word: &&str| word.bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b'-');
    let Some(word) = word.to_str().filter(is_name).filter(|word| word.len() <= NAME_MAX) else {
        return "The first argument is not a command.".to_owned();
    };
    if let Some(hint) = habits::commands::hint(word, persona) {
        return format!("unknown command '{word}'. {hint}");
    }
    match habits::misspelling_of(word, args::NAMES) {
        Some(meant) => format!("unknown command '{word}'; did you mean {meant}?"),
        None => format!("unknown command '{word}'"),
    }
}

/// The program, with the name by which it was called.
struct Shell {
    name: String,
}

impl Shell {
    fn persona(&self) -> Persona {
        Persona::of(&self.name)
    }

    fn is_serf(&self) -> bool {
        self.persona() == Persona::Serf
    }

    /// No error is followed by a list or a help text, which would push it off the screen.
    fn run_as_villein(&self, words: &[OsString]) -> io::Result<u8> {
        let name = &self.name;
        match plan(words, Persona::Villein) {
            Plan::Version => self.version(words),
            Plan::List(0) => {
                let mut text = Vec::new();
                overview::print(name, &mut text)?;
                print_requested(&text)
            }
            Plan::List(status) => overview::print(name, &mut io::stderr()).map(|()| status),
            Plan::Unknown(word) => Ok(self.refuse(&unknown(word, Persona::Villein))),
            Plan::Explain(word) => self.explain(word),
            Plan::Help(command) => print_requested(format!("{}\n", self.help(command)).as_bytes()),
            Plan::Misplaced(command) => {
                warn(&format!("Flags must follow the command. {}", self.help_pointer(command)));
                Ok(status_of_misplaced(command))
            }
            Plan::Run(command, words) => self.execute(command, words),
        }
    }

    fn refuse(&self, message: &str) -> u8 {
        warn(&format!("{message}\nRun '{} help' to list the commands.", self.name));
        NO_COMMAND
    }

    /// Serves `help WORD` for a word that is no command.
    fn explain(&self, word: &str) -> io::Result<u8> {
        if let Some(meant @ [command, ..]) = habits::commands::alias(word, Persona::Villein) {
            let text = format!("'{word}' is an alias of '{}'.\n\n{}\n", meant.join(" "), self.help(command));
            return print_requested(text.as_bytes());
        }
        if let Some(text) = habits::topics::explain(word) {
            return print_requested(text.as_bytes());
        }
        if let Some(description) = problem::describe(word) {
            return print_requested(help::of_problem(&description).as_bytes());
        }

        let is_command = habits::misspelling_of(word, args::NAMES).is_some();
        Ok(match habits::misspelling_of(word, &problem::codes()).filter(|_| !is_command) {
            Some(meant) => self.refuse(&format!("unknown problem code; did you mean {meant}?")),
            None => self.refuse(&unknown(Some(&word.into()), Persona::Villein)),
        })
    }

    fn run_as_serf(&self, words: &[OsString]) -> io::Result<u8> {
        match plan(words, Persona::Serf) {
            Plan::Version => self.version(words),
            Plan::List(status) => self.list(&mut io::stderr()).map(|()| status),
            Plan::Unknown(word) => {
                warn(&unknown(word, Persona::Serf));
                self.list(&mut io::stderr()).map(|()| NO_COMMAND)
            }
            Plan::Explain(_) => unreachable!("Serf's help has no topics"),
            // The reference program has no help for `version`, and prints an empty line.
            Plan::Help("version") => writeln!(io::stderr()).map(|()| 0),
            Plan::Help(command) => writeln!(io::stderr(), "{}", self.help(command)).map(|()| 0),
            Plan::Misplaced(command) => {
                self.misplaced(command, &mut io::stderr()).map(|()| status_of_misplaced(command))
            }
            Plan::Run(command, words) => self.execute(command, words),
        }
    }

    /// Prints the version in place of the command in `words`, with a warning if that command was probably meant to run.
    fn version(&self, words: &[OsString]) -> io::Result<u8> {
        match words {
            [command, _, _, ..] if command == "event" || command == "query" => {
                warn("Nothing was sent: -v and --version print the version wherever they stand.");
            }
            [_, flag] if flag == "--version" => {}
            [command, _, ..] if command != "version" && !self.is_serf() => {
                warn("The command was not run: -v and --version only print the version, as in Serf.");
            }
            _ => {}
        }
        self.execute("version", &[])
    }

    fn list(&self, out: &mut impl Write) -> io::Result<()> {
        let program = args::program();
        let mut commands: Vec<&Command> = program.get_subcommands().collect();
        commands.sort_unstable_by_key(|command| command.get_name());
        let width = commands.iter().map(|command| command.get_name().len()).max().unwrap_or(0);
        writeln!(out, "Usage: {} [--version] [--help] <command> [<args>]\n", self.name)?;
        writeln!(out, "Available commands are:")?;
        for command in commands {
            let synopsis = command.get_about().map_or_default(ToString::to_string);
            writeln!(out, "    {:width$}    {synopsis}", command.get_name())?;
        }
        writeln!(out)
    }

    fn misplaced(&self, command: &str, out: &mut impl Write) -> io::Result<()> {
        writeln!(out, "Invalid flags before the subcommand. If these flags are for")?;
        writeln!(out, "the subcommand, please put them after the subcommand.\n")?;
        writeln!(out, "{}", self.help(command))
    }

    /// Help text of a command, without a newline at the end.
    fn help(&self, command: &str) -> String {
        let text = help::of(&args::definition(command), &self.name);
        if self.is_serf() {
            return text;
        }
        format!("{text}\n\nSee 'man villein-{command}', and the manual in {}.", help::MANUAL)
    }

    /// What follows an error in place of the help text.
    fn help_pointer(&self, command: &str) -> String {
        format!("Run '{} {command} -help' to list the flags.", self.name)
    }

    fn execute(&self, command: &str, words: &[OsString]) -> io::Result<u8> {
        let mut out = io::stdout();
        match parse(command, words, self.persona()) {
            Ok((invocation, warnings)) => {
                for text in &warnings {
                    warn(text);
                }
                // An explicit format, or invocation as `serf`, selects Serf's columns.
                let names_format = |word: &OsString| {
                    goflags::parts(word.as_bytes()).is_some_and(|(name, _)| name == b"format")
                };
                match self.perform(invocation, self.is_serf() || words.iter().any(names_format), &mut out) {
                    Ok(status) => Ok(status),
                    Err(Failure::Status(status)) => Ok(status),
                    Err(failure) => self.fail(command, words, failure, &mut out).map(|()| 1),
                }
            }
            Err(Fault::Refused(why)) => {
                let why = JoinToken::hide_in_message(&why);
                writeln!(io::stderr(), "{why}").map(|()| status_of_misuse(command, why.as_bytes()))
            }
            Err(fault) => {
                let mut status = 1;
                if let Fault::Diagnostic(line) = fault {
                    let line = without_tokens(line);
                    io::stderr().write_all(&[&line[..], b"\n"].concat())?;
                    status = status_of_misuse(command, &line);
                    // The help would push the cause off the screen.
                    if !self.is_serf() || Terminal::of_output().is_some() {
                        warn(&self.help_pointer(command));
                        return Ok(status);
                    }
                }
                // All lines that the agent itself prints begin with this mark.
                let mark = if command == "agent" { "==> " } else { "" };
                writeln!(out, "{mark}{}", self.help(command))?;
                Ok(status)
            }
        }
    }

    fn perform(&self, invocation: Invocation, is_classic: bool, out: &mut impl Write) -> Result<u8, Failure> {
        match invocation {
            Invocation::Agent(flags) => return Ok(agent::run(&flags)),
            Invocation::Compose(args) => commands::compose::run(&args, out),
            Invocation::Config(args) => commands::config::run(&args, out),
            Invocation::Deregister(args) => commands::register::deregister(&args, out),
            Invocation::Doctor(args) => commands::doctor::run(&args, Terminal::of_output(), out),
            Invocation::Drain(args) => commands::drain::run(&args, out),
            Invocation::Duties(args) => commands::duties::run(&args, self.persona(), out),
            Invocation::Event(args) => commands::event::run(&args, out),
            Invocation::Exec(args) => commands::exec::run(&args, Terminal::of_output(), out),
            Invocation::Expel(args) => commands::expel::run(&args, out),
            Invocation::ForceLeave(args) => commands::force_leave::run(&args, self.persona()),
            Invocation::FromConsul(args) => commands::from_consul::run(&args, out),
            Invocation::Info(args) => commands::info::run(&args, Terminal::of_output(), out),
            Invocation::Init(args) => commands::voters::init(&args, out),
            Invocation::Jobs(args) => commands::jobs::run(&args, out),
            Invocation::Join(args) => commands::join::run(&args, self.persona(), out),
            Invocation::Keygen => commands::keygen::run(out),
            Invocation::Keys(args) => commands::keys::run(&args, out),
            Invocation::Kv(args) => commands::kv::run(&args, out),
            Invocation::Leave(args) => commands::leave::run(&args, out),
            Invocation::Lock(args) => commands::lock::run(&args),
            Invocation::Members(args) => {
                commands::members::run(&args, Terminal::of_output(), is_classic, out)
            }
            Invocation::Monitor(args) => commands::monitor::run(&args, Terminal::of_output(), out),
            Invocation::NotifyTest(args) => commands::notify_test::run(&args, out),
            Invocation::Query(args) => {
                commands::query::run(&args, self.persona(), Terminal::of_output(), out)
            }
            Invocation::Reachability(args) => {
                commands::reachability::run(&args, self.persona(), Terminal::of_output(), out)
            }
            Invocation::Register(args) => commands::register::register(&args, out),
            Invocation::Reload(args) => commands::reload::run(&args, out),
            Invocation::Render(args) => commands::render::run(&args, out),
            Invocation::Replay(args) => commands::replay::run(&args, out),
            Invocation::Rtt(args) => commands::rtt::run(&args, out),
            Invocation::Services(args) => commands::services::run(&args, Terminal::of_output(), out),
            Invocation::Status(args) => commands::status::run(&args, Terminal::of_output(), out),
            Invocation::Tags(args) => commands::tags::run(&args, out),
            Invocation::Token(args) => commands::token::run(&args, out),
            Invocation::Validate(args) => commands::validate::run(&args, out),
            Invocation::Version => commands::version::run(out),
            Invocation::Voters(args) => commands::voters::run(&args, out),
            Invocation::Wait(args) => commands::wait::run(&args, out),
            Invocation::Why(args) => commands::why::run(&args, Terminal::of_output(), out),
        }?;
        Ok(0)
    }

    /// Reports why the command failed. If the output itself has failed, its error is returned.
    fn fail(
        &self,
        command: &str,
        words: &[OsString],
        failure: Failure,
        out: &mut impl Write,
    ) -> io::Result<()> {
        match failure {
            Failure::Message(text) => out.write_all(&[&without_tokens(text)[..], b"\n"].concat()),
            Failure::AlreadyReported | Failure::Status(_) => Ok(()),
            Failure::Remark(text) => io::stderr().write_all(&[&without_tokens(text)[..], b"\n"].concat()),
            Failure::Misuse(None) => writeln!(out, "{}", self.help(command)),
            // A user who types only the name of a command wants to learn how it is used, and gets the whole help.
            Failure::Misuse(Some(mistake)) if !self.is_serf() && !words.is_empty() => {
                let usage = help::usage(&args::definition(command), &self.name);
                writeln!(out, "{mistake}\n\n{usage}\n{}", self.help_pointer(command))
            }
            Failure::Misuse(Some(mistake)) => writeln!(out, "{mistake}\n\n{}", self.help(command)),
            Failure::Io(error) => Err(error),
        }
    }
}

/// Parses the flags of a command and collects warnings. A command without flags ignores its arguments.
fn parse(command: &str, words: &[OsString], persona: Persona) -> Result<(Invocation, Vec<String>), Fault> {
    let definition = args::definition(command);
    let has_arguments = definition.get_arguments().next().is_some();
    if !has_arguments
        && let Some(dashed) = words.iter().find_map(|word| TypographicFlag::read(word.as_bytes()))
    {
        return Err(Fault::Refused(dashed.message(&definition)));
    }
    let words = if has_arguments { words } else { &[] };
    let mut rewritten = goflags::rewrite(&definition, words, persona);
    misplaced_token::check(&definition, &rewritten).map_err(Fault::Refused)?;
    let mut warnings = std::mem::take(&mut rewritten.warnings);
    let mut invocation = definition
        .no_binary_name(true)
        .try_get_matches_from(&rewritten.words)
        .and_then(|matches| Invocation::read(command, &matches))
        .map_err(|error| match govalue::diagnostic(&error) {
            Some(message) => Fault::Diagnostic(message.as_bytes().to_vec()),
            None => Fault::Refused(error.to_string().trim_end().to_owned()),
        })?;
    if let Some(fault) = rewritten.fault {
        return Err(fault);
    }
    let of_words = extra_args::lint(command, words, &rewritten, Terminal::is_watched(), persona)
        .map_err(Fault::Refused)?;
    let of_choice = member_filter::lint(command, &rewritten).map_err(Fault::Refused)?;
    if let Invocation::Drain(args::DrainArgs { services, .. })
    | Invocation::Exec(args::ExecArgs { services, .. })
    | Invocation::Render(args::RenderArgs { services, .. })
    | Invocation::Wait(args::WaitArgs { services, .. }) = &mut invocation
    {
        // A service counts once, however often and in whichever spelling it is named.
        for name in std::mem::take(services) {
            if !services.iter().any(|known| ServiceName(known).is(&name)) {
                services.push(name);
            }
        }
    }
    if let Invocation::Event(args) = &mut invocation {
        args.coalesce |= persona == Persona::Serf && rewritten.values("coalesce").next().is_none();
    }
    if let Invocation::Agent(args) = &mut invocation {
        warnings.extend(args.flags.hide_join_tokens().iter().map(|problem| problem.in_file("command line")));
    }
    Ok((invocation, [of_words, warnings, of_choice, extra_args::commands(command, &rewritten)].concat()))
}

/// An error message without the join tokens that it quotes.
fn without_tokens(message: Vec<u8>) -> Vec<u8> {
    JoinToken::hide(&message).unwrap_or(message)
}

/// Prints help in one write, so that a reader that stops early, such as `grep -q`, does not break the pipe.
fn print_requested(help: &[u8]) -> io::Result<u8> {
    io::stdout().write_all(help).map(|()| 0)
}

/// Exit status for flags before the command.
fn status_of_misplaced(command: &str) -> u8 {
    if command == "status" { commands::status::UNKNOWN } else { 1 }
}

/// Exit status after this message about the flags.
fn status_of_misuse(command: &str, said: &[u8]) -> u8 {
    match command {
        "agent" => agent::refusal::status_of_misuse(&String::from_utf8_lossy(said)),
        "status" => commands::status::UNKNOWN,
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<OsString> {
        line.split(' ').filter(|word| !word.is_empty()).map(|word| word.replace("''", "").into()).collect()
    }

    #[test]
    fn arguments_select_command_help_or_error() {
        let nosuch = OsString::from("nosuch");
        let cases = [
            ("", Plan::List(127)),
            ("--help", Plan::List(0)),
            ("-h", Plan::List(0)),
            ("help", Plan::List(127)),
            ("nosuch --help", Plan::Unknown(Some(&nosuch))),
            ("''", Plan::List(127)),
            ("-foo", Plan::List(127)),
            ("-version", Plan::List(127)),
            ("-- members", Plan::List(127)),
            ("-- -h", Plan::List(127)),
            ("--help nosuch", Plan::Unknown(Some(&nosuch))),
            ("-encrypt nosuch agent", Plan::Unknown(None)),
            ("nosuch members", Plan::Unknown(Some(&nosuch))),
            ("event deploy -- -v", Plan::Version),
            ("-foo nosuch --version", Plan::Version),
            ("exec -v -- ls", Plan::Version),
            ("exec -- ls -v -h", Plan::Run("exec", &[])),
            ("lock x ls -v -h", Plan::Run("lock", &[])),
            ("exec -tag role=web -all df -h", Plan::Run("exec", &[])),
            ("exec rsync -v a b", Plan::Run("exec", &[])),
            ("exec -timeout 5s -h", Plan::Help("exec")),
            ("help exec", Plan::Help("exec")),
            ("lock -h", Plan::Help("lock")),
            ("members -rpc-addr -v", Plan::Version),
            ("members -v=1", Plan::Run("members", &[])),
            ("-h members", Plan::Help("members")),
            ("-foo members -help", Plan::Help("members")),
            ("event deploy x y -h", Plan::Help("event")),
            ("-foo members", Plan::Misplaced("members")),
            ("- members", Plan::Misplaced("members")),
            ("'' members", Plan::Run("members", &[])),
        ];
        for (line, expected) in cases {
            let words = words(line);
            let planned = match plan(&words, Persona::Serf) {
                Plan::Run(command, _) => Plan::Run(command, &[]),
                other => other,
            };
            assert_eq!(planned, expected, "{line}");
        }
    }

    #[test]
    fn dash_v_among_the_flags_of_any_own_command_is_refused() {
        for &command in args::NAMES.iter().filter(|name| !habits::is_serfs(name)) {
            let line = words(&format!("{command} -v"));
            assert_eq!(plan(&line, Persona::Serf), Plan::Version);
            assert_eq!(plan(&line, Persona::Villein), Plan::Run(command, &line[1..]));

            let parsed = parse(command, &line[1..], Persona::Villein);
            assert!(
                matches!(parsed, Err(Fault::Refused(why)) if why.contains("Nothing was done")),
                "{command}"
            );
        }
    }

    #[test]
    fn unknown_command_is_reported() {
        for (word, expected) in [
            ("member", "unknown command 'member'; did you mean members?"),
            ("Members", "unknown command 'Members'; did you mean members?"),
            ("unjoin", "unknown command 'unjoin'"),
            ("5K9OtfP7", "The first argument is not a command."),
            ("–version", "The flag -version starts with an en dash (U+2013): use a plain hyphen."),
        ] {
            assert_eq!(unknown(Some(&OsString::from(word)), Persona::Villein), expected);
        }
    }

    #[test]
    fn command_gets_the_arguments_after_its_name() {
        let words = words("event deploy -- -h");
        assert_eq!(plan(&words, Persona::Serf), Plan::Run("event", &words[1..]));
    }

    #[test]
    fn clap_takes_every_flag_with_any_value_or_diagnoses_it() {
        let program = args::program();
        let mut flags = 0;
        for command in program.get_subcommands() {
            let name = command.get_name();
            for flag in command.get_arguments().filter_map(clap::Arg::get_long_and_visible_aliases).flatten()
            {
                flags += 1;
                for value in [&b""[..], b"1", b"-", b"--", b"-x", b"a,b", b"=", b"\xff", b"\n"] {
                    let word = OsStr::from_bytes(&[b"-", flag.as_bytes(), b"=", value].concat()).to_owned();
                    match parse(
                        name,
                        &[word.clone(), word, OsString::from("-"), OsString::new()],
                        Persona::Villein,
                    ) {
                        Ok(_) => {}
                        Err(Fault::Diagnostic(line)) => assert!(line.starts_with(b"invalid "), "{line:?}"),
                        // The words or the choice of members are judged after clap has taken them.
                        Err(Fault::Refused(why))
                            if [" takes no ", "empty value", "has no value"]
                                .iter()
                                .any(|part| why.contains(part)) => {}
                        Err(fault) => panic!("{name} -{flag}: {fault:?}"),
                    }
                }
            }
        }
        assert!(flags > 60, "only {flags} flags were found");
    }

    #[test]
    fn help_begins_with_the_invoked_name() {
        let shell = Shell { name: "serf".to_owned() };
        let begins = [
            ("event", "Usage: serf event [flags] NAME [PAYLOAD]\n\n  Send a custom event"),
            ("keygen", "Usage: serf keygen\n\n  Generate"),
            ("members", "Usage: serf members [flags]\n\n  List the members"),
        ];
        for (command, expected) in begins {
            let help = shell.help(command);
            assert!(help.starts_with(expected), "{help}");
            assert!(!help.ends_with('\n'));
        }
    }

    #[test]
    fn commands_are_listed_in_columns() {
        let shell = Shell { name: "serf".to_owned() };
        let mut listed = Vec::new();
        shell.list(&mut listed).expect("a vector takes everything");
        let listed = String::from_utf8(listed).expect("synopses are text");
        assert!(listed.starts_with("Usage: serf [--version] [--help] <command> [<args>]\n\nAvailable commands are:\n    agent           Run"), "{listed}");
        assert!(listed.contains("\n    reachability    Test"), "{listed}");
        assert!(listed.lines().all(|line| line.chars().count() <= 80), "{listed}");
        assert!(listed.contains("\n    version         Print the version\n"), "{listed}");
        assert!(listed.ends_with("a duty moved\n\n"), "{listed}");
    }
}
