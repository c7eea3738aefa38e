//! The flags of `agent` (agent.md 2), derived from the table of settings.
//!
//! Each row with a flag becomes a clap argument, and the parsed flags become one more source of settings.
//! [`villein_config::values`] validates them like those of files. Invariant: an absent flag changes nothing.

use crate::args::{path, split_tag};
use crate::govalue::{boolean, integer, text};
use crate::help;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use std::any::Any;
use std::collections::BTreeMap;
use std::path::PathBuf;
use villein_config::entry::handler::HandlerSpec;
use villein_config::raw::{Record, Setting, Slot, all_settings};
use villein_config::{File, Sources};
use villein_core::gotext::{duration_remedy, parse_duration};
use villein_core::text::{Secret, Text};

/// Flag that names configuration files. It is not a setting itself.
const FILES: &str = "config-file";

/// Flags of `agent`.
#[derive(Clone, Debug, Default)]
pub struct AgentArgs {
    /// Configuration files and directories, in the order in which they were typed.
    pub config_files: Vec<PathBuf>,
    /// All other flags, as far as they could be parsed.
    pub flags: File,
    /// Message for the operator about the first invalid flag, in the order of the reference program (agent.md 1, step
    /// 1).
    pub fault: Option<String>,
}

impl AgentArgs {
    /// Sources of this agent's settings. `Err` is the message for the operator.
    pub fn sources(&self) -> Result<Sources, String> {
        match &self.fault {
            Some(fault) => Err(fault.clone()),
            None => Ok(Sources {
                paths: self.config_files.clone(),
                flags: self.flags.clone(),
                ..Sources::default()
            }),
        }
    }
}

impl Args for AgentArgs {
    fn augment_args(command: Command) -> Command {
        let files = Arg::new(FILES)
            .long(FILES)
            .visible_alias("config-dir")
            .value_name("PATH")
            .value_parser(path())
            .action(ArgAction::Append)
            .help("Configuration file, or directory of *.json files. May be repeated; later files override earlier ones");
        let mut file = File::default();
        let slots: BTreeMap<&str, Slot<'_>> =
            file.places().map(|(setting, slot)| (setting.key, slot)).collect();
        let flags = all_settings().into_iter().filter_map(|setting| flag(setting, &slots[setting.key]));
        // The agent ignores arguments after the flags.
        let ignored = Arg::new("ignored")
            .hide(true)
            .value_name("")
            .action(ArgAction::Append)
            .value_parser(text::<Text>());
        command.arg(files).args(flags).arg(ignored).after_help(help::agent_notes())
    }

    fn augment_args_for_update(command: Command) -> Command {
        AgentArgs::augment_args(command)
    }
}

/// Definition of one flag; `None` for a setting that only files have.
fn flag(setting: &Setting, slot: &Slot<'_>) -> Option<Arg> {
    let (name, value) = setting.flag()?;
    let flag = Arg::new(name).long(name).action(ArgAction::Set);
    let flag = match slot {
        Slot::Secret(_) => flag.value_parser(text::<Secret>()),
        Slot::Path(_) => flag.value_parser(path()),
        Slot::Flag(_) | Slot::Switch(_) => flag.value_parser(boolean()).require_equals(true),
        Slot::Number(_) | Slot::Positive(_) => flag.value_parser(integer()),
        Slot::Text(_) | Slot::Duration(_) => flag.value_parser(text::<Text>()),
        Slot::Tags(_)
        | Slot::Texts(_)
        | Slot::Handlers(_)
        | Slot::Files(_)
        | Slot::Checks(_)
        | Slot::Services(_)
        | Slot::ServiceChecks(_)
        | Slot::Tls(_)
        | Slot::Jobs(_)
        | Slot::SiteChecks(_)
        | Slot::EncryptedPrefixes(_)
        | Slot::KvKeys(_)
        | Slot::KvTokens(_)
        | Slot::Duties(_) => flag.value_parser(text::<Text>()).action(ArgAction::Append),
    };
    let flag = match value {
        Some(value) => flag.value_name(value),
        None => flag,
    };
    let default =
        value.filter(|_| !setting.default.is_empty()).map(|_| format!(" [default: {}]", setting.default));
    let flag = if setting.group == File::KEYS[0].group { flag } else { flag.help_heading(setting.group) };
    Some(flag.help(format!("{}{}", setting.help.trim_start(), default.unwrap_or_default())))
}

