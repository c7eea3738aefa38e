//! The `consul` command.

use super::{KV_TOKEN, conda, isolated, pair, pair_with_store, server, store};
use crate::support::host::{Host, TOKEN, succeeds};
use crate::support::{Printed, Program, count, first, run, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::path::PathBuf;
use std::process::Command;

/// The command with the environment that selects an agent.
struct Consul {
    program: PathBuf,
    address: String,
    token: &'static str,
}

impl Consul {
    fn command(&self, args: &str) -> Command {
        let mut command = Command::new(&self.program);
        command.args(args.split(' ')).env("CHECKPOINT_DISABLE", "1");
        command.env("CONSUL_HTTP_ADDR", &self.address).env("CONSUL_HTTP_TOKEN", self.token);
        command
    }

    /// The lines of a command that must succeed, with single spaces between the columns.
    #[track_caller]
    fn lines(&self, args: &str) -> Vec<String> {
        let printed = run(&mut self.command(args));
        assert_eq!(printed.status, Some(0), "consul {args}: {printed:?}");
        lines(&printed)
    }

    /// Repeats a command until it prints these lines.
    fn prints(&self, args: &str, wanted: &[&str]) {
        let is_so = |printed: &Printed| printed.status == Some(0) && lines(printed) == wanted;
        first(&format!("consul {args} prints {wanted:?}"), || run(&mut self.command(args)), is_so);
    }

    #[track_caller]
    fn is_refused(&self, args: &str, texts: &[&str]) {
        let printed = run(&mut self.command(args));
        let has_texts = texts.iter().all(|text| printed.stderr.contains(text));
        assert!(printed.status == Some(1) && has_texts, "consul {args}: {printed:?}");
    }
}

fn lines(printed: &Printed) -> Vec<String> {
    let lines = printed.stdout.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
    lines.filter(|line| !line.is_empty()).collect()
}

/// Runs a test with the command for `n1` without a token, and those for `n2` with the register token and on its socket.
fn with_commands(test: impl FnOnce(&Host, [Consul; 3]) + Send) {
    let Some(program) = conda("consul") else { return };
    isolated(|| {
        let [near, far] = pair();
        let socket = format!("unix://{}", far.dir.path("consul.sock").display());
        let ways = [("127.0.0.1:8500".to_owned(), ""), ("127.0.0.2:8500".to_owned(), TOKEN), (socket, "")];
        test(&near, ways.map(|(address, token)| Consul { program: program.clone(), address, token }));
    });
}

#[test]
fn consul_lists_members_and_registers_services() {
    with_commands(|near, [reader, writer, _]| {
        let columns = |args: &str, wanted: &[usize]| -> Vec<String> {
            let pick = |line: &String| {
                let all: Vec<&str> = line.split(' ').collect();
                wanted.iter().map(|&column| all[column]).collect::<Vec<_>>().join(" ")
            };
            reader.lines(args)[1..].iter().map(pick).collect()
        };
        let members = ["n1 127.0.0.1:7946 alive dc1", "n2 127.0.0.2:7946 alive dc1"];
        assert_eq!(columns("members", &[0, 1, 2, 6]), members);
        assert_eq!(columns("catalog nodes", &[0, 2, 3]), ["n1 127.0.0.1 dc1", "n2 127.0.0.2 dc1"]);
        assert_eq!(columns("catalog nodes -node-meta=zone=b", &[0]), ["n2"]);
        assert_eq!(columns("catalog nodes -filter=Meta.zone!=b", &[0]), ["n1"]);
        reader.is_refused("catalog nodes -filter=Zone==b", &["400", "no selector 'Zone'"]);
        let rtt = first(
            "consul rtt has an estimate",
            || run(&mut reader.command("rtt n2")),
            |it| it.status == Some(0),
        );
        assert!(rtt.stdout.starts_with("Estimated n2 <-> n1 rtt: "), "{rtt:?}");
        assert_eq!(reader.lines("catalog datacenters"), ["dc1"]);
        let info = reader.lines("info");
        assert!(info.iter().any(|line| line == "members = 2"), "{info:?}");

        let register = "services register -name=web -id=web-1 -port=8080 -tag=blue -tag=env=prod -meta=v=1";
        reader.is_refused(register, &["403"]);
        assert_eq!(writer.lines(register), ["Registered service: web"]);
        near.sees("web-1=well");
        assert_eq!(reader.lines("catalog services -tags"), ["web blue,env=prod"]);
        assert_eq!(reader.lines("catalog services -node=n2"), ["web"]);
        assert_eq!(columns("catalog nodes -service=web", &[0]), ["n2"]);
        assert_eq!(writer.lines("services deregister -id=web-1"), ["Deregistered service: web-1"]);
        near.sees("");
    });
}

#[test]
fn consul_watch_follows_consul_maint() {
    with_commands(|near, [reader, writer, operator]| {
        writer.lines("services register -name=web -id=web-1 -port=8080");
        let mut command = reader.command("watch -type=service -service=web -passingonly=true");
        command.arg(near.dir.script("handler", &format!("cat >> {}", near.dir.path("seen").display())));
        let _watch = server(command);
        let handler_has = |wanted: &[&str]| {
            let seen = || near.dir.read("seen");
            let is_so = || {
                let last =
                    seen().lines().last().and_then(|line| serde_json::from_str::<Vec<Value>>(line).ok());
                last.is_some_and(|entries| entries.iter().map(|entry| &entry["Service"]["ID"]).eq(wanted))
            };
            wait_until(&format!("the handler has {wanted:?}"), is_so, seen);
        };
        handler_has(&["web-1"]);

        writer.lines("maint -enable -service=web-1 -reason=upgrade");
        handler_has(&[]);
        writer.prints("maint", &["Service:", "ID: web-1", "Reason: upgrade"]);
        near.sees("web-1=drained");
        writer.lines("maint -disable -service=web-1");
        handler_has(&["web-1"]);

        writer.is_refused("maint -enable", &["403"]);
        operator.lines("maint -enable -reason=reboot");
        handler_has(&[]);
        writer.prints("maint", &["Node:", "Name: n2", "Reason: reboot"]);
        operator.lines("maint -disable");
        handler_has(&["web-1"]);
        writer.prints("maint", &[]);
    });
}

#[test]
fn consul_watch_gets_each_consul_event_once() {
    with_commands(|near, [reader, writer, operator]| {
        let mut command = reader.command("watch -type=event -name=deploy");
        command.arg(near.dir.script("handler", &format!("cat >> {}", near.dir.path("seen").display())));
        let _watch = server(command);
        let seen = || near.dir.read("seen");
        wait_until("the watch has begun", || !seen().is_empty(), seen);

        writer.is_refused("event -name=deploy 1", &["403"]);
        operator.is_refused("event -name=deploy -node=n2 1", &["501", "all hosts"]);
        let mut ids = Vec::new();
        for args in ["-name=deploy 1", "-name=deploy 1", "-name=deploy"] {
            operator.lines("event -name=other");
            let id = operator.lines(&format!("event {args}"))[0].replace("Event ID: ", "");
            wait_until("the handler has the event", || seen().contains(&id), seen);
            ids.push(id);
        }
        assert!(count(&seen(), "\"ID\"") == 3 && ids.iter().all(|id| count(&seen(), id) == 1), "{}", seen());
    });
}

#[test]
fn consul_maint_needs_no_token_if_loopback_is_trusted() {
    with_commands(|near, [reader, ..]| {
        reader.is_refused("maint -enable", &["403"]);
        near.reload(&json!({"consul_maintenance_loopback": true}));
        first(
            "the reload is in effect",
            || run(&mut reader.command("maint -enable -reason=disk")),
            |it| it.status == Some(0),
        );
        reader.prints("maint", &["Node:", "Name: n1", "Reason: disk"]);
        reader.lines("maint -disable");
        reader.prints("maint", &[]);

        succeeds(near, "drain -force");
        reader.is_refused("maint -disable", &["403", "villein undrain"]);
    });
}

#[test]
fn consul_kv_and_lock_are_refused_with_a_hint() {
    with_commands(|near, [_, _, operator]| {
        operator.is_refused("kv put leader n2", &["501", "villein init"]);
        // This command does not print the body of an error.
        operator.is_refused("kv get leader", &["501"]);
        let trace = near.dir.path("ran");
        operator.is_refused(&format!("lock job touch {}", trace.display()), &["501", "villein init"]);
        assert!(!trace.exists());
    });
}

/// Runs a test with the commands for the voter and for the host that forwards to it.
fn with_store(test: impl FnOnce(&Host, [Consul; 2]) + Send) {
    let Some(program) = conda("consul") else { return };
    isolated(|| {
        let hosts = pair_with_store(&[]);
        let consul = |host: &Host| Consul {
            program: program.clone(),
            address: format!("{}:8500", host.ip),
            token: KV_TOKEN,
        };
        test(&hosts[0], hosts.each_ref().map(consul));
    });
}

#[test]
fn consul_kv_writes_on_one_host_and_reads_on_another() {
    with_store(|_, [reader, writer]| {
        for pair in ["app/limit 100", "app/db/host db1", "other 1"] {
            writer.lines(&format!("kv put {pair}"));
        }
        assert_eq!(reader.lines("kv get app/limit"), ["100"]);
        assert_eq!(reader.lines("kv get -recurse app/"), ["app/db/host:db1", "app/limit:100"]);
        assert_eq!(reader.lines("kv get -keys app/"), ["app/db/", "app/limit"]);

        let details = reader.lines("kv get -detailed app/limit");
        let index =
            details.iter().find_map(|line| line.strip_prefix("ModifyIndex ")).expect("a key has an index");
        writer.lines(&format!("kv put -cas -modify-index={index} app/limit 200"));
        writer.is_refused(&format!("kv put -cas -modify-index={index} app/limit 300"), &["CAS failed"]);
        writer.is_refused(&format!("kv delete -cas -modify-index={index} app/limit"), &["CAS failed"]);
        assert_eq!(reader.lines("kv get app/limit"), ["200"]);

        writer.lines("kv delete app/limit");
        reader.is_refused("kv get app/limit", &["No key exists"]);
        writer.lines("kv delete -recurse app/");
        assert_eq!(reader.lines("kv get -recurse"), ["other:1"]);
        Consul { token: TOKEN, ..reader }.is_refused("kv get other", &["403"]);
    });
}

#[test]
fn consul_and_villein_import_the_exports_of_each_other() {
    with_store(|host, [_, consul]| {
        let villein = |args: &[&str]| {
            let mut command = Command::new(Program::Villein.path());
            command.env("SERF_RPC_ADDR", &host.agent.rpc).env("VILLEIN_KV_TOKEN", KV_TOKEN);
            let printed = run(command.arg("kv").args(args));
            assert_eq!(printed.status, Some(0), "{args:?}: {printed:?}");
            printed.stdout
        };
        for args in ["-base64 app/binary AP8K", "app/directory/", "-flags=18446744073709551615 app/größe 1"]
        {
            consul.lines(&format!("kv put {args}"));
        }
        let export = || consul.lines("kv export").concat();
        let (original, file) = (export(), host.dir.path("export.json").display().to_string());
        assert_eq!(count(&original, "\"app/"), 3, "{original}");
        let move_to_file = |text: &str| {
            fs::write(&file, text).expect("the directory is writable");
            villein(&["-recurse", "delete", "app/"]);
            assert_eq!(export(), "[]");
        };

        move_to_file(&original);
        villein(&["import", &file]);
        assert_eq!(export(), original);
        move_to_file(&villein(&["export"]));
        consul.lines(&format!("kv import @{file}"));
        assert_eq!(export(), original);
    });
}

/// Starts one job more than the limit, on alternating hosts. Each runs until its file is removed.
fn lock_admits(limit: usize) {
    with_store(|host, commands| {
        let job = host
            .dir
            .script("job", "touch $1; echo +$1 >> log; while [ -e $1 ]; do sleep 0.1; done; echo -$1 >> log");
        let log = || host.dir.read("log");
        let has_started =
            |number| wait_until("the job starts", || log().contains(&format!("+{number}")), log);
        let sessions = || store(host, "GET /v1/session/list", "").1;
        let start = |number: usize| {
            let mut command = commands[number % 2].command(&format!("lock -n={limit} jobs {job} {number}"));
            command.current_dir(host.dir.root());
            let process = server(command);
            if number < limit {
                has_started(number);
            }
            process
        };
        let jobs: Vec<_> = (0..=limit).map(start).collect();
        wait_until("the last job waits", || count(&sessions(), "\"ID\"") > limit, sessions);
        // This also gives the last job time to start too early.
        commands[1].is_refused(&format!("lock -n={limit} -timeout=1s jobs true"), &["timeout"]);
        assert_eq!(count(&log(), "+"), limit, "{}", log());

        for (number, mut process) in jobs.into_iter().enumerate() {
            fs::remove_file(host.dir.path(&number.to_string())).expect("the job has started");
            assert!(process.wait().success());
            has_started(limit);
        }
        assert!(log().contains(&format!("-0\n+{limit}\n")), "{}", log());
    });
}

#[test]
fn consul_lock_runs_one_job_at_a_time() {
    lock_admits(1);
}

#[test]
fn consul_lock_as_a_semaphore_runs_two_jobs_at_a_time() {
    lock_admits(2);
}
