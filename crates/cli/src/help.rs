//! Help texts: usage, purpose, flags by group, and notes, for terminals of 80 columns.
//!
//! Names, values, groups and descriptions of flags come from their definition in `args`. Flags are shown as they are
//! typed, `-name=VALUE`. Invariant: no line is longer than [`WIDTH`] characters.

use clap::builder::Str;
use clap::{Arg, Command};
use villein_config::Setting;
use villein_config::raw::all_settings;
use villein_model::problem::Description;

/// Longest line, in characters.
const WIDTH: usize = 80;

/// Column at which the descriptions of flags begin.
const COLUMN: usize = 26;

/// Heading for flags without a group.
const OPTIONS: &str = "Options";

/// Where the packages install the manual.
pub(crate) const MANUAL: &str = "/usr/share/doc/villein/docs";

/// A configuration file with one entry in each list of objects.
const CONFIG_EXAMPLE: &str = r#"  {
    "services": [{"name": "web", "port": 8080, "check": "http://:8080/health"}],
    "checks": [{"name": "data", "command": "mountpoint -q /srv/data"}],
    "files": [{"path": "/etc/haproxy/haproxy.cfg",
               "template": "/etc/villein/haproxy.cfg.j2",
               "reload": "systemctl reload haproxy"}],
    "duties": [{"name": "vip", "addresses": ["10.0.0.100"]}],
    "site_checks": [{"name": "www", "check": "http://10.0.0.100/",
                     "duty": "vip"}],
    "event_handlers": ["user:deploy=/usr/local/bin/deploy"],
    "kv_tokens": [{"token": "OUTPUT-OF-KEYGEN", "prefix": "shop/",
                   "access": "write"}],
    "http_addr": ["127.0.0.1:8443"],
    "tls": [{"address": "127.0.0.1:8443", "cert_file": "/etc/villein/cert.pem",
             "key_file": "/etc/villein/key.pem"}],
    "exec": {"allow": ["systemctl restart nginx"]}
  }"#;

/// Text of `agent -help` about event handlers.
const HANDLER_NOTES: &str = "\
Event handlers:
  -event-handler=SCRIPT                 run on every event
  -event-handler=TYPE[,TYPE...]=SCRIPT  member-join, member-leave,
                                        member-failed, member-update,
                                        member-reap, user, query, or * for all
  -event-handler=user:NAME=SCRIPT       only custom events with this name
  -event-handler=query:NAME=SCRIPT      only queries with this name; the
                                        script's output is the response
  -event-handler={OPTIONS}TYPE=SCRIPT   with options, for example
                             '{timeout=5s,queue=64}user:deploy=deploy.sh'
      timeout=5s     stop the script and its children after this time: SIGTERM,
                     then SIGKILL 5s later [default: never]
      queue=64       maximum queued events; the oldest are dropped and counted
                     [default: 1024]
      concurrency=4  maximum concurrent runs; above 1, events may be handled out
                     of order [default: 1]
      again=true     rerun the script if an agent restart or a reboot
                     interrupted it [default: false]

  SCRIPT is run by /bin/sh. If it contains '=', it needs a TYPE, as in
  '*=LANG=C x.sh'. The event is passed in SERF_EVENT, SERF_USER_EVENT,
  SERF_QUERY_NAME, SERF_SELF_NAME, SERF_TAG_... and on standard input. Output is
  logged at -log-level=debug; failures are logged at every level. Scripts run
  one at a time, in event order and then in configuration order. A script that
  takes more than a second delays only later events of its own handler. 'info'
  shows handler statistics. With a snapshot or -events-file, queued events
  survive a restart of the agent.";

/// Text of `agent -help` about the syntax of flags, below the keys of files.
const SYNTAX: &str = "\
Write flags as -flag=value, -flag value or --flag=value. Turn a boolean flag off
with -flag=false. Durations need a unit, as in 500ms, 5s or 1m.";

