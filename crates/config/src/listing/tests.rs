use super::*;
use crate::entry::handler::HandlerSpec;
use crate::lint::walk;
use crate::raw::Slot;
use std::collections::BTreeSet;

/// The settings whose text `villein config` may print. Add a key only if it is not meant for a secret.
const PUBLIC: &str = "
    node_name tags tags_file role event_handlers events_file runtime dialect bind advertise interface rpc_addr rpc_socket
    rpc_changes http_addr http_hosts start_join retry_join discover mdns.interface snapshot_path keyring_file label profile
    dns_addr dns_domain lease_voters run_dir exec.allow exec.user log_level log_format syslog_facility statsd_addr
    statsite_addr record consul_addr consul_datacenter docker catalog_socket join_token_file store_id accept_warnings
    files.path files.format files.template files.service files.tags files.name files.status files.domain files.mode
    files.check files.reload files.loaded files.key files.prefix files.owner files.group
    checks.name checks.command checks.check
    services.name services.tags services.check services.id services.address services.statuses
    services.checks.check services.checks.name services.checks.id services.checks.statuses services.checks.tls_server_name
    kv_tokens.prefix kv_tokens.access kv_tokens.name encrypted_prefixes.prefix kv_keys.id kv_keys.prefix
    site_checks.name site_checks.check site_checks.duty site_checks.tag site_checks.statuses site_checks.contains
    tls.address tls.cert_file tls.key_file tls.client_ca_file
    duties.name duties.run duties.start duties.stop duties.check duties.fence duties.addresses duties.routes
    duties.leader_check duties.statuses duties.standby
    jobs.name jobs.schedule jobs.time_zone jobs.run jobs.user";

/// The settings in effect, as `KEY=VALUE SOURCE:LINE`. The files are called `a`, `b` and so on.
fn listed(texts: &[&str], flags: &File) -> Vec<String> {
    let file = |(name, text): (char, &&str)| ConfigFile { path: name.into(), bytes: text.as_bytes().into() };
    let files: Vec<ConfigFile> = ('a'..).zip(texts).map(file).collect();
    let reply = Listing::new(&files, flags).expect("the files are valid").into_reply();
    reply
        .settings
        .iter()
        .map(|row| format!("{}={} {}:{}", row.key, row.value, row.source, row.line))
        .collect()
}

/// Sets every key, with `canary` as each text. The match is exhaustive, so that a new kind of list cannot be forgotten.
fn filled<R: Record>() -> R {
    let mut record = R::default();
    for (_, slot) in record.places() {
        match slot {
            Slot::Files(list) => list.push(filled()),
            Slot::Checks(list) => list.push(filled()),
            Slot::Duties(list) => list.push(filled()),
            Slot::Services(list) => list.push(filled()),
            Slot::ServiceChecks(list) => list.push(filled()),
            Slot::KvTokens(list) => list.push(filled()),
            Slot::Tls(list) => list.push(filled()),
            Slot::Jobs(list) => list.push(filled()),
            Slot::SiteChecks(list) => list.push(filled()),
            Slot::EncryptedPrefixes(list) => list.push(filled()),
            Slot::KvKeys(list) => list.push(filled()),
            Slot::Text(value) => *value = Some("canary".into()),
            Slot::Secret(value) => *value = Some("canary".into()),
            Slot::Path(value) => *value = Some("canary".into()),
            Slot::Texts(list) => list.push("canary".into()),
            Slot::Tags(pairs) => pairs.push(("0".into(), "canary".into())),
            Slot::Handlers(list) => list.push(HandlerSpec::Line("canary".into())),
            Slot::Flag(value) | Slot::Switch(value) => *value = Some(true),
            Slot::Number(value) | Slot::Positive(value) | Slot::Duration(value) => *value = Some(1),
        }
    }
    record
}

