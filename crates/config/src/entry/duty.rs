//! Parses the entries of `duties`, and checks the settings of leases.

use super::check::{CheckRule, CheckTarget, Method};
use super::http_check::HttpCheck;
use super::{Entries, Entry, entries};
use crate::diagnostic::Diagnostic;
use crate::enrollment::may_have_store;
use crate::raw::{RawDuty, Record, Slot};
use crate::{File, values};
use crc32fast::Hasher;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::str::FromStr;
use villein_core::lease::{Terms, TermsError};
use villein_core::limits::{LEASE_ENDS_IN, LEASE_NAME, LEASE_PLACES};
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::floating::{Address, AddressGroup, Route};
use villein_model::limits::DUTY_ADDRESSES;

/// Default of `grace`, in nanoseconds.
const GRACE: u64 = 10_000_000_000;

/// The default of `ends_in` for a duty with a `stop` command, in nanoseconds. Most services stop within that time.
const STOP_TIME: u64 = 10_000_000_000;

/// Default of `every` and `timeout`, in nanoseconds.
const CHECK_TIME: i64 = 5_000_000_000;

/// The keys that define the work. A change of any other is applied while it runs.
const WORK: [&str; 9] = ["name", "run", "start", "stop", "fence", "at_most", "addresses", "routes", "quorum"];

/// A duty that this host offers, with defaults applied. The fields are the keys of [`RawDuty`].
#[derive(Clone, Debug, PartialEq)]
pub struct DutyRule {
    pub name: Text,
    /// Identifies this configuration of the duty, also to a guard that an earlier agent started.
    pub fingerprint: u64,
    /// The same for the keys of [`WORK`] alone, and without the voters, which may change while the duty runs. It differs
    /// from every `fingerprint`.
    pub work: u64,
    pub needs_quorum: bool,
    pub group: AddressGroup,
    pub run: Option<Text>,
    pub start: Option<Text>,
    pub start_after_overlap: bool,
    pub stop: Option<Text>,
    pub standby: Option<Text>,
    pub check: Option<CheckRule>,
    pub leader_check: Option<CheckRule>,
    pub may_fail: bool,
    pub fence: Option<Text>,
    pub priority: i32,
    pub take_back: bool,
    pub take_back_after_ns: Option<u64>,
    pub at_most: u8,
    pub grace_ns: u64,
    pub ends_in_ns: u64,
}

/// The settings outside a duty that its lease depends on.
#[derive(Clone, Copy)]
pub struct LeaseScope<'a> {
    pub node_name: &'a Text,
    pub time: Duration,
    pub voters: &'a [Text],
}

impl Entry for RawDuty {
    const LIST: &'static str = "duties";
    const NOUN: &'static str = "duty";

    fn id(&self) -> Option<Text> {
        self.name.clone()
    }
}

/// Parses duties without validating them.
pub fn rules(list: &[RawDuty], scope: LeaseScope<'_>) -> Vec<DutyRule> {
    entries(list, |spec| Ok(DutyRule::new(spec, scope))).parsed
}

impl DutyRule {
    /// Whether a guard that reports this fingerprint can go on.
    pub fn matches(&self, fingerprint: u64) -> bool {
        fingerprint == self.fingerprint || fingerprint == self.work
    }

