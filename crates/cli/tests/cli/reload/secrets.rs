//! Reloads and imports that would lose a secret, or show it to others.

use super::{configure, each, reload, write};
use crate::support::host::{Host, succeeds, villein};
use crate::support::{Runtime, wait_until};
use serde_json::{Value, json};
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};

const SECRET: &str = "correct-horse";

/// `secret` is one letter, from which the key is made.
fn key(id: &str, secret: &str, encrypts: bool) -> Value {
    json!({"prefix": "secret/", "id": id, "key": format!("{secret}DEyMzQ1Njc4OWFiY2RlZg=="), "encrypts": encrypts})
}

fn with_keys(keys: &[Value]) -> Value {
    json!({"encrypted_prefixes": [{"prefix": "secret/"}], "kv_keys": keys})
}

/// The first key, and one file `app.env` with these further settings.
fn with_file(mut entry: Value) -> Value {
    entry["path"] = "DIR/app.env".into();
    let mut settings = with_keys(&[key("old", "A", true)]);
    settings["files"] = json!([entry]);
    settings
}

/// The only voter of a store that has one secret.
fn holder(ip: &str) -> Host {
    let host = Host::new("one", ip, Runtime::Smol, |_| json!({}));
    succeeds(&host, "init");
    configure(&host, &with_keys(&[key("old", "A", true)]));
    reload(&host, "", 0);
    let has_put = || villein(&host, &format!("kv put secret/db {SECRET}")).status == Some(0);
    wait_until("the store works", has_put, || host.agent.output());
    host
}

#[track_caller]
fn assert_harm(host: &Host, settings: &Value, codes: &str) {
    configure(host, settings);
    for flags in ["-dry-run", ""] {
        let report = reload(host, flags, 1);
        assert_eq!(each(&report, "harm", "code"), codes, "{settings}: {report:#}");
    }
}

#[track_caller]
fn assert_applied(host: &Host, settings: &Value) {
    configure(host, settings);
    assert_eq!(reload(host, "", 0)["result"], "applied");
}

fn write_public(host: &Host, file: &str, text: &str) {
    write(host, file, text);
    for (path, mode) in [(host.dir.root().to_owned(), 0o755), (host.dir.path(file), 0o644)] {
        fs::set_permissions(path, Permissions::from_mode(mode)).expect("it is this test's");
    }
}

#[test]
fn key_that_stored_values_need_is_dropped_only_by_force() {
    let host = &holder("127.135.1.1");
    let mut nested = with_keys(&[key("old", "A", true)]);
    nested["encrypted_prefixes"] = json!([{"prefix": "secret/"}, {"prefix": "secret/d"}]);
    for settings in [
        with_keys(&[]),
        with_keys(&[key("new", "B", true)]),
        with_keys(&[key("old", "B", true)]),
        nested,
        json!({}),
    ] {
        assert_harm(host, &settings, "key-needed");
        assert_eq!(succeeds(host, "kv get secret/db"), SECRET);
    }

    configure(host, &with_keys(&[key("old", "B", true)]));
    reload(host, "-force", 0);
    assert_eq!(villein(host, "kv get secret/db").status, Some(1));

    // No value needs the wrong key, so its correction is no harm.
    assert_applied(host, &with_keys(&[key("old", "A", true)]));
    assert_eq!(succeeds(host, "kv get secret/db"), SECRET);
}

#[test]
fn key_is_not_dropped_while_no_voter_is_known_or_answers() {
    let host = &Host::new("two", "127.135.2.2", Runtime::Smol, |_| json!({"voter": false}));
    assert_applied(host, &with_keys(&[key("typo", "C", true)]));
    // A rebuilt host that has not heard of the voters yet looks the same.
    assert_harm(host, &with_keys(&[key("old", "A", true), key("unused", "B", false)]), "key-may-be-needed");
    assert_eq!(reload(host, "-force", 0)["result"], "applied");

    let voter = holder("127.135.2.1");
    write(host, "token", &succeeds(&voter, "token"));
    succeeds(host, &format!("join -token-file={}", host.dir.path("token").display()));
    let can_read = || villein(host, "kv get secret/db").stdout == SECRET;
    wait_until("it has the store", can_read, || host.agent.output());
    drop(voter);

    configure(host, &with_keys(&[key("old", "A", true)]));
    assert_eq!(each(&reload(host, "", 1), "harm", "code"), "key-may-be-needed");
    assert_applied(
        host,
        &with_keys(&[key("old", "A", false), key("unused", "B", true), key("new", "C", false)]),
    );
}

