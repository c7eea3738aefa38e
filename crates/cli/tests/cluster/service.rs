//! The package's unit under a real systemd, on one [booted](crate::booted) host.

use crate::booted::{Host, docker_says, packaged};
use crate::support::wait_until;

#[test]
fn a_service_with_mistaken_files_stays_down_and_says_why() {
    let Some(host) = Host::boot("mistakes") else { return };
    host.configure("{\"bind\": \"127.0.0.1\", \"log_level\": \"LOUD\"}");
    assert_ne!(host.run("systemctl start villein").status, Some(0));
    host.wait_for("ActiveState", "failed");
    assert_eq!(host.setting("ExecMainStatus"), "78");
    let mistake = "/etc/villein/agent.json:1: 'log_level': Invalid log level: LOUD.";
    assert!(host.setting("StatusText").starts_with(mistake), "{}", host.status());

    // What may be there in a minute is waited for.
    host.configure("{\"bind\": \"10.9.9.9\"}");
    assert_ne!(host.run("systemctl start villein").status, Some(0));
    host.wait_for("SubState", "auto-restart");
    // Each new try clears the text for a moment.
    let is_told = || host.setting("StatusText").starts_with("Failed to start the Serf agent: ");
    wait_until("the reason is shown", is_told, || host.status());

    host.configure("{\"bind\": \"127.0.0.1\"}");
    assert_eq!(host.run("systemctl restart villein").status, Some(0), "{}", host.status());
    assert_eq!(host.setting("StatusText"), "1 alive, 0 failed", "{}", host.status());

    assert_eq!(host.run("mkdir /etc/systemd/system/villein.service.d").status, Some(0));
    let command = "[Service]\nExecStart=\nExecStart=/villein agent -bogus\n";
    host.put("/etc/systemd/system/villein.service.d/command.conf", command);
    assert_ne!(host.run("systemctl daemon-reload; systemctl restart villein").status, Some(0));
    host.wait_for("ActiveState", "failed");
    assert_eq!(host.setting("StatusText"), "flag provided but not defined: -bogus", "{}", host.status());
}

#[test]
fn a_service_whose_name_belongs_to_another_member_stays_down_and_says_so() {
    let Some(host) = Host::boot("lost-name") else { return };
    for (name, ip, words) in [("voter", "127.0.0.3", ""), ("same", "127.0.0.1", "-join=127.0.0.3")] {
        let agent = format!("/villein agent -node={name} -bind={ip} -rpc-addr={ip}:7373 {words}");
        let started = host.run(&format!("systemd-run --service-type=notify {agent}"));
        assert_eq!(started.status, Some(0), "{started:?}");
    }
    let config = r#"{"node_name": "same", "bind": "127.0.0.2", "rpc_addr": "127.0.0.2:7373", "start_join": ["127.0.0.3"]}"#;
    host.configure(config);
    assert_eq!(host.run("systemctl start villein").status, Some(0), "{}", host.status());
    host.wait_for("ActiveState", "failed");
    assert_eq!(host.setting("ExecMainStatus"), "78");
    assert!(
        host.status().contains("Status: \"another member has the name of this one: "),
        "{}",
        host.status()
    );
}

#[test]
fn a_reload_of_mistaken_files_fails_and_changes_nothing() {
    let Some(host) = Host::boot("reload") else { return };
    // Files and ports that the running agent has are no reason to refuse a reload.
    let own = r#""bind": "127.0.0.1", "snapshot_path": "/var/lib/villein/snapshot", "record": "/tmp/life""#;
    let config = |role: &str, rest: &str| {
        host.configure(&format!("{{{own}, \"tags\": {{\"role\": \"{role}\"}}{rest}}}"));
    };
    let has_role = |role: &str| host.run("/villein members").stdout.contains(&format!("role={role}"));
    config("old", "");
    assert_eq!(host.run("systemctl start villein").status, Some(0), "{}", host.status());
    let process = host.setting("MainPID");
    config("new", ", \"log_level\": \"LOUD\"");
    assert_ne!(host.run("systemctl reload villein").status, Some(0));
    assert!(
        host.status().contains("agent.json:1: 'log_level': Invalid log level: LOUD."),
        "{}",
        host.status()
    );
    assert!(has_role("old"), "{}", host.status());

    config("new", "");
    assert_eq!(host.run("systemctl reload villein").status, Some(0), "{}", host.status());
    wait_until("the new tag is there", || has_role("new"), || host.status());
    assert_eq!(host.setting("MainPID"), process);
}