    /// Applies the defaults, also in place of numbers that are out of range: an embedder's duties are not validated.
    fn new(spec: &RawDuty, scope: LeaseScope<'_>) -> DutyRule {
        let given = |text: &Option<Text>| text.clone().filter(|text| !text.is_empty());
        let nanos = |time: i64| u64::try_from(time).unwrap_or(0);
        let (group, [check, leader_check]) =
            (group(spec).unwrap_or_default(), checks(spec).unwrap_or_default());
        let for_addresses = group.least_ends_in(scope.time).as_nanos() as u64;
        DutyRule {
            name: spec.name.clone().unwrap_or_default(),
            fingerprint: fingerprint(spec, scope, |_| true),
            work: fingerprint(spec, LeaseScope { voters: &[], ..scope }, |key| WORK.contains(&key)) | 1 << 40,
            group,
            run: given(&spec.run),
            start: given(&spec.start),
            start_after_overlap: spec.start_after_overlap == Some(true),
            stop: given(&spec.stop),
            standby: given(&spec.standby),
            needs_quorum: needs_quorum(spec),
            check,
            leader_check,
            may_fail: spec.may_fail == Some(true),
            fence: given(&spec.fence),
            priority: spec.priority.and_then(|priority| i32::try_from(priority).ok()).unwrap_or(0),
            take_back: spec.take_back.unwrap_or(spec.take_back_after_ns.is_some()),
            take_back_after_ns: spec.take_back_after_ns.map(nanos),
            at_most: spec.at_most.and_then(|most| u8::try_from(most).ok()).unwrap_or(1),
            grace_ns: spec.grace_ns.map_or(GRACE, nanos),
            ends_in_ns: spec.ends_in_ns.map_or(default_ends_in(spec), nanos).max(for_addresses),
        }
    }
}

/// The guard can kill a `run` command in time, but has to wait for a `stop` command. Without a quorum, each side of a partition
/// runs the duty anyway, so a delay would prevent nothing.
fn default_ends_in(spec: &RawDuty) -> u64 {
    let has_start = spec.start.as_ref().is_some_and(|start| !start.is_empty());
    let has_real_stop = spec.stop.as_ref().is_some_and(|stop| stop.trim_ascii() != b"true");
    if needs_quorum(spec) && has_start && has_real_stop { STOP_TIME } else { 0 }
}

fn needs_quorum(spec: &RawDuty) -> bool {
    spec.quorum != Some(false)
}

/// The name and the addresses of each duty in this list. Invalid addresses count as none.
pub fn address_groups(list: &[RawDuty]) -> Vec<(Text, AddressGroup)> {
    list.iter().map(|spec| (spec.name.clone().unwrap_or_default(), group(spec).unwrap_or_default())).collect()
}

fn group(spec: &RawDuty) -> Result<AddressGroup, Diagnostic> {
    fn parsed<T: FromStr<Err = String>>(key: &str, list: &[Text]) -> Result<Vec<T>, Diagnostic> {
        let one = |(at, text): (usize, &Text)| {
            text.to_string().parse().map_err(|why| Diagnostic::fatal(format!("{key}[{at}]"), why))
        };
        list.iter().enumerate().map(one).collect()
    }
    if spec.addresses.len() + spec.routes.len() > DUTY_ADDRESSES {
        let reason = format!("and 'routes' have more than {DUTY_ADDRESSES} entries together: split the duty");
        return Err(Diagnostic::fatal("addresses", reason));
    }
    Ok(AddressGroup {
        addresses: parsed("addresses", &spec.addresses)?,
        routes: parsed("routes", &spec.routes)?,
    })
}

/// Parses `check` and `leader_check`.
fn checks(spec: &RawDuty) -> Result<[Option<CheckRule>; 2], Diagnostic> {
    let http = HttpCheck::new(&spec.headers, spec.statuses.as_ref())?;
    let times = [
        spec.every_ns.or(Some(CHECK_TIME)),
        spec.timeout_ns.or(Some(CHECK_TIME)),
        spec.failures.or(Some(1)),
        spec.successes,
    ];
    let rule = |key: &str, text: &Option<Text>| {
        let Some(text) = text.as_ref().filter(|text| !text.is_empty()) else { return Ok(None) };
        let method = match Method::of_duty(text) {
            Ok(Method::Http(url, _)) => Method::Http(url, http.clone()),
            Ok(Method::Nothing) => return Ok(None),
            Ok(method) => method,
            // Earlier releases start with such a duty, so it only gets a warning.
            Err(_) if key == "check" && spec.addresses.is_empty() => Method::Command(text.clone()),
            Err(why) => return Err(Diagnostic::fatal(key, why)),
        };
        let mut rule = CheckRule::new(CheckTarget::Host, key.to_owned(), method, times)?;
        rule.options.tls_skip_verify = spec.tls_skip_verify == Some(true);
        Ok(Some(rule))
    };
    let both = [rule("check", &spec.check)?, rule("leader_check", &spec.leader_check)?];
    if http != HttpCheck::default()
        && !both.iter().flatten().any(|rule| matches!(rule.method, Method::Http(..)))
    {
        let key = if spec.headers.is_empty() { "statuses" } else { "headers" };
        return Err(Diagnostic::fatal(key, "needs an HTTP check: remove it, or start 'check' with http://"));
    }
    Ok(both)
}

