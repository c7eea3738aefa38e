//! Errors about keys and tokens that have the wrong form, or are in the wrong place.

use super::{PROGRAM, WorkDir, run};

const KEY: &str = "Zq7sEcReT9xKp2LmAbCdEf/hIjKlMnOpQrStUvWx01E=";

#[track_caller]
fn assert_hidden(input: &str, printed: &str, expected: &str) {
    assert!(printed.contains(expected) && !printed.contains(&KEY[..12]), "{input}: {printed}");
}

#[test]
fn configuration_error_names_the_setting_but_not_the_secret() {
    let dir = WorkDir::new("secret-settings");
    let service = |keys: &str| format!(r#""services": [{{"name": "web", "port": 80, {keys}}}]"#);
    for (setting, expected) in [
        (&*service(r#""headers": ["X-Custom: KEY"]"#), r#"write {"NAME": "VALUE"}"#),
        (&*service(r#""headers": "X-Custom: KEY""#), "services[0].headers"),
        (&*service(r#""headers": {"X-Custom": ["KEY"]}"#), "headers[X-Custom]"),
        (&*service(r#""checks": [{"headers": ["X-Custom: KEY"]}]"#), "checks[0].headers"),
        (&*service(r#""check": "http://localhost:x/?token=KEY&a=b""#), "/?token=...&a=b"),
        (&*service(r#""check": "curl -H 'Authorization: Bearer KEY' localhost""#), "Bearer ...' localhost"),
        (&*service(r#""check": "curl -H \"X-Token: $T\" localhost""#), "X-Token: $T"),
        (&*service(r#""check": ["curl", "-H", "X-Vault-Token: KEY"]"#), "X-Vault-Token: ..."),
        (&*service(r#""check": "curl http://a:Zq7sEcReT9xK@b/?token=KEY""#), "http://...@b/?token=..."),
        (&*service(r#""check": "curl -su 'a:b KEY' localhost""#), "your credentials in place of '...'"),
        (&*service(r#""check": "curl -u a:$P http://b/c@d""#), "-u a:$P http://b/c@d"),
        (&*service(r#""check": "mysqladmin -P1 -pKEY ping || true""#), "-P1 -p... ping"),
        (&*service(r#""check": "redis-cli -a KEY ping &""#), "-a ... ping"),
        (r#""event_handlers": ["user=/absent --password KEY"]"#, "--password ..."),
        (r#""services": {"web": {"headers": {"X-Custom": "KEY"}}}"#, r#"{"X-Custom": "..."}"#),
        (r#""duties": [{"headers": ["X-Custom: KEY"]}]"#, "duties[0].headers"),
        (r#""tags": {"a": {"rpc_auth": "KEY"}}"#, "tags[a]"),
        (r#""exec": {"authorized_keys": [["KEY"]]}"#, "exec.authorized_keys[0]"),
        (r#""kv_tokens": [{"KEY": "shop/"}]"#, "kv_tokens[0]"),
        (r#""kv_tokens": ["KEY"]"#, "kv_tokens[0]"),
        (r#""rpc_auth": ["KEY"]"#, "rpc_auth"),
        (r#""encrypt_key": "KEY!""#, "encrypt_key"),
        (r#""keyring_file": "KEY""#, "must be the path"),
        (r#""join_token_file": "KEY""#, "must be the path"),
    ] {
        dir.write("agent.json", &format!("{{{}}}", setting.replace("KEY", KEY)), 0o600);
        let (_, printed) = run(dir.command(PROGRAM).args(["validate", "agent.json"]));
        assert_hidden(setting, &printed, expected);
    }
}

#[test]
fn key_in_place_of_its_path_is_not_printed() {
    let dir = WorkDir::new("secret-paths");
    for (line, expected) in [
        ("VILLEIN_SIGNING_KEY=$K$K$K$K$K$K$K$K villein exec true", "must be the path"),
        ("villein exec -signing-key=$K true", "must be the path"),
        ("villein join -token-file=$K", "must be the path"),
        ("villein exec -signing-key=absent/keys/of/alice/id_ed25519 true", "absent/keys/of/alice/id_ed25519"),
    ] {
        let mut shell = dir.command("sh");
        shell.args(["-c", line]).env("K", KEY).env("SERF_RPC_ADDR", "unix:absent.sock");
        assert_hidden(line, &run(&mut shell).1, expected);
    }
}