/// Text of `agent -help` below its flags.
pub(crate) fn agent_notes() -> String {
    let named_otherwise = |setting: &&Setting| {
        setting.flag().is_some_and(|(name, _)| setting.is_opposite || name.replace('-', "_") != setting.key)
    };
    let otherwise = all_settings().into_iter().filter(named_otherwise).map(|setting| {
        let (flag, _) = setting.flag().unwrap_or_default();
        let opposite = if setting.is_opposite { " (inverted)" } else { "" };
        format!("  {:<24}-{flag}{opposite}\n", setting.key)
    });
    let only_in_files =
        all_settings().into_iter().filter(|setting| setting.flag().is_none()).map(|setting| {
            let default = if setting.default.is_empty() {
                String::new()
            } else {
                format!(" [default: {}]", setting.default)
            };
            listed(setting.key, &format!("{}{default}", setting.help))
        });
    let at_once: Vec<&str> =
        all_settings().into_iter().filter(|setting| setting.reload).map(|setting| setting.key).collect();
    let reload = format!(
        "Use 'validate' to check files. 'reload' or SIGHUP applies them. These keys take effect without a restart: {}.",
        at_once.join(", ")
    );
    let reload = format!("  {}\n", wrapped(&reload, WIDTH - 2).join("\n  "));
    format!(
        "{HANDLER_NOTES}\n\nConfiguration files:\n  \
         A file contains one JSON object. Comments (//, /* */, #) and trailing commas\n  \
         are allowed. Flags override files. Keys are named after their flags, with '_'\n  \
         for '-', except for these:\n\n{}\n  These keys have no flag:\n\n{}\n{reload}\n\
         Example of a configuration file (duties and keys need 'villein init'):\n{CONFIG_EXAMPLE}\n\n{SYNTAX}",
        otherwise.collect::<String>(),
        only_in_files.collect::<String>(),
    )
}

/// Help footer of commands whose arguments may be any text.
pub(crate) const ORDER_NOTES: &str = "\
Flags must precede arguments. Anything after the first argument is an argument.";

/// Text of `drain -help` below its flags.
pub(crate) const DRAIN_NOTES: &str = "\
A drained host stays a member, but is removed from load balancers and hands over
its duties and its vote. The command returns once all live members have applied
the change, and the quorum holds without this host. It refuses a drain that
would cause an outage, unless you pass -force.

To drain another host, run the command there: over SSH, or with 'exec' if that
host's exec.allow permits it. 'exec' skips drained hosts unless -all is given.

  villein exec -node=web1 -- villein drain
  villein exec -node=web1 -all -- villein drain -off";

/// Text of `compose -help` below its flags.
pub(crate) const COMPOSE_NOTES: &str = "\
publish writes compose.override.yaml, which publishes the routed ports of the
labelled services on the cluster's address. With -f, or beside an override file
of yours, it writes compose.villein.yaml.

rollout replaces the containers whose definition or image has changed, without
losing a request. If the new ones do not become healthy, it returns to the old
ones and exits with 1. It restarts dependents that have 'restart: true', and
says if that causes a gap. After an interruption, run it again.

Examples:
  villein compose publish && docker compose up -d
  docker compose pull && villein compose rollout
  villein compose -f compose.yaml -f compose.prod.yaml rollout -recreate";

/// Text of `init -help` below its flags.
pub(crate) const INIT_NOTES: &str = "\
Run it once, on any host. From then on the cluster keeps three voters for its
duties and locks, and replaces those that it loses. It adopts lease_voters, and
on a lone host it also turns encryption on.

The token is as secret as the key. On each new host, give it to:
  villein join -token-file=-";

/// Text of `voters -help` below its flags.
pub(crate) const VOTERS_NOTES: &str = "\
Without an action, it lists the voters, and exits with 1 if they have no quorum.

  set A,B,C  Pins 1, 3, 5 or 7 voters. No duty pauses or moves.
  auto       Lets the cluster choose three again.
  dismiss    Ends the report that copies of the store have differed.
  recover    Restores a quorum or a store that is lost, after a confirmation.
  reset      Makes this host leave and forget its cluster, after a confirmation.";

/// Text of `expel -help` below its flags.
pub(crate) const EXPEL_NOTES: &str = "\
Take each step on all hosts but the stolen one, before the next step:

  seal HOST  Stops trusting HOST, and refuses key operations and unsigned exec.
  install    Reads the new key from standard input. Give all hosts the same.
  use        Encrypts with the new key.
  finish     Removes all other keys, and ends the seal.

A step changes nothing until the other hosts are ready, and can be repeated.
Before 'use', 'cancel' ends the seal. Without a step, it shows how far each
host is.";