/// Finds addresses and routes that are named twice. Two guards would remove each other's.
fn duplicates(list: &[RawDuty]) -> Vec<Diagnostic> {
    let (mut addresses, mut routes, mut errors) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
    for (duty, group) in list.iter().map(|spec| group(spec).unwrap_or_default()).enumerate() {
        let address = group.addresses.into_iter().position(|Address { prefix, dev, .. }| {
            let is_link_local = matches!(prefix.ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
            !addresses.insert((prefix.ip, dev.filter(|_| is_link_local)))
        });
        let route = group.routes.iter().position(|Route { key, .. }| !routes.insert(*key));
        let error = |key, at, reason| Diagnostic::fatal(format!("duties[{duty}].{key}[{at}]"), reason);
        errors.extend(
            address.map(|at| error("addresses", at, "duplicates an earlier address: remove one of them")),
        );
        errors.extend(
            route.map(|at| {
                error("routes", at, "duplicates an earlier route: give it another metric or table")
            }),
        );
    }
    errors
}

/// Hashes the keys that are set, so that a later release computes the same value as long as no new key is set.
fn fingerprint(spec: &RawDuty, scope: LeaseScope<'_>, is_included: fn(&str) -> bool) -> u64 {
    let mut hash = Hasher::new();
    let mut add = |key: &str, value: &[u8]| {
        for part in [key.as_bytes(), value] {
            hash.update(&(part.len() as u64).to_le_bytes());
            hash.update(part);
        }
    };
    // Writing out the default must not restart the work.
    let mut spec = RawDuty { quorum: spec.quorum.filter(|quorum| !quorum), ..spec.clone() };
    for (setting, slot) in spec.places().filter(|(setting, _)| is_included(setting.key)) {
        match slot {
            Slot::Text(Some(text)) => add(setting.key, text),
            Slot::Texts(texts) => texts.iter().for_each(|text| add(setting.key, text)),
            Slot::Tags(tags) => {
                tags.iter().flat_map(|(name, value)| [name, value]).for_each(|text| add(setting.key, text));
            }
            Slot::Flag(Some(flag)) => add(setting.key, flag.to_string().as_bytes()),
            Slot::Number(Some(number)) | Slot::Positive(Some(number)) | Slot::Duration(Some(number)) => {
                add(setting.key, number.to_string().as_bytes());
            }
            _ => {}
        }
    }
    add("node_name", scope.node_name);
    add("lease_time", scope.time.as_nanos().to_string().as_bytes());
    let mut voters = scope.voters.to_vec();
    voters.sort();
    for voter in &voters {
        add("lease_voters", voter);
    }
    // 0 is reserved for leases that belong to no duty.
    u64::from(hash.finalize()) + 1
}

/// Checks that duties have voters. The two may be set in different files, so this applies only to merged settings.
pub(crate) fn need_voters(file: &File) -> Result<(), Diagnostic> {
    if file.lease_voters.is_empty() && file.duties.iter().any(needs_quorum) && !may_have_store(file) {
        let reason = "need voters: set snapshot_path and run 'villein init', or set lease_voters to the same \
                      1, 3, 5 or 7 node names on every host";
        return Err(Diagnostic::fatal("duties", reason));
    }
    Ok(())
}

/// Validates the settings of leases and each duty.
pub fn validate(file: &File) -> Entries<()> {
    let mut duties = entries(&file.duties, validate_entry);
    duties.errors.extend(duplicates(&file.duties));
    let time = values::lease_time(file);
    if let Err(error) = Terms::new(Text::default(), file.lease_voters.clone(), time) {
        let key = if matches!(error, TermsError::Time(_)) { "lease_time" } else { "lease_voters" };
        duties.errors.insert(0, Diagnostic::fatal(key, error.to_string()));
    }
    duties
}

/// Validates the duties of merged settings. `Err` is the message for the operator.
pub(crate) fn validate_merged(file: &File) -> Result<(), String> {
    let mut duties = validate(file);
    duties.errors.extend(need_voters(file).err());
    duties.strict().map(drop)
}

fn validate_entry(spec: &RawDuty) -> Result<(), Diagnostic> {
    let is_given = |text: &Option<Text>| text.as_ref().is_some_and(|text| !text.is_empty());
    Err(match () {
        () if !is_given(&spec.name) => Diagnostic::missing("name", "is missing"),
        () if spec.name.as_ref().is_some_and(|name| name.len() > LEASE_NAME) => {
            Diagnostic::fatal("name", "is longer than 128 bytes")
        }
        () if is_given(&spec.run) && is_given(&spec.start) => Diagnostic::fatal(
            "start",
            "conflicts with 'run': use 'run' for a command that keeps running, or 'start' for one that exits",
        ),
        () if !is_given(&spec.run)
            && !is_given(&spec.start)
            && spec.addresses.is_empty()
            && spec.routes.is_empty() =>
        {
            Diagnostic::missing("run", "is missing: set 'run', 'start' or 'addresses'")
        }
        () if !spec.addresses.is_empty() && spec.at_most.is_some_and(|most| most > 1) => {
            Diagnostic::fatal("at_most", "would put the addresses on several hosts: remove it")
        }
        () if !needs_quorum(spec) && spec.at_most.is_some_and(|most| most > 1) => {
            Diagnostic::fatal("at_most", "above 1 needs a quorum: remove it, or remove \"quorum\": false")
        }
        () if spec.start_after_overlap == Some(true) && (needs_quorum(spec) || !is_given(&spec.start)) => {
            let reason = "applies only to a duty with 'start' and \"quorum\": false: remove it";
            Diagnostic::fatal("start_after_overlap", reason)
        }
        () if spec.take_back_after_ns.is_some_and(|time| time < 0) => {
            Diagnostic::fatal("take_back_after", "must not be negative")
        }
        () if is_given(&spec.start) && !is_given(&spec.stop) => {
            Diagnostic::missing("stop", "is missing: a duty with 'start' needs a command that stops it")
        }
        () if spec.at_most.is_some_and(|most| most > i64::from(LEASE_PLACES)) => {
            Diagnostic::fatal("at_most", "must be at most 64")
        }
        () if spec.ends_in_ns.is_some_and(|time| !(0..=LEASE_ENDS_IN.as_nanos() as i64).contains(&time)) => {
            Diagnostic::fatal("ends_in", "must be between 0s and 1h")
        }
        () if spec.priority.is_some_and(|priority| i32::try_from(priority).is_err()) => {
            Diagnostic::fatal("priority", "must be between -2147483648 and 2147483647")
        }
        () => return group(spec).and(checks(spec)).map(drop),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decoder::decode;

    fn file(keys: &str) -> File {
        let text = format!(r#"{{"lease_voters": ["a"], "duties": [{{"name": "gateway", {keys}}}]}}"#);
        decode(text.as_bytes()).expect("the types are right").file
    }

    #[test]
    fn invalid_duty_names_its_key() {
        let many = format!(r#""addresses": [{}]"#, [r#""10.0.0.1""#; DUTY_ADDRESSES + 1].join(","));
        for (keys, expected) in [
            (r#""routes": ["default via 10.0.0.1"]"#, "valid"),
            (r#""run": "x", "check": "https://x/""#, "valid"),
            (r#""addresses": ["10.0.0.1"], "check": "https://x/""#, "valid"),
            (r#""addresses": ["10.0.0.1"], "check": "ftp://x/""#, "check' does not support ftp"),
            (r#""run": "x", "quorum": false, "at_most": 2"#, "at_most' above 1 needs a quorum"),
            (r#""addresses": ["10.0.0.1", "eth0"]"#, "addresses[1]' has 'eth0' in place of an IP address"),
            (
                r#""addresses": ["10.0.0.1"]}, {"name": "b", "addresses": ["10.0.0.1/24"]"#,
                "duties[1].addresses[0]' duplicates",
            ),
            (r#""routes": ["default dev a", "default dev b"]"#, "routes[1]' duplicates"),
            (r#""addresses": ["10.0.0.1"], "at_most": 2"#, "at_most' would put"),
            (r#""run": "x", "leader_check": "tcp://localhost""#, "leader_check' has no port"),
            (r#""run": "x", "check": "true", "every": "1ms""#, "every' must be at least"),
            (r#""run": "x", "check": "true", "statuses": "401""#, "statuses' needs an HTTP check"),
            (r#""start": "x", "stop": "y", "start_after_overlap": true, "quorum": false"#, "valid"),
            (r#""start": "x", "stop": "y", "start_after_overlap": true"#, "overlap' applies only"),
            (r#""run": "x", "start_after_overlap": true, "quorum": false"#, "overlap' applies only"),
            (&many, "split the duty"),
        ] {
            let found = validate_merged(&file(keys)).err().unwrap_or("valid".to_owned());
            assert!(
                if expected == "valid" { found == expected } else { found.contains(expected) },
                "{keys}: {found}"
            );
        }
    }

    #[test]
    fn duty_check_none_means_no_check() {
        let file = file(r#""run": "x", "check": "none", "leader_check": "none""#);
        assert_eq!(checks(&file.duties[0]).ok(), Some([None, None]));
    }

    #[test]
    fn removed_voters_keep_the_work() {
        let work = |voters: &[Text]| {
            let scope = LeaseScope { node_name: &"a".into(), time: Duration::from_secs(5), voters };
            rules(&file(r#""run": "x""#).duties, scope)[0].work
        };
        assert_eq!(work(&["a".into()]), work(&[]));
    }

    #[test]
    fn only_a_real_stop_command_under_a_quorum_has_a_default_ends_in() {
        let scope = LeaseScope { node_name: &"a".into(), time: Duration::from_secs(5), voters: &[] };
        for (keys, seconds) in [
            (r#""start": "x", "stop": "y""#, 10),
            (r#""start": "x", "stop": "y", "ends_in": "0s""#, 0),
            (r#""start": "x", "stop": "y", "quorum": false"#, 0),
            (r#""start": "x", "stop": "true""#, 0),
            (r#""run": "x", "stop": "y""#, 0),
        ] {
            assert_eq!(rules(&file(keys).duties, scope)[0].ends_in_ns, seconds * 1_000_000_000, "{keys}");
        }
    }

    #[test]
    fn duties_without_voters_need_a_snapshot_or_a_token() {
        let bare = File { lease_voters: Vec::new(), ..file(r#""run": "x""#) };
        assert!(need_voters(&bare).is_err_and(|error| error.reason.contains("villein init")));
        assert!(need_voters(&File { snapshot_path: Some("s".into()), ..bare.clone() }).is_ok());
        assert!(need_voters(&File { join_token_file: Some("t".into()), ..bare }).is_ok());
    }

    #[test]
    fn edit_changes_the_work_only_for_commands_and_addresses() {
        let scope = LeaseScope { node_name: &"a".into(), time: Duration::from_secs(5), voters: &[] };
        let work = |more: &str| rules(&file(&format!(r#""run": "x"{more}"#)).duties, scope)[0].work;
        assert_eq!(work(r#", "priority": 3, "check": "y", "grace": "1s", "ends_in": "9s""#), work(""));
        assert_eq!(work(r#", "quorum": true, "standby": "y""#), work(""));
        for more in [
            r#", "stop": "y""#,
            r#", "quorum": false"#,
            r#", "addresses": ["10.0.0.1"]"#,
            r#", "at_most": 2"#,
        ] {
            assert_ne!(work(more), work(""), "{more}");
        }
    }
}
