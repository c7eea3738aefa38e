//! Tests that follow keys from the files to the start and to a reload.

use super::decoder::decode;
use super::diagnostic::key_errors;
use super::entry::duty::{self, LeaseScope};
use super::raw::{File, RawDuty, Record, Setting, Slot, all_settings};
use super::reload::Reloader;
use super::setup::{Setup, Sources};
use super::{HostFacts, LEASE_TIME, Settings};
use crate::testing;
use std::collections::BTreeSet;
use villein_core::member::Tags;
use villein_core::text::Text;
use villein_model::io::ConfigFile;
use villein_model::problem::Acceptance;

const PLAIN: &str = r#"{"lease_voters": ["n"], "services": [{"name": "a", "port": 1}]}"#;
const FURTHER: &str =
    r#"{"docker": true, "consul_addr": ["x:1"], "services": [{"name": "b", "port": 2, "successes": 7}]}"#;

fn files(texts: &[&str]) -> Vec<ConfigFile> {
    texts.iter().map(|text| ConfigFile { path: "f.json".to_owned(), bytes: text.as_bytes().into() }).collect()
}

fn read(texts: &[&str], flags: File) -> Sources {
    let mut sources = Sources { flags, ..Sources::default() };
    sources.read(&files(texts)).expect("the files are valid");
    sources
}

fn facts() -> HostFacts {
    HostFacts::new(([127, 0, 0, 1], 7946).into(), testing::config().machine)
}

fn flags() -> File {
    File { docker: Some("/s".into()), consul_addr: vec!["y:2".into()], ..File::default() }
}

fn reload_error(text: &str) -> Option<String> {
    let mut reloader = Reloader::new(Sources::default());
    reloader.plan(&files(&[text]), &testing::config(), &Tags::new()).err()
}

#[test]
fn files_and_flags_are_merged() {
    let merged = read(&[PLAIN, FURTHER], flags()).merged;
    assert_eq!(merged.docker, Some("/s".into()));
    assert_eq!(merged.consul_addr, ["x:1".into(), "y:2".into()] as [Text; 2]);
    assert_eq!([0, 1].map(|index| merged.services[index].successes), [None, Some(7)]);
}

#[test]
fn key_of_one_list_is_unknown_in_another() {
    let error = decode(br#"{"checks": [{"may_fail": true}]}"#).expect_err("only services have it");
    assert_eq!(error.problems[0].key, "checks[0].may_fail");
}

#[test]
fn check_of_a_row_applies_to_start_validate_and_reload() {
    let text = r#"{"docker": "yes"}"#;
    let sources = read(&[text], File::default());
    let error = key_errors(&sources.merged).remove(0);
    assert_eq!(error.key, "docker");
    assert_eq!(Setup::new(sources, facts(), None).err(), Some(error.reason.clone()));
    assert_eq!(reload_error(text), Some(error.reason));
}

#[test]
fn start_reports_services_last_and_reload_before_exec() {
    let text = r#"{"services": [{"name": "a"}], "rpc_changes": "x"}"#;
    let start = Setup::new(read(&[text], File::default()), facts(), None).err();
    assert!(start.is_some_and(|why| why.starts_with("Invalid rpc_changes")));
    assert!(reload_error(text).is_some_and(|why| why.starts_with("Invalid service")));
}

#[test]
fn reload_applies_entries_and_names_what_needs_a_restart() {
    let mut reloader = Reloader::new(Sources::default());
    let plan = reloader
        .plan(&files(&[PLAIN, FURTHER]), &testing::config(), &Tags::new())
        .expect("the files are valid");
    assert_eq!(plan.dynamic.services[1].checks[0].successes, 7);
    assert_eq!(plan.warnings, ["restart the agent to apply these settings: consul_addr, lease_voters"]);
}

#[test]
fn defaults_are_as_they_are_shown() {
    let parsed = |file: &File| format!("{:?}", Settings::parse(file, facts()).expect("it is valid"));
    let plain = parsed(&File::default());
    assert_ne!(parsed(&File { profile: Some("wan".into()), ..File::default() }), plain);

    let mut seen = 0;
    for (setting, slot) in File::default().places() {
        // Other defaults are described in words.
        if setting.default.is_empty() || setting.default.contains(' ') {
            continue;
        }
        let value = match slot {
            Slot::Flag(_) | Slot::Switch(_) | Slot::Number(_) | Slot::Positive(_) => {
                setting.default.to_owned()
            }
            _ => format!("\"{}\"", setting.default),
        };
        let text = match setting.key.split_once('.') {
            Some((object, key)) => format!("{{\"{object}\": {{\"{key}\": {value}}}}}"),
            None => format!("{{\"{}\": {value}}}", setting.key),
        };
        let file = decode(text.as_bytes()).expect("it can be written into a file").file;
        assert_eq!(parsed(&file), plain, "{}", setting.key);
        seen += 1;
    }
    assert!(seen > 30, "{seen}");
}

#[test]
fn fields_are_named_like_their_keys() {
    let shown = format!("{:#?}", File::default());
    for (setting, slot) in File::default().places() {
        let suffix = if matches!(slot, Slot::Duration(_)) { "_ns" } else { "" };
        let field = format!("    {}{suffix}: ", setting.key.replace('.', "_"));
        assert!(shown.contains(&field), "{}", setting.key);
    }
}

#[test]
fn every_key_of_a_duty_changes_its_fingerprint() {
    let mut duties = vec![RawDuty::default(); RawDuty::KEYS.len() + 1];
    for (index, duty) in duties.iter_mut().enumerate() {
        match duty.places().nth(index) {
            Some((_, Slot::Text(text))) => *text = Some("x".into()),
            Some((_, Slot::Texts(texts))) => texts.push("x".into()),
            Some((_, Slot::Tags(tags))) => tags.push(("x".into(), "y".into())),
            Some((setting, Slot::Flag(flag))) => *flag = Some(setting.key != "quorum"),
            Some((_, Slot::Number(number) | Slot::Positive(number) | Slot::Duration(number))) => {
                *number = Some(2);
            }
            other => assert!(other.is_none(), "the fingerprint ignores {other:?}"),
        }
    }
    let scope = LeaseScope { node_name: &"n".into(), time: LEASE_TIME, voters: &[] };
    let fingerprints: BTreeSet<u64> =
        duty::rules(&duties, scope).iter().map(|rule| rule.fingerprint).collect();
    assert_eq!(fingerprints.len(), duties.len());
}

#[test]
fn keys_are_unique_and_listed_in_their_group() {
    let all = all_settings();
    for (at, setting) in all.iter().enumerate() {
        let flag = |setting: &Setting| setting.flag().map(|(name, _)| name);
        let clashes = |other: &&Setting| {
            other.key == setting.key || flag(other).is_some() && flag(other) == flag(setting)
        };
        assert!(!all[..at].iter().any(clashes), "{}", setting.key);
    }
    let at = all.iter().position(|setting| setting.key == "http_register_token").expect("it is listed");
    assert_eq!(all[at - 1].group, "Addresses");
}

#[test]
fn configuration_may_accept_a_warning_that_no_longer_exists() {
    let json = r#"{"accept_warnings": ["duty-ends-in-ignored", "duty-ends-in-ignored:a", "clock-skew"]}"#;
    let accepted = Settings::of_json(json).dynamic.accepted_warnings;
    assert_eq!(accepted, [Acceptance::parse("clock-skew").expect("it is a warning")]);
}