impl FromArgMatches for AgentArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<AgentArgs, clap::Error> {
        let mut typed = AgentArgs::default();
        typed.update_from_arg_matches(matches)?;
        Ok(typed)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.config_files = all(matches, FILES);
        self.fault = take_all(&mut self.flags, matches);
        Ok(())
    }
}

/// Stores the values of all flags. Returns the first error.
fn take_all(flags: &mut File, matches: &ArgMatches) -> Option<String> {
    let mut first = None;
    for (setting, slot) in flags.places() {
        let Some((name, _)) = setting.flag() else { continue };
        first = first.or(take(setting, name, slot, matches).err());
    }
    first
}

/// Stores the value of a flag in its setting. `Err` is the message for the operator.
fn take(setting: &Setting, name: &str, slot: Slot<'_>, matches: &ArgMatches) -> Result<(), String> {
    match slot {
        Slot::Text(place) => *place = one(matches, name),
        Slot::Secret(place) => *place = one(matches, name),
        Slot::Path(place) => *place = one(matches, name),
        Slot::Flag(place) | Slot::Switch(place) => {
            *place = one(matches, name).map(|value: bool| value != setting.is_opposite);
        }
        Slot::Number(place) | Slot::Positive(place) => *place = one(matches, name),
        Slot::Duration(place) => {
            // An empty text counts as no value.
            let text = one(matches, name).filter(|text: &Text| !text.is_empty()).map(|text| text.to_string());
            let message = |text: &str, why| format!("Error: {why}\n\n-{name}: {}", duration_remedy(text));
            *place = text.map(|text| parse_duration(&text).map_err(|why| message(&text, why))).transpose()?;
        }
        Slot::Tags(place) => {
            for word in all::<Text>(matches, name) {
                let (tag, value) =
                    split_tag(&word).map_err(|message| String::from_utf8_lossy(&message).into_owned())?;
                place.push((Text::from(tag), Text::from(value)));
            }
        }
        Slot::Texts(place) => *place = all(matches, name),
        Slot::Handlers(place) => *place = all(matches, name).into_iter().map(HandlerSpec::Line).collect(),
        Slot::Files(_)
        | Slot::Checks(_)
        | Slot::Services(_)
        | Slot::ServiceChecks(_)
        | Slot::Tls(_)
        | Slot::Jobs(_)
        | Slot::SiteChecks(_)
        | Slot::EncryptedPrefixes(_)
        | Slot::KvKeys(_)
        | Slot::KvTokens(_)
        | Slot::Duties(_) => {
            unreachable!("only files have lists of objects")
        }
    }
    Ok(())
}

fn one<T: Any + Clone + Send + Sync>(matches: &ArgMatches, name: &str) -> Option<T> {
    matches.get_one(name).cloned()
}