/// What a handler prints goes to an agent that is gone after the first line.
#[test]
fn a_handler_may_restart_the_service_that_runs_it() {
    let Some(host) = Host::boot("handlers") else { return };
    host.configure(
        r#"{"bind": "127.0.0.1", "event_handlers": [
            "user:printed=sh /restart printed", "user:run=systemd-run --collect sh /restart run"]}"#,
    );
    host.put(
        "/restart",
        "echo before; systemctl restart villein; echo after; echo \"$1\" >>/tmp/restarted\n",
    );
    assert_eq!(host.run("systemctl start villein").status, Some(0), "{}", host.status());
    let restarted = || host.run("cat /tmp/restarted").stdout;
    for (way, done) in [("printed", "printed\n"), ("run", "printed\nrun\n")] {
        let process = host.setting("MainPID");
        let fired = host.run(&format!("/villein event {way}"));
        assert_eq!(fired.status, Some(0), "{fired:?}");
        wait_until(
            "the handler ends",
            || restarted() == done,
            || format!("{}{}", restarted(), host.status()),
        );
        assert_ne!(host.setting("MainPID"), process);
    }
}

#[test]
fn the_packaged_files_open_the_socket_to_their_group() {
    let Some(host) = Host::boot("socket") else { return };
    host.configure(&packaged("agent.json"));
    // The last of two files counts. This host has no network.
    host.put("/etc/villein/zz.json", r#"{"bind": "127.0.0.1"}"#);
    for (name, owner) in [("as root", "root villein 660\n"), ("hardened", "villein villein 660\n")] {
        if name == "hardened" {
            assert_eq!(host.run("mkdir /etc/systemd/system/villein.service.d").status, Some(0));
            host.put("/etc/systemd/system/villein.service.d/hardening.conf", &packaged("hardening.conf"));
            assert_eq!(host.run("systemctl daemon-reload").status, Some(0));
        }
        assert_eq!(host.run("systemctl restart villein").status, Some(0), "{name}: {}", host.status());
        let found = host.run("stat -c '%U %G %a' /run/villein/http.sock");
        assert_eq!(found.stdout, owner, "{name}: {}", found.stderr);
        assert!(host.run("/villein members").stdout.contains("127.0.0.1:7946"), "{name}: {}", host.status());
        assert_eq!(host.run("systemctl reload villein").status, Some(0), "{name}: {}", host.status());
    }
}

/// An upgrade takes nothing away from the users of a host.
#[test]
fn changes_are_for_the_group_where_the_package_is_new() {
    let Some(host) = Host::boot("rights") else { return };
    host.configure(r#"{"bind": "127.0.0.1"}"#);
    host.put("/postinst", &packaged("debian/postinst"));
    // The second word is the version that was there before.
    for (words, is_refused) in [("configure 0.2.0", false), ("configure ''", true)] {
        let installed = host.run(&format!("sh /postinst {words} && systemctl restart villein"));
        assert_eq!(installed.status, Some(0), "{}", installed.stderr);
        let changed = host.run("setpriv --reuid=65534 --clear-groups /villein tags -set a=b");
        let why = "Error setting tags: this needs more rights: run it with sudo, or join the group villein\n";
        let expected = if is_refused { why } else { "Successfully updated agent tags\n" };
        assert_eq!(changed.stdout, expected, "{words}");
    }
    assert_eq!(host.run("/villein tags -set a=b").status, Some(0));
}

/// What nobody updates any more must not mislead anybody.
#[test]
fn a_purge_takes_back_what_villein_wrote_into_files_of_others() {
    let Some(host) = Host::boot("purge") else { return };
    host.put("/postrm", &packaged("debian/postrm"));
    host.put("/lb.j2", "{{ members | length }}\n");
    host.put("/lb.cfg", "mine\n");
    host.put("/etc/own", "127.0.0.1 localhost\n");
    host.configure(
        r#"{"bind": "127.0.0.1", "snapshot_path": "/var/lib/villein/snapshot", "files": [
            {"path": "/etc/own", "format": "hosts"}, {"path": "/lb.cfg", "template": "/lb.j2"}]}"#,
    );
    assert_eq!(host.run("systemctl start villein").status, Some(0), "{}", host.status());
    let written = || host.run("cat /lb.cfg; grep BEGIN /etc/own; cat /var/lib/villein/snapshot.files").stdout;
    wait_until(
        "both are written",
        || written().contains("1\n# BEGIN") && written().ends_with("/lb.cfg\n"),
        written,
    );
    let purged = host
        .run("systemctl stop villein; sh /postrm purge; cat /etc/own; ls -d /etc/villein /var/lib/villein");
    assert_eq!(
        purged.stdout,
        "villein: nobody updates /lb.cfg any more; it stays as it is, and /.lb.cfg.before-villein has what it held before\n\
         127.0.0.1 localhost\n"
    );
}

