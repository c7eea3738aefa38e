use super::*;
use crate::decoder::decode;
use crate::diagnostic::key_errors;
use crate::raw::find_setting;

fn config(text: &str) -> File {
    decode(text.as_bytes()).expect(text).file
}

/// The warnings about files named a, b and c. A `!` marks a harmful setting.
fn warnings_with(texts: &[&str], flags: &File) -> Vec<String> {
    let named = ["a", "b", "c"].into_iter().zip(texts);
    let files: Vec<_> =
        named.map(|(name, text)| (name.to_owned(), decode(text.as_bytes()).expect(text))).collect();
    let show = |Located { file, diagnostic }| {
        let mark = if diagnostic.severity == Severity::Info { "" } else { "!" };
        format!("{mark}{}", diagnostic.in_file(file.map_or("flags", |at| files[at].0.as_str())))
    };
    lint(&files, flags).into_iter().map(show).collect()
}

fn warnings(texts: &[&str]) -> Vec<String> {
    warnings_with(texts, &File::default())
}

#[track_caller]
fn assert_only(found: &[String], beginning: &str) {
    assert!(matches!(found, [only] if only.starts_with(beginning)), "{beginning}: {found:?}");
}

#[test]
fn setting_without_its_need_warns_until_another_file_provides_it() {
    let (snapshot, http) = (r#""snapshot_path": "s""#, r#""http_addr": ":1""#);
    let (exec, discover) = (r#""exec": {"allow": ["true"]}"#, r#""discover": "x""#);
    for (key, setting, need) in [
        ("tags", r#""tags": {"a": "b"}, "protocol": 2"#, r#""protocol": 3"#),
        ("events_file", r#""events_file": "e""#, r#""event_handlers": ["true"]"#),
        ("event_handlers[0]", r#""event_handlers": [{"command": "true", "again": true}]"#, snapshot),
        ("http_read_token", r#""http_read_token": "t""#, http),
        ("http_register_token", r#""http_register_token": "t""#, r#""catalog_socket": "/a/b""#),
        ("http_hosts", r#""http_hosts": ["a"]"#, r#""consul_addr": ":1""#),
        ("http_register_loopback", r#""http_register_loopback": true, "http_addr": "unix:/s""#, http),
        ("consul_maintenance_loopback", r#""consul_maintenance_loopback": true"#, r#""consul_addr": ":1""#),
        ("consul_datacenter", r#""consul_datacenter": "east""#, r#""dns_addr": ":53""#),
        ("retry_max_attempts", r#""retry_max_attempts": 3"#, r#""retry_join": ["a"]"#),
        ("mdns.disable_ipv4", r#""mdns": {"disable_ipv4": true}"#, discover),
        ("mdns.disable_ipv6", r#""mdns": {"disable_ipv6": true}"#, discover),
        ("gossip_verify_incoming", r#""gossip_verify_incoming": true"#, r#""keyring_file": "k""#),
        ("gossip_verify_outgoing", r#""gossip_verify_outgoing": false"#, r#""join_token_file": "t""#),
        ("skip_inbound_label_check", r#""skip_inbound_label_check": true"#, r#""label": "l""#),
        (
            "long_event_size_limit",
            r#""long_event_size_limit": 9999, "dialect": "serf""#,
            r#""dialect": "auto""#,
        ),
        ("docker_image_labels", r#""docker_image_labels": true, "docker": false"#, r#""docker": true"#),
        ("keep_registrations", r#""keep_registrations": true"#, snapshot),
        ("voter", r#""voter": true"#, snapshot),
        ("exec.plain", r#""exec": {"plain": true}"#, exec),
        ("exec.authorized_keys", r#""exec": {"authorized_keys": ["k"]}"#, exec),
        ("exec.require_signature", r#""exec": {"require_signature": true}"#, exec),
        ("syslog_facility", r#""syslog_facility": "daemon""#, r#""enable_syslog": true"#),
        ("record_limit", r#""record_limit": 1"#, r#""record": "r""#),
        (
            "kv_tokens[0].loopback",
            r#""kv_tokens": [{"loopback": true, "prefix": "*"}]"#,
            r#""consul_addr": ":1""#,
        ),
    ] {
        let (setting, need) = (format!("{{{setting}}}"), format!("{{{need}}}"));
        assert_only(&warnings(&[&setting]), &format!("a:1: '{key}': "));
        assert_eq!(warnings(&[&setting, &need]), [""; 0]);
    }
}

#[test]
fn allowing_unencrypted_joins_has_no_effect_with_a_key() {
    let (allow, key) = (r#"{"allow_unencrypted_join": true}"#, r#"{"keyring_file": "k"}"#);
    assert_eq!(warnings(&[allow]), [""; 0]);
    assert_only(&warnings(&[allow, key]), "a:1: 'allow_unencrypted_join': ");
}

#[test]
fn entry_key_without_its_need_warns_until_the_entry_provides_it() {
    let host = ("checks[0]", r#"{"checks": [{"name": "a", KEYS}]}"#);
    let service = ("services[0]", r#"{"services": [{"name": "a", KEYS}]}"#);
    let listed = (
        "services[0].checks[0]",
        r#"{"services": [{"name": "a", "port": 1, "check": "https://:1", "checks": [{KEYS}]}]}"#,
    );
    let duty = ("duties[0]", r#"{"duties": [{"name": "a", "addresses": ["10.0.0.9"], KEYS}]}"#);

    let timing = [("every", r#""3s""#), ("timeout", r#""3s""#), ("failures", "7"), ("successes", "7")];
    let (tls, redirects) = ([("tls_skip_verify", "true")], [("follow_redirects", "true")]);
    let (none, tcp) = (r#""check": "none""#, r#""check": "tcp://:1""#);
    let (http, https) = (r#""check": "http://:1""#, r#""check": "https://:1""#);
    let (port, portless) = (r#""port": 1"#, r#""portless": true"#);
    for ((entry, frame), keys, lacking, providing) in [
        (host, &timing[..], none, tcp),
        (service, &timing[..], portless, port),
        (service, &[("may_fail", "true")][..], portless, port),
        (service, &tls[..], port, r#""port": 1, "checks": [{"check": "https://:1"}]"#),
        (service, &redirects[..], port, r#""port": 1, "check": "http://:1""#),
        (listed, &timing[..], none, tcp),
        (listed, &tls[..], http, r#""check": "http://:1", "follow_redirects": true"#),
        (listed, &[("tls_server_name", r#""a""#)][..], http, https),
        (listed, &redirects[..], tcp, http),
        (duty, &timing[..], r#""check": """#, r#""leader_check": "true""#),
        (duty, &tls[..], http, https),
        (duty, &[("grace", r#""3s""#)][..], tcp, r#""run": "work""#),
        (duty, &[("take_back_after", r#""3s""#)][..], r#""take_back": false"#, tcp),
    ] {
        for (key, value) in keys {
            let [lacking, providing] = [lacking, providing]
                .map(|rest| frame.replace("KEYS", &format!("\"{key}\": {value}, {rest}")));
            assert_only(&warnings(&[&lacking]), &format!("a:1: '{entry}.{key}': has no effect without "));
            assert_eq!(key_errors(&config(&providing)), []);
            assert_eq!(warnings(&[&providing]), [""; 0]);
        }
    }
}

#[test]
fn setting_at_its_default_or_turned_off_gets_no_warning() {
    let text = r#"{"syslog_facility": "local0", "record_limit": 256, "voter": false, "events_file": "/dev/null",
        "http_read_token": "", "exec": {"plain": false, "require_signature": false}, "protocol": 2, "tags": {"role": "a"},
        "services": [{"name": "a", "port": 1, "tls_skip_verify": false}]}"#;
    assert_eq!(warnings(&[text]), [""; 0]);
}

#[test]
fn every_in_a_duty_with_a_command_is_harmful_and_names_cron() {
    for work in [r#""run": "job""#, r#""start": "job", "stop": "true""#] {
        let second = format!("{{\"duties\": [{{\"name\": \"b\", {work},\n\"every\": \"5s\"}}]}}");
        let found = warnings(&[r#"{"duties": [{"name": "a", "run": "work"}]}"#, &second]);
        assert_only(&found, "!b:2: 'duties[0].every': ");
        assert!(found[0].contains("put it in 'jobs'"), "{found:?}");
    }
}

#[test]
fn invalid_check_of_a_duty_does_not_count_as_missing() {
    assert_eq!(
        warnings(&[r#"{"duties": [{"name": "a", "run": "work", "check": "true", "every": "1ms"}]}"#]),
        [""; 0]
    );
}

#[test]
fn dropped_value_of_each_kind_names_both_files() {
    for (key, first, later, value) in [
        ("leave_on_terminate", "true", "false", "false"),
        ("query_size_limit", "9", "0", "zero"),
        ("retry_interval", r#""9s""#, r#""0s""#, "zero"),
        ("protocol", "4", "-1", "a number below 1"),
        ("label", r#""l""#, r#""""#, "an empty value"),
        ("rpc_auth", r#""secret""#, r#""""#, "an empty value"),
        ("snapshot_path", r#""s""#, r#""""#, "an empty value"),
        ("retry_join", r#"["a"]"#, "[]", "an empty value"),
        ("tags", r#"{"a": "b"}"#, "{}", "an empty value"),
    ] {
        let (first, later) = (format!("{{\n\"{key}\": {first}}}"), format!("{{\"{key}\": {later}}}"));
        let expected = format!("c:1: '{key}': has no effect, because {value} does not override a:2: remove");
        assert_only(&warnings(&[&first, "{}", &later]), &expected);
        assert_eq!(warnings(&[&later, &first]), [""; 0]);
    }
}

#[test]
fn later_value_that_takes_effect_gets_no_warning() {
    let first = r#"{"away_time": "1m", "enable_compression": true, "docker": true, "snapshot_path": "s", "lease_voters": ["a"]}"#;
    let later = r#"{"away_time": "0s", "enable_compression": false, "docker": false, "snapshot_path": "/dev/null", "lease_voters": ["a"]}"#;
    assert_eq!(warnings(&[first, later]), [""; 0]);
}

#[test]
fn dropped_value_that_is_overridden_anyway_gets_no_warning() {
    let (on, off) = (r#"{"enable_syslog": true}"#, r#"{"enable_syslog": false}"#);
    assert_eq!(warnings(&[on, off, on]), [""; 0]);
    assert_eq!(warnings_with(&[on, off], &config(off)), [""; 0]);
}

#[test]
fn dropped_flag_names_the_file() {
    let found = warnings_with(&[r#"{"label": "l"}"#], &config(r#"{"label": ""}"#));
    assert_only(&found, "flags: 'label': has no effect, because an empty value does not override a:1");
}

#[test]
fn dropped_value_that_leaves_access_open_is_harmful() {
    let allow = |list: &str| format!(r#"{{"exec": {{"allow": {list}}}}}"#);
    let found = warnings(&[&allow(r#"["*"]"#), &allow("[]"), &allow(r#"["uptime"]"#)]);
    assert_only(&found, "!b:1: 'exec.allow': has no effect, because an empty value does not override a:1");
    assert!(dropped::GRANTS.iter().all(|key| find_setting(key).is_some()));
}

#[test]
fn join_address_that_floats_is_harmful_in_any_notation() {
    let duty = r#"{"duties": [{"name": "a", "addresses": ["10.0.0.9/24 dev eth0", "2001:db8::9"]}]}"#;
    for seed in ["10.0.0.9", "lb/10.0.0.9:7000", "[2001:db8:0::9]:7946"] {
        let seeds = format!(r#"{{"retry_join": ["10.0.0.90", "{seed}"]}}"#);
        assert_only(&warnings(&[&seeds, duty]), "!a:1: 'retry_join[1]': ");
    }
}

#[test]
fn many_harmless_settings_do_not_hide_a_harmful_one() {
    let tokens = [r#"{"loopback": true, "prefix": "*"}"#; 2 * REMARKS].join(",");
    let duty = r#"{"duties": [{"name": "a", "run": "job", "every": "1h"}]}"#;
    let found = warnings(&[&format!(r#"{{"kv_tokens": [{tokens}]}}"#), duty]);
    assert_eq!(found.len(), REMARKS + 1);
    assert_only(&found[..1], "!b:1: 'duties[0].every': ");
}