fn all<T: Any + Clone + Send + Sync>(matches: &ArgMatches, name: &str) -> Vec<T> {
    matches.get_many(name).into_iter().flatten().cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::program;

    fn read(flags: &[&str]) -> Result<Sources, String> {
        let words = ["villein", "agent"].iter().chain(flags);
        let matches = program().try_get_matches_from(words).expect("clap knows the flags");
        let (_, matches) = matches.subcommand().expect("it is a command");
        AgentArgs::from_arg_matches(matches).expect("every value is right").sources()
    }

    #[expect(clippy::unnecessary_wraps, reason = "settings are optional")]
    fn text(text: &str) -> Option<Text> {
        Some(Text::from(text))
    }

    #[test]
    fn absent_or_empty_flags_set_nothing() {
        assert_eq!(read(&[]), Ok(Sources::default()));
        let empty = read(&["--retry-interval=", "--reclaim-time="]);
        assert_eq!(empty, Ok(Sources::default()));
        // If a variable in place of the path is empty, the agent must not start without its configuration.
        let missing = Sources { paths: vec![std::path::PathBuf::new()], ..Sources::default() };
        assert_eq!(read(&["--config-file="]), Ok(missing));
    }

    #[test]
    fn every_flag_has_its_setting() {
        let flags = "--node=n --role=r --tag=a=b=c --tag=d= --tags-file=t --bind=b --advertise=x --iface=i \
                     --rpc-addr=p --encrypt=k --keyring-file=f --log-level=l --log-format=json --dialect=serf --protocol=4 \
                     --profile=wan --event-handler=h --join=j --retry-join=q --retry-max=3 --retry-interval=2s \
                     --replay=true --snapshot=s --rejoin=false --record=R --record-limit=9 --discover=c --mdns-iface=m \
                     --mdns-disable-ipv4=true --mdns-disable-ipv6=false --reclaim-time=1s --failure-after=4s --syslog=true \
                     --disable-compression=true --broadcast-timeout=3s --disable-coordinates=true --label=L \
                     --skip-inbound-label-check=true --gossip-verify-incoming=false \
                     --gossip-verify-outgoing=false --config-file=one --config-dir=two --config-file=three";
        let sources = read(&flags.split_whitespace().collect::<Vec<_>>()).expect("every value is right");
        assert_eq!(sources.paths, ["one", "two", "three"].map(std::path::PathBuf::from));
        let expected = File {
            node_name: text("n"),
            role: text("r"),
            tags: vec![("a".into(), "b=c".into()), ("d".into(), "".into())],
            tags_file: Some("t".into()),
            bind: text("b"),
            advertise: text("x"),
            interface: text("i"),
            rpc_addr: text("p"),
            encrypt_key: Some(Secret::from("k")),
            keyring_file: Some("f".into()),
            log_level: text("l"),
            log_format: text("json"),
            dialect: text("serf"),
            protocol: Some(4),
            profile: text("wan"),
            event_handlers: vec![HandlerSpec::Line("h".into())],
            start_join: vec!["j".into()],
            retry_join: vec!["q".into()],
            retry_max_attempts: Some(3),
            retry_interval_ns: Some(2_000_000_000),
            replay_on_join: Some(true),
            snapshot_path: Some("s".into()),
            rejoin_after_leave: Some(false),
            record: Some("R".into()),
            record_limit: Some(9),
            discover: text("c"),
            mdns_interface: text("m"),
            mdns_disable_ipv4: Some(true),
            mdns_disable_ipv6: Some(false),
            reclaim_time_ns: Some(1_000_000_000),
            failure_after_ns: Some(4_000_000_000),
            enable_syslog: Some(true),
            enable_compression: Some(false),
            broadcast_timeout_ns: Some(3_000_000_000),
            disable_coordinates: Some(true),
            label: text("L"),
            skip_inbound_label_check: Some(true),
            gossip_verify_incoming: Some(false),
            gossip_verify_outgoing: Some(false),
            ..File::default()
        };
        assert_eq!(sources.flags, expected);
    }

    #[test]
    fn deprecated_role_flag_is_kept_apart_from_tags() {
        let flags = read(&["--role=web", "--tag=role=db"]).expect("both are right").flags;
        assert_eq!((flags.role, flags.tags.len()), (text("web"), 1));
    }

    #[test]
    fn flags_are_checked_in_order() {
        let tag = "--tag=b";
        let (interval, timeout) = ("--retry-interval=5", "--broadcast-timeout=xyz");
        let refused = |flags: &[&str]| read(flags).expect_err("a flag is wrong");
        assert_eq!(refused(&[timeout, interval, "--tag=a=1", tag]), "Error: Invalid tag: 'b'");
        let remedy = "write a number with its unit and no space, like 5s, 1m30s or 24h";
        let unit =
            |flag, number| format!("Error: time: missing unit in duration \"{number}\"\n\n{flag}: {remedy}");
        assert_eq!(refused(&[timeout, interval]), unit("-retry-interval", 5));
        let invalid = format!("Error: time: invalid duration \"xyz\"\n\n-broadcast-timeout: {remedy}");
        assert_eq!(refused(&["--reclaim-time=1", timeout]), invalid);
        assert_eq!(refused(&["--reclaim-time=1"]), unit("-reclaim-time", 1));
    }
}