#[test]
fn every_setting_is_listed_and_only_public_text_is_printed() {
    let mut config: File = filled();
    let rows = Listing::new(&[], &config).expect("there are no files").into_reply().settings;

    let mut settings = 0;
    walk(&mut config, "", &mut |_, _| settings += 1);
    assert_eq!(rows.len(), settings);
    assert!(rows.iter().all(|row| row.kind == "flag"), "{rows:?}");

    let printed = rows.iter().filter(|row| row.value.to_string().contains("canary"));
    let printed: BTreeSet<String> = printed.map(|row| row.key.to_string().replace("[0]", "")).collect();
    let public: BTreeSet<String> = PUBLIC.split_whitespace().map(str::to_owned).collect();
    let undecided: Vec<_> = printed.symmetric_difference(&public).collect();
    assert!(undecided.is_empty(), "give these the kind Secret, or correct PUBLIC: {undecided:?}");
}

#[test]
fn value_that_overrides_nothing_is_not_the_source() {
    let files = [
        r#"{"node_name": "x", "replay_on_join": true, "rpc_auth": "s", "away_time": "1m", "enable_syslog": true}"#,
        r#"{"node_name": "", "replay_on_join": false, "rpc_auth": "", "away_time": "0"}"#,
    ];
    let flags = File { enable_syslog: Some(false), ..File::default() };
    let expected = [
        r#"node_name="x" a:1"#,
        r#"rpc_auth="(hidden)" a:1"#,
        "replay_on_join=true a:1",
        r#"away_time="0s" b:1"#,
        "enable_syslog=false -syslog:0",
    ];
    assert_eq!(listed(&files, &flags), expected);
}

#[test]
fn elements_of_merged_lists_keep_their_sources() {
    let files = [
        r#"{"tags": {"0": "x", "1": "x"}, "retry_join": ["x"], "lease_voters": ["x"], "duties": [{"name": "x"}]}"#,
        r#"{"tags": {"0": "y"}, "lease_voters": ["x"], "duties": [
            {"name": "y",
             "addresses": "10.0.0.9"}]}"#,
        r#"{"lease_voters": ["y"]}"#,
    ];
    let flags = File { retry_join: vec!["y".into()], ..File::default() };
    let expected = [
        r#"tags[0]="y" b:1"#,
        r#"tags[1]="x" a:1"#,
        r#"retry_join[0]="x" a:1"#,
        r#"retry_join[1]="y" -retry-join:0"#,
        r#"lease_voters[0]="x" a:1"#,
        r#"lease_voters[1]="y" c:1"#,
        r#"duties[0].name="x" a:1"#,
        r#"duties[1].name="y" b:2"#,
        r#"duties[1].addresses[0]="10.0.0.9" b:3"#,
    ];
    assert_eq!(listed(&files, &flags), expected);
}

#[test]
fn values_that_the_agent_corrects_are_listed_as_it_uses_them() {
    let file = r#"{"role": "db", "tags": {"role": "web", "villein_out": "x"}, "retry_interval": "5ms",
        "reconnect_timeout": "48h", "snapshot_path": "/dev/null"}"#;
    let expected = [r#"role="db" a:1"#, r#"retry_interval="1s" a:1"#, r#"reconnect_timeout="48h" a:2"#];
    assert_eq!(listed(&[file], &File::default()), expected);
}

#[test]
fn setting_without_effect_has_a_note() {
    let bytes = r#"{"duties": [{"name": "job", "run": "true", "every": "24h"}]}"#.into();
    let rows = list_files(&[ConfigFile { path: "a".into(), bytes }]).expect("the file is valid").settings;
    let noted = rows.iter().filter(|row| row.note.starts_with(b"has no effect"));
    assert_eq!(noted.map(|row| row.key.to_string()).collect::<Vec<_>>(), ["duties[0].every"]);
}

#[test]
fn recognisable_secrets_in_public_settings_are_hidden() {
    let file = r#"{"keyring_file": "canaryP7efFrNKe5WCQvXg==",
        "event_handlers": [{"command": "curl -H 'Authorization: Bearer canary' x"}],
        "services": [{"check": "http://:80/?token=canary", "headers": {"Host": "shop", "X-Pass": "canary"}}]}"#;
    let all = listed(&[file], &File::default()).join("\n");
    assert!(!all.contains("canary") && all.contains(r#"headers[Host]="shop""#), "{all}");
}