#[test]
fn export_from_before_a_rotation_is_imported_only_with_its_key_or_by_force() {
    let host = &holder("127.135.3.1");
    // These fill the first transaction of the import.
    let records: Vec<Value> = (0..64).map(|number| json!({"key": format!("a/{number}")})).collect();
    let export = succeeds(host, "kv export").replacen('[', &json!(records).to_string().replace(']', ","), 1);
    write(host, "export", &export);
    let import = |flag: &str| {
        villein(host, &format!("kv import -overwrite {flag}{}", host.dir.path("export").display()))
    };

    let both = with_keys(&[key("old", "A", false), key("new", "B", true)]);
    assert_applied(host, &both);
    succeeds(host, "kv encrypt secret/");
    assert_applied(host, &with_keys(&[key("new", "B", true)]));

    let refused = import("");
    assert!(refused.status == Some(1) && refused.stderr.contains("the key 'old'"), "{refused:?}");
    assert_eq!(succeeds(host, "kv list"), "secret/db\n");
    assert_eq!(succeeds(host, "kv get secret/db"), SECRET);

    assert_eq!(import("-force ").status, Some(0));
    assert_eq!(villein(host, "kv get secret/db").status, Some(1));

    assert_applied(host, &both);
    assert_eq!(import("").status, Some(0));
    assert_eq!(succeeds(host, "kv get secret/db"), SECRET);
}

#[test]
fn first_secret_for_a_file_that_every_user_can_read_is_harm() {
    let host = &holder("127.135.4.1");
    write(host, "key.j2", "{{ kv('secret/db') }}\n");
    write(host, "tree.j2", "{{ kv_tree('').values() | join }}\n");
    write(host, "later.j2", "{{ kv('secret/later', 'none') }}\n");
    write_public(host, "app.env", "");
    for entry in [
        json!({"template": "DIR/key.j2"}),
        json!({"template": "DIR/tree.j2"}),
        json!({"template": "DIR/later.j2"}),
        json!({"key": "secret/db"}),
    ] {
        assert_harm(host, &with_file(entry), "file-exposes-secret");
        assert_eq!(host.dir.read("app.env"), "");
    }

    // The file is held until a later reload brings the key.
    let entry = json!({"template": "DIR/key.j2"});
    let mut keyless = with_file(entry.clone());
    keyless["kv_keys"] = json!([]);
    configure(host, &keyless);
    reload(host, "-force", 0);
    assert_harm(host, &with_file(entry.clone()), "file-exposes-secret");

    fs::set_permissions(host.dir.path("app.env"), Permissions::from_mode(0o640)).expect("it is this test's");
    assert_applied(host, &with_file(entry));
    assert_eq!(host.dir.read("app.env").trim(), SECRET);
}

#[test]
fn file_that_every_user_can_read_is_no_harm_unless_a_secret_is_new_to_it() {
    let host = &holder("127.135.5.1");
    write_public(host, "app.env", "");
    write(host, "app.j2", "{{ kv('public', 'none') }}\n");
    assert_applied(host, &with_file(json!({"template": "DIR/app.j2"})));

    write(host, "app.j2", "{{ kv('secret/db') }}\n");
    assert_applied(host, &with_file(json!({"template": "DIR/app.j2", "mode": "0644"})));
    write(host, "app.j2", "password={{ kv('secret/db') }}\n");
    assert_applied(host, &with_file(json!({"template": "DIR/app.j2"})));
}

#[test]
fn mode_protects_an_existing_file_but_a_dry_run_changes_nothing() {
    let host = &holder("127.135.25.1");
    let mode = || fs::metadata(host.dir.path("app.env")).expect("it exists").mode() & 0o777;
    write_public(host, "app.env", "");
    write(host, "app.j2", "{{ kv('secret/db') }}\n");
    let settings = with_file(json!({"template": "DIR/app.j2", "mode": "0600"}));

    configure(host, &settings);
    villein(host, "reload -dry-run");
    assert_eq!(mode(), 0o644);

    assert_applied(host, &settings);
    assert_eq!((mode(), host.dir.read("app.env").trim()), (0o600, SECRET));
}

#[test]
fn dry_run_hides_a_secret_that_an_earlier_entry_or_template_has_left() {
    let mut host = holder("127.135.6.1");
    let settings = with_file(json!({"template": "DIR/app.j2"}));
    // It has a template of its own, because the agent keeps reading a broken one.
    let proposed = with_file(json!({"template": "DIR/proposed.j2"}));
    let preview = |host: &Host, template: &str| {
        write(host, "proposed.j2", template);
        configure(host, &proposed);
        format!("{:?}", villein(host, "reload -dry-run"))
    };
    let assert_hidden = |host: &Host| {
        let printed = preview(host, "no key\n");
        assert!(printed.contains("may still have values") && !printed.contains(SECRET), "{printed}");
    };

    write(&host, "app.env", "by hand\n");
    assert!(preview(&host, "no key\n").contains("-by hand"), "the agent has never written it");
    fs::remove_file(host.dir.path("app.env")).expect("it is this test's");
    write(&host, "app.j2", "{{ kv('secret/db') }}\n");
    assert_applied(&host, &settings);

    let without_entry = with_keys(&[key("old", "A", true)]);
    assert_applied(&host, &without_entry);
    assert_hidden(&host);
    configure(&host, &without_entry);
    host.restart("TERM");
    assert_hidden(&host);
    write(&host, "app.j2", "{{ broken\n");
    configure(&host, &settings);
    host.restart("TERM");
    assert_hidden(&host);

    assert_applied(&host, &proposed);
    assert!(preview(&host, "still no key\n").contains("-no key"), "it has been replaced");
}
