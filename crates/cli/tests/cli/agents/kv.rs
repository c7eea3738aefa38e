//! `villein kv`, and files with values, on a real agent.

use crate::support::host::{Host, succeeds, villein};
use crate::support::terminal::Terminal;
use crate::support::{Agent, Program, Runtime, first, run, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::process::Command;

agent_tests! {
    kv_commands_store_compare_and_restore,
    kv_watch_and_private_files_follow_a_key_across_a_crash,
    control_characters_are_escaped_only_for_a_terminal,
    world_readable_file_with_values_is_a_warning,
    kv_token_alone_is_enough_over_tcp_with_rpc_auth,
}

fn kv_commands_store_compare_and_restore(runtime: Runtime) {
    let host = Host::new("kv", &runtime.here("127.69.11.1"), runtime, |_| json!({}));
    let fails = |line: &str, status, why| {
        let printed = villein(&host, line);
        assert!(
            printed.status == Some(status) && printed.stdout.is_empty() && printed.stderr.contains(why),
            "{line}: {printed:?}"
        );
    };
    villein(&host, "voters");
    fails("kv get a", 1, "villein init");
    succeeds(&host, "init");
    let path = host.dir.path("file").display().to_string();
    fs::write(&path, b"\xff\n").expect("the directory is writable");
    succeeds(&host, &format!("kv put app/binary @{path} -flags=7"));
    succeeds(&host, "kv put -cas=0 /app/limit 100");
    let entry: Value =
        serde_json::from_str(&succeeds(&host, "kv get app/limit -format=json")).expect("it is JSON");
    let swap = format!("kv put -cas={} app/limit -1", entry["index"]);
    succeeds(&host, &swap);
    fails(&swap, 2, "has changed");
    fails("kv get app", 2, "No such key");
    fails("kv put app/limit", 1, "KEY VALUE");
    fails("kv put a @/dev/zero", 1, "512 KiB");
    fails("kv delete -recurse ", 1, "takes a prefix");
    assert_eq!(succeeds(&host, "kv get app/limit"), "-1");
    assert_eq!(succeeds(&host, "kv list"), "app/binary\napp/limit\n");
    let backup = succeeds(&host, "kv export");
    assert!(
        backup.starts_with(
            "[\n\t{\n\t\t\"key\": \"app/binary\",\n\t\t\"flags\": 7,\n\t\t\"value\": \"/wo=\"\n"
        ),
        "{backup}"
    );
    fs::write(&path, &backup).expect("the directory is writable");
    succeeds(&host, "kv delete -recurse app/");
    assert_eq!(succeeds(&host, "kv list"), "");
    assert_eq!(succeeds(&host, &format!("kv import {path}")), "Imported 2 keys\n");
    assert_eq!(succeeds(&host, "kv export"), backup);
}

fn kv_watch_and_private_files_follow_a_key_across_a_crash(runtime: Runtime) {
    let mut host = Host::new("values", &runtime.here("127.69.12.1"), runtime, |dir| {
        fs::write(dir.path("t"), "{{ kv(kv('pointer', 'a'), '') }}").expect("the directory is writable");
        let template = dir.path("t");
        json!({"files": [{"path": dir.path("own"), "template": template}, {"path": dir.path("shared"), "template": template, "mode": "0640"}]})
    });
    succeeds(&host, "init");
    succeeds(&host, "kv put a one");
    let mut command = Command::new(Program::Villein.path());
    command.args(["kv", "watch", "-recurse", "/", "-rpc-addr", &host.agent.rpc]);
    let watcher = Agent::spawn(command, "");
    watcher.wait_for("a:one\n");
    host.restart("KILL");
    for line in ["kv put b two", "kv put pointer b", "kv delete a"] {
        wait_until(line, || villein(&host, line).status == Some(0), || host.agent.output());
    }
    watcher.wait_for("a deleted\n");
    succeeds(
        &host,
        &format!("render -out={} {}", host.dir.path("manual").display(), host.dir.path("t").display()),
    );
    for (file, mode) in [("own", 0o600), ("shared", 0o640), ("manual", 0o600), ("snapshot.values", 0o600)] {
        let has_value = || {
            fs::read(host.dir.path(file)).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains("two"))
        };
        wait_until(file, has_value, || host.agent.output());
        assert_eq!(fs::metadata(host.dir.path(file)).expect("it exists").mode() & 0o777, mode, "{file}");
    }
}