/// Text of `kv -help` below its flags.
pub(crate) const KV_NOTES: &str = "\
Actions:
  get KEY          Prints a value. Exits with 2 if there is no such key.
  put KEY VALUE    Stores a value; - reads standard input, and @FILE a file.
  delete KEY       Deletes a key.
  list [PREFIX]    Prints the names of keys.
  watch KEY        Prints a value now, and after each change.
  export [PREFIX]  Prints keys in the JSON format of 'consul kv export'.
  import FILE      Stores such keys; - reads standard input. Exits with 2, and
                   stores nothing, if the store has another value for a key.
  encrypt PREFIX   Encrypts the values of a prefix with its present key.

It needs 'villein init', and root, the group villein, or a token of kv_tokens in
$VILLEIN_KV_TOKEN.";

/// Text of `from-consul -help` below its flags.
pub(crate) const FROM_CONSUL_NOTES: &str = "\
Reads the services, checks and node_meta in Consul's HCL and JSON files, and
prints them as a configuration file. It names whatever it leaves out on standard
error, and exits with status 1 if that affects a service or a check.

Example:
  villein from-consul /etc/consul.d > services.json";

/// Text of `register -help` below its flags.
pub(crate) const REGISTER_NOTES: &str = "\
The instance gets traffic once its check passes. It survives a restart of the
agent, and ends with 'deregister', its TTL, or a reboot (unless
keep_registrations is set). Registering the same ID again replaces it.

  villein register -service=web -id=blue -port=8081 -check=/health";

/// Text of `exec -help` below its flags.
pub(crate) const EXEC_NOTES: &str = "\
A host runs only the commands that exec.allow in its configuration permits. No
shell is involved: for pipes and variables, allow one, as in 'sh -c *'.
Identical results are grouped. Ctrl-C stops the commands. Everything after the
start of COMMAND is passed to it, even without --.

A host that has exec.authorized_keys also needs a signature. The path of the
key comes from -signing-key, or else from $VILLEIN_SIGNING_KEY. If that is a
public key, the ssh-agent at $SSH_AUTH_SOCK signs, once for each host.

Exits with status 0 if the command succeeded on every host, 2 if a host did not
respond, and 1 otherwise.";

/// Text of `lock -help` below its flags.
pub(crate) const LOCK_NOTES: &str = "\
The lock is a lease granted by a quorum of voters. COMMAND receives a fencing
token in VILLEIN_LEASE_NUMBER, which increases with each lease of the same NAME.
If the lease ends, COMMAND and its children get SIGTERM, then SIGKILL if they do
not exit in time. -fence, -stop and -check are run by /bin/sh.

Exits with the status of COMMAND, or 128 plus the number of the signal that
killed it, but never with 0 if the lease was lost while COMMAND ran. With -try
or -timeout, exits with 75 if the lock is not available.

To run a command on a schedule, see 'villein jobs -help'.";

