//! Tests that follow keys which the frozen types lack from the files to the start, a reload and a recording.

use super::decoder::decode;
use super::diagnostic::key_errors;
use super::entry::duty::{self, LeaseScope};
use super::raw::{RawConfig, RawDuty, Record, Setting, Slot, all_settings};
use super::reload::Reloader;
use super::setup::{RawSources, Setup};
use super::{File, HostFacts, LEASE_TIME, RecordedConfig, Settings, Sources, settings};
use crate::cx::testing;
use crate::io::ConfigFile;
use std::collections::BTreeSet;
use villein_core::member::Tags;
use villein_core::text::Text;
use villein_sorted::internal::SortedMap;

const PLAIN: &str = r#"{"lease_voters": ["n"], "services": [{"name": "a", "port": 1}]}"#;
const LATER: &str =
    r#"{"docker": true, "consul_addr": ["x:1"], "services": [{"name": "b", "port": 2, "successes": 7}]}"#;

fn files(texts: &[&str]) -> Vec<ConfigFile> {
    texts.iter().map(|text| ConfigFile { path: "f.json".to_owned(), bytes: text.as_bytes().into() }).collect()
}

fn read(texts: &[&str], flags: RawConfig) -> RawSources {
    let mut sources = RawSources { flags, ..RawSources::default() };
    sources.read(&files(texts)).expect("the files are valid");
    sources
}

fn facts() -> HostFacts {
    HostFacts::new(([127, 0, 0, 1], 7946).into(), testing::config().machine)
}

fn flags() -> RawConfig {
    RawConfig { docker: Some("/s".into()), consul_addr: vec!["y:2".into()], ..RawConfig::default() }
}

fn reload_error(text: &str) -> Option<String> {
    let mut reloader = Reloader::new(RawSources::default(), false);
    reloader.plan(&files(&[text]), &Settings::new(testing::config()), &Tags::new()).err()
}

#[test]
fn later_keys_merge_like_frozen_ones() {
    let merged = read(&[PLAIN, LATER], flags()).merged;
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
    let sources = read(&[text], RawConfig::default());
    let error = key_errors(&sources.merged).remove(0);
    assert_eq!(error.key, "docker");
    assert_eq!(Setup::new(sources, facts(), None).err(), Some(error.reason.clone()));
    assert_eq!(reload_error(text), Some(error.reason));
}

#[test]
fn start_reports_services_last_and_reload_before_exec() {
    let text = r#"{"services": [{"name": "a"}], "rpc_changes": "x"}"#;
    let start = Setup::new(read(&[text], RawConfig::default()), facts(), None).err();
    assert!(start.is_some_and(|why| why.starts_with("Invalid rpc_changes")));
    assert!(reload_error(text).is_some_and(|why| why.starts_with("Invalid service")));
}

#[test]
fn reload_applies_later_keys_unless_restricted() {
    let current = Settings::new(testing::config());
    let plan = |is_restricted| {
        let mut reloader = Reloader::new(RawSources::default(), is_restricted);
        reloader.plan(&files(&[PLAIN, LATER]), &current, &Tags::new()).expect("the files are valid")
    };
    let (full, restricted) = (plan(false), plan(true));
    assert_eq!(full.dynamic.services[0], restricted.dynamic.services[0]);
    assert_eq!([&full, &restricted].map(|plan| plan.dynamic.services[1].checks[0].successes), [7, 1]);
    assert_eq!(full.warnings, ["restart the agent to apply these settings: lease_voters, consul_addr"]);
    assert!(restricted.warnings[0].ends_with("ignores them: consul_addr, docker, services[1].successes"));
    assert_eq!(settings::merge(&files(&[PLAIN]), &File::default()).map(|merged| merged.warnings), Ok(vec![]));
}

#[test]
fn released_interface_never_drops_required_signatures() {
    let text = r#"{"exec": {"allow": ["id"], "require_signature": true}}"#;
    let merged = settings::merge(&files(&[text]), &File::default()).expect("the file is valid");
    assert!(merged.file.exec_allow.is_empty());
    assert!(super::decode::decode(text.as_bytes()).is_err());
}

#[test]
fn released_interface_never_keeps_the_allowlist_without_its_keys() {
    let keys = r#"{"exec": {"authorized_keys": "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIP09gKk7UzowcHCBqbyWE6QaTjRF1jfVaO/KLjrDnARv a, b"}}"#;
    let files = files(&[r#"{"exec": {"allow": ["id"]}}"#, keys]);
    let reloaded = |is_restricted| {
        let mut reloader = Reloader::new(RawSources::default(), is_restricted);
        let plan = reloader.plan(&files, &Settings::new(testing::config()), &Tags::new());
        let exec = plan.expect("the files are valid").dynamic.exec;
        (exec.is_on(), exec.keys.len())
    };
    assert_eq!([false, true].map(reloaded), [(true, 1), (false, 0)]);
    let merged = settings::merge(&files, &File::default()).expect("the files are valid");
    assert!(
        merged.file.exec_allow.is_empty() && merged.warnings[1].starts_with("remote execution is disabled")
    );
    let error = super::decode::decode(keys.as_bytes()).expect_err("the key cannot be dropped");
    assert!(error.to_string().contains("cannot verify signatures"), "{error}");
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
fn recording_holds_only_the_later_keys_that_are_set() {
    let bytes =
        |recorded: RecordedConfig| postcard::to_extend(&recorded, Vec::new()).expect("it can be encoded");
    let sources = read(&[PLAIN], RawConfig::default());
    let frozen = Sources { merged: File::from(&sources.merged), ..Sources::default() };
    let plain = bytes(sources.record(facts(), None));
    assert_eq!(plain, bytes(RecordedConfig::new(&frozen, facts())));
    assert!(!String::from_utf8_lossy(&plain).contains("consul_addr"));

    let sources = read(&[PLAIN, LATER], flags());
    let restored = Setup::from_recorded(sources.record(facts(), Some(3))).expect("all keys are known");
    assert_eq!(restored.sources, RawSources { entry_files: SortedMap::new(), ..sources });
    assert_eq!(restored.machine_id, Some(3));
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