fn control_characters_are_escaped_only_for_a_terminal(runtime: Runtime) {
    const CONTROLS: [char; 4] = ['\x1b', '\x7f', '\u{9b}', '\u{202e}'];
    let host = Host::new("controls", &runtime.here("127.69.82.1"), runtime, |_| json!({}));
    let odd = String::from_iter(CONTROLS);
    succeeds(&host, "init");
    succeeds(&host, &format!("kv put a {odd}"));
    succeeds(&host, "kv put b\u{202e} 1");
    let template = host.dir.path("t").display().to_string();
    fs::write(&template, "{{ kv('a') }}").expect("the directory is writable");
    let on_terminal = |arguments: &str, last: &str| {
        let mut shell = Command::new("sh");
        let script = format!("export SERF_RPC_ADDR={}; \"$0\" {arguments}; echo done", host.agent.rpc);
        shell.args(["-c", &script, Program::Villein.path()]).current_dir(host.dir.root());
        let mut terminal = Terminal::new(shell);
        terminal.wait(last);
        terminal.type_in("\x03");
        terminal.child.wait().expect("it is ours");
        let shown = terminal.shown;
        assert!(shown.contains("\\u202e") && !shown.contains(CONTROLS), "{arguments}: {shown:?}");
        shown
    };
    for arguments in ["kv get a", "kv get -recurse", "kv list", "render t", "render -out=o -check='cat {}' t"]
    {
        on_terminal(arguments, "done");
    }
    on_terminal("kv watch -format=json a", "}");
    for arguments in
        ["kv get -format=json a", "kv get -format=json -recurse", "kv list -format=json", "kv export"]
    {
        let (shown, piped) = (on_terminal(arguments, "done"), succeeds(&host, arguments));
        let decode = |text: &str| serde_json::from_str::<Value>(text).expect("it is JSON");
        assert_eq!(decode(shown.split("done").next().unwrap_or_default()), decode(&piped));
        assert!(piped.contains('\u{202e}'), "{arguments}: {piped:?}");
    }
    assert_eq!(succeeds(&host, &format!("render {template}")).trim_end(), odd);
    assert_eq!(host.dir.read("o").trim_end(), odd);
}

fn world_readable_file_with_values_is_a_warning(runtime: Runtime) {
    const WARNING: &str = "open gets values of the store, and every user can read it";
    let host = Host::new("exposed", &runtime.here("127.69.82.2"), runtime, |dir| {
        for (name, text, mode) in [
            ("t", "{{ kv('a', '') }}", 0o644),
            ("plain.j2", "text", 0o644),
            ("open", "", 0o644),
            ("private", "", 0o640),
            ("intended", "", 0o644),
            ("plain", "", 0o644),
        ] {
            fs::write(dir.path(name), text).expect("the directory is writable");
            fs::set_permissions(dir.path(name), fs::Permissions::from_mode(mode)).expect("it is ours");
        }
        json!({"files": [
            {"path": dir.path("open"), "template": dir.path("t")},
            {"path": dir.path("private"), "template": dir.path("t")},
            {"path": dir.path("intended"), "template": dir.path("t"), "mode": "0644"},
            {"path": dir.path("plain"), "template": dir.path("plain.j2")},
        ]})
    });
    host.agent.wait_for(WARNING);
    let root = host.dir.root().display();
    let validated = succeeds(&host, &format!("validate {root}/etc"));
    assert!(validated.contains(WARNING) && validated.matches("gets values").count() == 1, "{validated}");
    succeeds(&host, "init");
    let render = |file: &str| villein(&host, &format!("render -out={root}/{file} {root}/t")).stderr;
    assert!(render("open").contains(WARNING));
    assert_eq!(render("private"), "");
}

fn kv_token_alone_is_enough_over_tcp_with_rpc_auth(runtime: Runtime) {
    let (all, shop) = ("token-that-allows-everything", "token-for-the-keys-of-the-shop");
    let host = Host::new(
        "both",
        &runtime.here("127.69.82.3"),
        runtime,
        |dir| json!({"rpc_auth": all, "rpc_socket": dir.path("rpc.sock"), "kv_tokens": [{"token": shop, "prefix": "shop/", "access": "write"}]}),
    );
    let get = |addr: &str| {
        run(Command::new(Program::Villein.path())
            .args(["kv", "get", "shop/a", "-rpc-addr", addr])
            .env("VILLEIN_KV_TOKEN", shop))
    };
    let socket = format!("unix:{}", host.dir.path("rpc.sock").display());
    succeeds(&host, &format!("init -rpc-addr={socket}"));
    first("the store answers", || get(&socket), |printed| printed.stderr.contains("No such key"));

    // It is the first request of its connection, and far longer than one that shows `rpc_auth`.
    let value = "x".repeat(100_000);
    let put = ["kv", "put", "shop/a", &value, "-rpc-addr", &host.agent.rpc];
    let stored = run(Command::new(Program::Villein.path()).args(put).env("VILLEIN_KV_TOKEN", shop));
    assert_eq!(stored.status, Some(0), "{stored:?}");
    assert!(get(&host.agent.rpc).stdout == value, "the value differs");
}