pub(crate) const JOBS_NOTES: &str = "\
A job runs on one of the hosts that have it in their configuration:
  {\"jobs\": [{\"name\": \"backup\", \"schedule\": \"0 3 * * *\", \"run\": \"backup\"}]}
'villein why NAME' shows its last runs.";

/// Text of `duties -help` below its flags.
pub(crate) const DUTIES_NOTES: &str = "\
Example, which is the same as -move=vip:
  villein duties move vip -to=lb2";

/// Text of `keys -help` below its flags.
pub(crate) const KEYS_NOTES: &str = "'villein keys rotate' is the same as 'villein keys -rotate'.";

/// Text of `render -help` below its flags.
pub(crate) const RENDER_NOTES: &str = "\
TEMPLATE is a Jinja2 file. This one lists the healthy instances of the service
web, with a value from the key/value store and its default:

  {% for s in services.web %}
  server {{ s.addr | ipwrap }}:{{ s.port }};
  {% endfor %}
  keepalive {{ kv('web/keepalive') | as_integer(16) }};

Examples:
  villein render upstream.conf.j2
  villein render -format=hosts -out=/etc/hosts";

/// Text of `replay -help` below its flags.
pub(crate) const REPLAY_NOTES: &str = "\
FILE is a recording from 'agent -record=FILE'. It contains the agent's secrets:
keys, tokens and payloads. The output is that of 'monitor', with the original
timestamps. Nothing is sent and no handler runs. If the replay diverges from the
recording, the command reports the input and exits with status 1. The build that
made a recording always reproduces it.";

/// Text of `validate -help` below its flags.
pub(crate) const VALIDATE_NOTES: &str = "\
Each PATH is a configuration file or a directory of *.json files. They are read
in order and checked together, as 'agent -config-file=PATH' would on this host,
but no port is bound and nothing is changed. Each problem is printed as
FILE:LINE: 'KEY': REASON. Exits with status 1 if the agent would not start, or
would not read or write a file as intended. Warnings, such as a command that
cannot run, do not stop the agent and affect the exit status only with -strict.

On a terminal, PATH defaults to /etc/villein.";

/// First line of a command's help, for a program called as `program`.
pub(crate) fn usage(command: &Command, program: &str) -> String {
    let mut usage = vec![program, command.get_name()];
    usage.extend(command.get_opts().next().map(|_| "[flags]"));
    let words = command.get_positionals().filter_map(|words| words.get_value_names()?.first());
    usage.extend(words.map(Str::as_str).filter(|name| !name.is_empty()));
    format!("Usage: {}", usage.join(" "))
}

/// Help text of a command, for a program called as `program`; no newline at the end.
pub(crate) fn of(command: &Command, program: &str) -> String {
    let about = command.get_about().map_or_default(ToString::to_string);
    let mut text = format!("{}\n\n  {about}\n", usage(command, program));
    let mut groups: Vec<&str> = Vec::new();
    for flag in command.get_opts() {
        if !groups.contains(&group(flag)) {
            groups.push(group(flag));
        }
    }
    for name in groups {
        text = format!("{text}\n{name}:\n");
        for flag in command.get_opts().filter(|flag| group(flag) == name) {
            text.push_str(&entry(flag));
        }
    }
    if let Some(notes) = command.get_after_help() {
        text = format!("{text}\n{notes}\n");
    }
    text.trim_end().to_owned()
}

/// The text of `help CODE`.
pub(crate) fn of_problem(problem: &Description) -> String {
    let mut lines =
        vec![format!("Problem {} ({})", problem.code, problem.severities.join(" or ")), String::new()];
    lines.extend(indented("  ", &problem.meaning));

    if !problem.causes.is_empty() {
        lines.push("\nPossible causes:".to_owned());
        lines.extend(indented("  ", &problem.causes.join(", ")));
    }
    match &problem.remedies[..] {
        [] => {}
        [only] => {
            lines.push("\nRemedy:".to_owned());
            lines.extend(indented("  ", only));
        }
        several => {
            lines.push("\nRemedy, depending on the case:".to_owned());
            lines.extend(several.iter().flat_map(|remedy| indented("  - ", remedy)));
        }
    }

    lines.push("\n'villein doctor' gives the remedy for your cluster's present problems.".to_owned());
    lines.push(format!("The manual is in {MANUAL}.\n"));
    lines.join("\n")
}

/// Wraps a paragraph whose first line begins with `prefix`. It gets the quotes of all other help texts.
fn indented(prefix: &str, paragraph: &str) -> Vec<String> {
    let padding = " ".repeat(prefix.len());
    let prefixes = std::iter::once(prefix).chain(std::iter::repeat(padding.as_str()));
    let lines = wrapped(&paragraph.replace('`', "'"), WIDTH - prefix.len());
    prefixes.zip(lines).map(|(prefix, line)| format!("{prefix}{line}")).collect()
}

fn group(flag: &Arg) -> &str {
    flag.get_help_heading().unwrap_or(OPTIONS)
}

/// `-name=VALUE` for each name of the flag. A boolean has its value shown only if the value is required.
fn label(flag: &Arg) -> String {
    let value = flag.get_value_names().and_then(|names| names.first()).map(|name| format!("={name}"));
    let is_switch = flag.is_require_equals_set() && value.as_deref() != Some("=BOOL");
    let value = value.filter(|_| !is_switch).unwrap_or_default();
    let aliases = flag.get_visible_aliases().unwrap_or_default();
    let names = flag.get_long().into_iter().chain(aliases);
    names.map(|name| format!("-{name}{value}")).collect::<Vec<_>>().join(", ")
}

fn entry(flag: &Arg) -> String {
    listed(&label(flag), &flag.get_help().map_or_default(ToString::to_string))
}

/// Puts the description beside the label, or below it if the label is too long.
fn listed(label: &str, description: &str) -> String {
    let mut text = format!("  {label}");
    let room = COLUMN.checked_sub(text.chars().count() + 2);
    let mut beside = room.map(|room| " ".repeat(room + 2));
    for line in wrapped(description, WIDTH - COLUMN) {
        let before = beside.take().unwrap_or_else(|| format!("\n{}", " ".repeat(COLUMN)));
        text = format!("{text}{before}{line}");
    }
    text.push('\n');
    text
}

/// Breaks text into lines of at most `width` characters; only a single longer word may exceed that.
fn wrapped(text: &str, width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.chars().count() + 1 + word.chars().count() <= width => {
                line.push(' ');
                line.push_str(word);
            }
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::program;

    use villein_config::decoder::decode;

    #[test]
    fn help_fits_a_terminal_and_describes_every_flag() {
        for command in program().get_subcommands() {
            let help = of(command, "villein");
            for line in help.lines() {
                assert!(line.chars().count() <= WIDTH && line.trim_end() == line, "{line}");
            }
            for flag in command.get_opts() {
                let described = flag.get_help().is_some_and(|help| help.to_string().len() > 10);
                assert!(described && help.contains(&format!("\n  {}", label(flag))), "{}", label(flag));
            }
        }
    }

    #[test]
    fn help_is_laid_out_in_groups() {
        let command = Command::new("do")
            .about("Does it")
            .arg(Arg::new("a").long("a").value_name("NAME").help("The first"))
            .arg(Arg::new("b").long("b").require_equals(true).value_name("B").help("x ".repeat(30)))
            .arg(
                Arg::new("c")
                    .long("c")
                    .require_equals(true)
                    .value_name("BOOL")
                    .help_heading("More")
                    .help("The last"),
            )
            .arg(Arg::new("long").long("long").visible_alias("alias").value_name("SOMETHING").help("Long"))
            .arg(Arg::new("words").hide(true).value_name("WORD..."))
            .after_help("Notes.");
        let (wide, column) = ("x ".repeat(27), " ".repeat(COLUMN));
        let expected = format!(
            "Usage: v do [flags] WORD...\n\n  Does it\n\n\
             Options:\n  -a=NAME                 The first\n  -b                      {}\n{column}x x x\n\
             \u{20} -long=SOMETHING, -alias=SOMETHING\n{column}Long\n\n\
             More:\n  -c=BOOL                 The last\n\nNotes.",
            wide.trim_end()
        );
        assert_eq!(of(&command, "v"), expected);
    }

    #[test]
    fn flag_name_used_as_a_config_key_gets_a_hint() {
        let program = program();
        let agent = program.find_subcommand("agent").expect("it is a command");
        let no_setting = ["config-file", "config-dir"];
        let flags = agent.get_opts().filter_map(Arg::get_long).filter(|flag| !no_setting.contains(flag));
        let mut hints = 0;
        for key in flags.map(|flag| flag.replace('-', "_")) {
            let Err(error) = decode(format!("{{\"{key}\": []}}").as_bytes()) else { continue };
            let Some((_, hint)) = error.problems[0].reason.split_once("is unknown") else { continue };
            let known =
                |part: &str| all_settings().iter().any(|known| known.key.rsplit('.').next() == Some(part));
            assert!(hint.split('\'').nth(1).is_some_and(known), "{key} {hint}");
            assert!(agent_notes().contains(hint.split('\'').nth(1).unwrap_or_default()), "{key} {hint}");
            hints += 1;
        }
        assert_eq!(hints, 15, "one for each that is named otherwise");
    }

    #[test]
    fn config_example_is_valid_and_has_each_list_of_objects() {
        let decoded = decode(CONFIG_EXAMPLE.as_bytes()).expect("the example is valid");
        assert!(decoded.mistakes.is_empty() && decoded.warnings.is_empty(), "{:?}", decoded.warnings);

        let file = decoded.file;
        let entries = [
            file.services.len(),
            file.checks.len(),
            file.files.len(),
            file.duties.len(),
            file.kv_tokens.len(),
            file.tls.len(),
            file.site_checks.len(),
        ];
        assert_eq!(entries, [1; 7]);
    }

    #[test]
    fn agent_help_names_every_config_key() {
        let program = program();
        let help = of(program.find_subcommand("agent").expect("it is a command"), "villein");
        for key in all_settings().into_iter().map(|setting| setting.key) {
            let (inner, flag) =
                (key.rsplit('.').next().unwrap_or(key), format!("\n  -{}", key.replace('_', "-")));
            assert!(help.contains(&flag) || help.contains(inner), "{key}");
        }
    }
}