/// A balancer runs on the same machine as the service, and ends last.
#[test]
fn a_host_gets_no_work_any_more_before_its_services_end() {
    let Some(host) = Host::boot("shutdown") else { return };
    host.configure(r#"{"node_name": "web1", "bind": "127.0.0.1", "tags": {"role": "web"}}"#);
    host.put("/lb.j2", "{% for host in members %}{{ host.name }} {% endfor %}\n");
    host.put(
        "/lb.json",
        r#"{"files": [{"path": "/lb.cfg", "template": "/lb.j2", "tags": {"role": "web"}, "at_least": 0}]}"#,
    );
    host.put("/etc/systemd/system/villein-drain.service", &packaged("villein-drain.service"));
    let balancer = "/villein agent -node=lb -bind=127.0.0.2 -rpc-addr=127.0.0.2:7373 -retry-join=127.0.0.1 -config-file=/lb.json";
    for (unit, text) in [
        (
            "lb",
            format!(
                "[Unit]\nBefore=villein-drain.service web.service\n[Service]\nType=notify\nKillSignal=SIGINT\nExecStart={balancer}\n"
            ),
        ),
        ("web", "[Service]\nExecStart=sleep infinity\nExecStop=cp /lb.cfg /at-the-end\n".to_owned()),
    ] {
        host.put(
            &format!("/etc/systemd/system/{unit}.service"),
            &format!("{text}[Install]\nWantedBy=multi-user.target\n"),
        );
    }
    let started = host.run("systemctl daemon-reload; systemctl enable villein villein-drain lb web; systemctl start multi-user.target");
    assert_eq!(started.status, Some(0), "{}{}", started.stderr, host.status());
    let served = || host.run("cat /lb.cfg").stdout;
    wait_until("it gets work", || served() == "web1 ", served);
    // A stop is no shutdown.
    assert_eq!(
        host.run("systemctl restart villein-drain; /villein members | grep -c villein_out").stdout,
        "0\n"
    );
    host.shut_down();
    let file = host.folder.path("at-the-end");
    docker_says(&["cp", &format!("{}:/at-the-end", host.name), &file.display().to_string()]);
    assert_eq!(host.folder.read("at-the-end"), "", "the balancer has no host left");
}

/// As the examples of the package have it.
#[test]
fn a_service_runs_for_as_long_as_its_host_has_the_duty() {
    let Some(host) = Host::boot("duty") else { return };
    let own = r#""node_name": "one", "bind": "127.0.0.1", "snapshot_path": "/var/lib/villein/snapshot""#;
    host.configure(&format!("{{{own}, \"lease_voters\": [\"one\"]}}"));
    host.put("/etc/villein/service.json", &packaged("examples/duties/service.json"));
    host.put("/etc/systemd/system/worker.service", "[Service]\nExecStart=/usr/bin/sleep infinity\n");
    assert_eq!(host.run("cd /etc/systemd/system; mkdir worker.service.d").status, Some(0));
    host.put("/etc/systemd/system/worker.service.d/villein.conf", &packaged("examples/duties/service.conf"));
    assert_eq!(
        host.run("systemctl daemon-reload; systemctl start villein").status,
        Some(0),
        "{}",
        host.status()
    );
    let process = || host.run("systemctl show --value --property=MainPID worker").stdout;
    let wait_for = |what: &str, is_so: &dyn Fn(&str) -> bool| {
        wait_until(what, || is_so(&process()), || format!("{}{}", process(), host.status()));
    };
    wait_for("the service runs", &|process| process != "0\n");
    assert_eq!(host.run("/villein drain").status, Some(0));
    wait_for("a drained host gives it up", &|process| process == "0\n");
    assert_eq!(host.run("/villein drain -off").status, Some(0));
    wait_for("it runs again", &|process| process != "0\n");

    // A restart of the agent does not disturb it.
    let (before, agent) = (process(), host.setting("MainPID"));
    assert_eq!(host.run("systemctl restart villein").status, Some(0), "{}", host.status());
    let held = || host.run("/villein info").stdout;
    wait_until("the lease goes on", || held().contains("held, lease"), held);
    assert_eq!((process(), host.setting("MainPID") != agent), (before, true), "{}", host.status());

    // Nobody is left who could end it, until the next agent starts.
    let left = process();
    assert_eq!(host.run("systemctl kill --signal=KILL --kill-who=all villein").status, Some(0));
    assert_eq!(host.run("systemctl reset-failed villein; systemctl start villein").status, Some(0));
    wait_for("what a killed guard has left ends first", &|process| ![&left, "0\n"].contains(&process));

    // An agent that is stopped ends it first, though that takes longer than a lease.
    host.put(
        "/etc/systemd/system/worker.service.d/slow.conf",
        "[Service]\nTimeoutStopSec=20s\nExecStop=/usr/bin/sleep 7\n",
    );
    assert_eq!(host.run("systemctl daemon-reload; systemctl stop villein").status, Some(0));
    assert_eq!(
        (process(), host.setting("Result")),
        ("0\n".to_owned(), "success".to_owned()),
        "{}",
        host.status()
    );
}

/// Each agent leaves its cluster before the next one starts, so for a while no voter is a member that another one knows.
#[test]
fn work_goes_on_while_all_agents_are_restarted() {
    let Some(host) = Host::boot("restarts") else { return };
    let agent = "/villein agent -node=n%i -bind=127.0.0.%i -rpc-addr=127.0.0.%i:7373 -snapshot=/var/lib/villein/%i \
                 -retry-join=127.0.0.1 -retry-join=127.0.0.2 -config-dir=/etc/villein";
    let unit = packaged("villein.service").replace("/villein agent -config-dir=/etc/villein", agent);
    host.put("/etc/systemd/system/villein@.service", &unit);
    // The lease must outlast a restart also while other tests load the machine.
    host.configure(
        r#"{"lease_voters": ["n1", "n2", "n3"], "lease_time": "15s",
            "duties": [{"name": "work", "run": "echo begins >>/tmp/story; exec sleep infinity"}]}"#,
    );
    let run = |script: &str| {
        let done = host.run(script);
        assert_eq!(done.status, Some(0), "{script}: {done:?}");
    };
    let listed = || host.run("/villein duties -rpc-addr=127.0.0.1:7373").stdout;
    let is_well = || {
        wait_until(
            "all vote, and one works",
            || {
                let listed = listed();
                listed.contains("  for ") && listed.ends_with("Voters: n1, n2, n3\n")
            },
            listed,
        );
    };
    let lease = || listed().split("lease ").nth(1).and_then(|rest| rest.split(' ').next()).map(str::to_owned);
    run("systemctl daemon-reload; systemctl start villein@1 villein@2 villein@3");
    is_well();
    let before = lease();
    for way in [
        "systemctl restart villein@1 villein@2 villein@3",
        "for n in 1 2 3; do systemctl restart villein@$n; done",
    ] {
        for _ in 0..3 {
            run(way);
        }
        is_well();
        assert_eq!(
            (host.run("cat /tmp/story").stdout, lease()),
            ("begins\n".to_owned(), before.clone()),
            "{way}\n{}",
            host.run("journalctl --no-pager -o short-precise -n 300").stdout
        );
    }
}
