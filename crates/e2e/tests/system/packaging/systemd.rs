//! The package's unit under a real systemd, on one [booted](crate::harness::booted) host.

use crate::harness::booted::{Host, can_boot, docker_output, packaged};
use crate::harness::has_programs;
use crate::support::wait_until;

/// Runs a script that must exit with this status, and returns its output.
#[track_caller]
fn expect(host: &Host, status: i32, script: &str) -> String {
    let done = host.run(script);
    assert_eq!(done.status, Some(status), "{script}: {done:?}");
    done.stdout
}

/// Installs `hardening.conf`, followed by these lines.
fn harden(host: &Host, more: &str) {
    expect(host, 0, "mkdir -p /etc/systemd/system/villein.service.d");
    host.put("/etc/systemd/system/villein.service.d/hardening.conf", &(packaged("hardening.conf") + more));
    expect(host, 0, "systemctl daemon-reload");
}

#[test]
fn invalid_config_keeps_the_unit_down() {
    let Some(host) = Host::boot("mistakes") else { return };
    host.configure("{\"bind\": \"127.0.0.1\", \"log_level\": \"LOUD\"}");
    assert_ne!(host.run("systemctl start villein").status, Some(0));
    host.wait_for("ActiveState", "failed");
    assert_eq!(host.setting("ExecMainStatus"), "78");
    let mistake = "/etc/villein/agent.json:1: 'log_level': Invalid log level: LOUD.";
    assert!(host.setting("StatusText").starts_with(mistake), "{}", host.status());

    // The address may appear later, so systemd retries.
    host.configure("{\"bind\": \"10.9.9.9\"}");
    assert_ne!(host.run("systemctl start villein").status, Some(0));
    host.wait_for("SubState", "auto-restart");
    // Each attempt clears the text for a moment.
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
fn name_conflict_keeps_the_unit_down() {
    let Some(host) = Host::boot("lost-name") else { return };
    for (name, ip, args) in [("voter", "127.0.0.3", ""), ("same", "127.0.0.1", "-join=127.0.0.3")] {
        let agent = format!("/villein agent -node={name} -bind={ip} -rpc-addr={ip}:7373 {args}");
        let started = host.run(&format!("systemd-run --service-type=notify {agent}"));
        assert_eq!(started.status, Some(0), "{started:?}");
    }
    let config = r#"{"node_name": "same", "bind": "127.0.0.2", "rpc_addr": "127.0.0.2:7373", "start_join": ["127.0.0.3"]}"#;
    host.configure(config);
    assert_eq!(host.run("systemctl start villein").status, Some(0), "{}", host.status());
    host.wait_for("ActiveState", "failed");
    assert_eq!(host.setting("ExecMainStatus"), "78");
    assert!(host.status().contains("Status: \"another member has the same name: "), "{}", host.status());
}

#[test]
fn reload_of_invalid_config_fails_without_effect() {
    let Some(host) = Host::boot("reload") else { return };
    // The files and ports that the running agent itself holds must not fail a reload.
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

#[test]
fn config_that_is_not_in_effect_is_a_warning() {
    let Some(host) = Host::boot("unapplied") else { return };
    let status = || host.run("/villein status").stdout;
    host.configure(r#"{"bind": "127.0.0.1"}"#);
    for is_hardened in [false, true] {
        if is_hardened {
            harden(&host, "");
        }
        expect(&host, 0, "systemctl restart villein");
        for (keys, exit, shown) in [
            (r#", "tgas": {}"#, 1, "the previous configuration is still in effect"),
            (r#", "profile": "wan""#, 0, "needs a restart to apply profile"),
            ("", 0, "Nothing is wrong."),
        ] {
            host.configure(&format!(r#"{{"bind": "127.0.0.1"{keys}}}"#));
            expect(&host, exit, "systemctl reload villein");
            wait_until(shown, || status().contains(shown), status);
        }
    }
}

#[test]
fn reload_command_works_with_and_without_private_copies() {
    let Some(host) = Host::boot("previews") else { return };
    let configure = |keys: &str| {
        host.configure(&format!(r#"{{"bind": "127.0.0.1", "rpc_socket": "/run/villein/rpc.sock"{keys}}}"#));
    };
    let copies = || host.run("cd /run/villein-settings && ls -lnA && cat *").stdout;

    for is_hardened in [false, true] {
        configure("");
        if is_hardened {
            harden(&host, "");
        }
        expect(&host, 0, "systemctl restart villein");
        let before = copies();

        configure(r#", "profile": "fast""#);
        assert!(expect(&host, 1, "/villein reload").contains(" /etc/villein/agent.json:1: 'profile'"));
        configure(
            r#", "tags": {"role": "new"}, "checks": [{"name": "user", "command": "id -un >/run/villein/user"}]"#,
        );
        assert!(expect(&host, 0, "/villein reload -dry-run").contains("tags[role]"));
        assert_eq!(copies(), before);
        assert_eq!(
            expect(&host, 0, "cat /run/villein/user"),
            if is_hardened { "villein\n" } else { "root\n" }
        );

        expect(&host, 0, "/villein reload && /villein members | grep role=new");
        host.wait_for("ActiveState", "active");
    }
    assert!(copies().contains(r#""role": "new""#), "{}", copies());

    let unprivileged = host.run("setpriv --reuid=villein --regid=villein --clear-groups /villein reload");
    assert!(unprivileged.stderr.contains("only root can renew"), "{unprivileged:?}");
}

#[test]
fn keyring_file_without_a_key_keeps_the_unit_down() {
    let Some(host) = Host::boot("keyless") else { return };
    host.configure(r#"{"bind": "127.0.0.1", "keyring_file": "/var/lib/villein/keyring.json"}"#);
    assert_ne!(host.run("systemctl start villein").status, Some(0));
    host.wait_for("ActiveState", "failed");
    assert_eq!(host.setting("ExecMainStatus"), "78");
}

/// The handler's output goes to an agent that exits after the first line.
#[test]
fn handler_may_restart_the_unit() {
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
fn rpc_socket_is_open_to_the_group() {
    let Some(host) = Host::boot("socket") else { return };
    host.configure(&packaged("agent.json"));
    // This host has no network, so a later file overrides the address.
    host.put("/etc/villein/zz.json", r#"{"bind": "127.0.0.1"}"#);
    for (name, owner) in [("as root", "root villein 660\n"), ("hardened", "villein villein 660\n")] {
        if name == "hardened" {
            harden(&host, "");
        }
        assert_eq!(host.run("systemctl restart villein").status, Some(0), "{name}: {}", host.status());
        let found = host.run("stat -c '%U %G %a' /run/villein/http.sock");
        assert_eq!(found.stdout, owner, "{name}: {}", found.stderr);
        assert!(host.run("/villein members").stdout.contains("127.0.0.1:7946"), "{name}: {}", host.status());
        assert_eq!(host.run("systemctl reload villein").status, Some(0), "{name}: {}", host.status());
    }
}

#[test]
fn mounted_catalog_socket_survives_a_stop() {
    if !has_programs(&["curl"]) {
        return;
    }
    let Some(host) = Host::boot("catalog") else { return };
    host.configure(r#"{"bind": "127.0.0.1", "catalog_socket": "/run/villein-catalog/consul.sock"}"#);
    // A proxy in a container may run as any user.
    let read = "setpriv --reuid=1234 --regid=1234 --clear-groups \
                curl -fsS --retry 5 --unix-socket /volume/consul.sock http://localhost/v1/catalog/services";
    for is_hardened in [false, true] {
        if is_hardened {
            harden(&host, "");
        }
        expect(&host, 0, "systemctl start villein");
        expect(&host, 0, "mkdir -p /volume && mount --bind -o ro /run/villein-catalog /volume");
        expect(&host, 0, read);
        expect(&host, 0, "systemctl stop villein && systemctl start villein");
        expect(&host, 0, read);
        expect(&host, 0, "systemctl stop villein && umount /volume && rm -r /run/villein-catalog");
    }
}

/// The host has no D-Bus, over which alone an unprivileged agent could ask systemd.
#[test]
fn hardened_agent_learns_why_it_is_stopped() {
    let Some(host) = Host::boot("reasons") else { return };
    host.configure(r#"{"bind": "127.0.0.1"}"#);
    harden(&host, "");

    for (action, leaves) in [("restart", false), ("stop", true)] {
        expect(&host, 0, &format!("systemctl start villein && systemctl {action} villein"));
        let log = || expect(&host, 0, "journalctl --output=cat --unit=villein");
        wait_until("the journal has the end", || log().contains("Stopped villein.service"), log);

        assert!(!log().contains("assumes a shutdown"), "{}", log());
        wait_until("only a stop is a leave", || log().contains("EventMemberLeave") == leaves, log);
    }
    expect(&host, 1, "test -e /run/villein.service.jobs");
}

#[test]
fn hardened_agent_owns_the_last_files_of_its_predecessor() {
    let Some(host) = Host::boot("handover") else { return };
    host.configure(
        r#"{"bind": "127.0.0.1", "snapshot_path": "/var/lib/villein/snapshot", "http_addr": ["127.0.0.1:7380"]}"#,
    );
    expect(&host, 0, "systemctl start villein");

    harden(&host, "");
    expect(&host, 0, "systemctl restart villein && test -e /var/lib/villein/snapshot.history");
    assert_eq!(expect(&host, 0, "find /var/lib/villein /run/villein ! -user villein"), "");
}

#[test]
fn hardened_unit_keeps_its_runtime_directory_visible() {
    let Some(host) = Host::boot("hardened") else { return };
    host.configure(&packaged("agent.json"));
    host.put("/etc/villein/zz.json", r#"{"bind": "127.0.0.1", "node_name": "one", "lease_voters": ["one"]}"#);
    // A host that ran the agent as a dynamic user has its state in /var/lib/private, and must keep it.
    harden(&host, "User=\nDynamicUser=yes\n");
    expect(&host, 0, "systemctl start villein && /villein tags -set kept=yes && test -L /var/lib/villein");
    harden(&host, "");
    host.put("/etc/villein/jobs.json", &packaged("examples/duties/jobs.json"));
    expect(&host, 0, "systemctl restart villein && /villein members | grep kept=yes");
    assert_eq!(expect(&host, 0, &format!("stat -c %U /proc/{}/", host.setting("MainPID"))), "villein\n");

    let job = "setpriv --reuid=65534 --regid=65534 --clear-groups test -e /run/villein/jobs";
    wait_until("another user's job sees the duty", || host.run(job).status == Some(0), || host.status());
    let members = "/villein members -rpc-addr=unix:/run/villein/rpc.sock";
    expect(&host, 0, &format!("setpriv --reuid=65534 --regid=65534 --groups=999 {members}"));
    expect(&host, 1, &format!("setpriv --reuid=65534 --regid=65534 --clear-groups {members}"));

    // The private copies outlive a restart, but that of a deleted file must not.
    expect(&host, 0, "rm /etc/villein/jobs.json; systemctl restart villein");
    expect(&host, 1, "test -e /run/villein-settings/jobs.json");
}

/// The setup that `haproxy-reload.path` describes, with a stand-in for HAProxy that records what it loads.
#[test]
fn path_unit_reloads_a_service_for_a_hardened_agent() {
    let Some(host) = Host::boot("path-unit") else { return };
    let file = "/etc/haproxy/villein/haproxy.cfg";
    host.configure(&format!(
        r#"{{"bind": "127.0.0.1", "tags": {{"n": "1"}}, "files": [{{"path": "{file}", "template": "/lb.j2"}}]}}"#
    ));
    host.put("/lb.j2", "{{ members[0].tags.n }}\n");
    let service = format!("[Service]\nExecStart=sleep infinity\nExecReload=cp {file} /loaded\n");
    host.put("/etc/systemd/system/haproxy.service", &service);
    for unit in ["haproxy-reload.path", "haproxy-reload.service"] {
        host.put(&format!("/etc/systemd/system/{unit}"), &packaged(&format!("examples/hardened/{unit}")));
    }
    expect(&host, 0, "install -d -o villein -g villein /etc/haproxy/villein");
    harden(&host, "ReadWritePaths=/etc/haproxy/villein\n");
    expect(&host, 0, "systemctl enable --now haproxy-reload.path && systemctl start haproxy villein");
    let loaded = || host.run("cat /loaded").stdout;
    wait_until("the first file is loaded", || loaded() == "1\n", || host.status());
    expect(&host, 0, "/villein tags -set n=2");
    wait_until("the change is loaded", || loaded() == "2\n", loaded);
}

/// The exit statuses are those of the LSB.
#[test]
fn init_script_follows_the_conventions() {
    let Some(host) = Host::boot("init") else { return };
    host.put("/init", &packaged("villein.init"));
    let valid = r#"{"bind": "127.0.0.1", "tags": {"n": "1"}}"#;
    host.configure(valid);
    let init =
        |status, action: &str| expect(&host, status, &format!("SYSTEMCTL_SKIP_REDIRECT=1 sh /init {action}"));
    let pid = || expect(&host, 0, "cat /run/villein.pid");

    // None of these starts a stopped agent.
    for (action, status) in [("reload", 7), ("force-reload", 0), ("try-restart", 0), ("stop", 0)] {
        init(status, action);
        init(3, "status");
    }
    for umask in ["077", "002"] {
        init(0, "stop && rm -rf /run/villein");
        expect(&host, 0, &format!("umask {umask}; SYSTEMCTL_SKIP_REDIRECT=1 sh /init start"));
        assert_eq!(expect(&host, 0, "stat -c %a /run/villein /run/villein.pid"), "755\n644\n", "{umask}");
    }

    let first = pid();
    host.configure(r#"{"bind": "127.0.0.1", "log_level": "LOUD"}"#);
    for action in ["reload", "force-reload", "restart", "try-restart"] {
        init(1, action);
        init(0, "status");
        assert_eq!(pid(), first, "{action} with an invalid configuration");
    }
    host.configure(&valid.replace(r#""1""#, r#""2""#));
    init(0, "force-reload");
    let members = || host.run("/villein members").stdout;
    wait_until("the new tag is there", || members().contains("n=2"), members);
    assert_eq!(pid(), first);
    init(0, "try-restart");
    assert_ne!(pid(), first);

    expect(&host, 0, "kill -KILL $(cat /run/villein.pid)");
    let status = || host.run("SYSTEMCTL_SKIP_REDIRECT=1 sh /init status");
    wait_until("status reports the crash", || status().status == Some(1), || format!("{:?}", status()));
    init(0, "stop");
    init(3, "status");
}

#[test]
fn installation_and_upgrade_keep_other_users_out() {
    let Some(host) = Host::boot("rights") else { return };
    host.configure(r#"{"bind": "127.0.0.1"}"#);
    host.put("/postinst", &packaged("debian/postinst"));
    let as_nobody = |line: &str| host.run(&format!("setpriv --reuid=65534 --clear-groups {line}"));

    // The second argument is the previously installed version.
    for args in ["configure 0.9.0", "configure ''"] {
        expect(
            &host,
            0,
            &format!("chmod 755 /etc/villein && sh /postinst {args} && systemctl restart villein"),
        );
        assert_eq!(expect(&host, 0, "stat -c '%a %U:%G' /etc/villein"), "750 root:villein\n");
        assert_eq!(as_nobody("cat /etc/villein/agent.json").status, Some(1));

        let why = "permission denied: run the command with sudo, or join the group villein";
        assert_eq!(as_nobody("/villein tags -set a=b").stdout, format!("Error setting tags: {why}\n"));
    }
    assert_eq!(host.run("/villein tags -set a=b").status, Some(0));
}

/// Stale generated content must not mislead anyone after a purge.
#[test]
fn purge_removes_generated_blocks() {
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
    let (notice, rest) = purged.stdout.split_once('\n').expect("it prints a notice");
    assert!(notice.contains(" /lb.cfg ") && notice.contains(" /.lb.cfg.before-villein"), "{notice}");
    assert_eq!(rest, "127.0.0.1 localhost\n");
}

/// The load balancer runs on the same host as the service, and stops last.
#[test]
fn shutdown_drains_before_services_stop() {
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
    // Stopping the unit outside a shutdown does not drain the host.
    assert_eq!(
        host.run("systemctl restart villein-drain; /villein members | grep -c villein_out").stdout,
        "0\n"
    );
    host.shut_down();
    let file = host.dir.path("at-the-end");
    docker_output(&["cp", &format!("{}:/at-the-end", host.name), &file.display().to_string()]);
    assert_eq!(host.dir.read("at-the-end"), "", "the balancer has no host left");
}

#[test]
fn hardened_unit_with_capabilities_holds_the_gateway_example() {
    if !has_programs(&["ip"]) || !can_boot() {
        return;
    }
    let host = Host::new("gateway", "basic.target", &["--network=none", "--cap-add=NET_ADMIN"], &[]);
    host.switch_on();
    expect(&host, 0, "ip link add eth0 up type veth peer name eth1 && ip link set eth1 up");
    host.configure(r#"{"node_name": "one", "bind": "127.0.0.1", "lease_voters": ["one"]}"#);
    host.put("/etc/villein/gateway.json", &packaged("examples/duties/gateway.json"));
    harden(&host, "");
    expect(&host, 0, "systemctl start villein");
    let status = || host.run("/villein status").stdout;
    wait_until("the capability is named", || status().contains("CAP_NET_ADMIN"), status);

    expect(&host, 0, "sed -i '/^#[A-Z]/s/#//' /etc/systemd/system/villein.service.d/hardening.conf");
    expect(&host, 0, "systemctl daemon-reload && systemctl restart villein");
    let has_route = || host.run("ip route").stdout.contains("default via 203.0.113.1");
    wait_until("the route is added", has_route, || host.status());
    expect(&host, 0, "ip address show eth1 | grep 10.0.0.1/24");
}

/// Uses the package's examples.
#[test]
fn unit_runs_while_its_host_holds_the_duty() {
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
    assert_eq!(host.run("/villein drain -force").status, Some(0));
    wait_for("a drained host gives it up", &|process| process == "0\n");
    assert_eq!(host.run("/villein drain -off").status, Some(0));
    wait_for("it runs again", &|process| process != "0\n");

    // A unit that is stopped cleanly has not failed, so only `leader_check` notices it.
    assert_eq!(host.run("systemctl stop worker").status, Some(0));
    wait_for("a stopped unit is started again", &|process| process != "0\n");

    // A restart of the agent does not disturb it.
    let (before, agent) = (process(), host.setting("MainPID"));
    assert_eq!(host.run("systemctl restart villein").status, Some(0), "{}", host.status());
    let held = || host.run("/villein info").stdout;
    wait_until("the lease goes on", || held().contains("held, lease"), held);
    assert_eq!((process(), host.setting("MainPID") != agent), (before, true), "{}", host.status());

    // No process is left to stop it until the next agent starts.
    let left = process();
    assert_eq!(host.run("systemctl kill --signal=KILL --kill-who=all villein").status, Some(0));
    assert_eq!(host.run("systemctl reset-failed villein; systemctl start villein").status, Some(0));
    wait_for("what a killed guard has left ends first", &|process| ![&left, "0\n"].contains(&process));

    // A stopping agent stops it first, even if that takes longer than a lease.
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

/// Each agent exits before its successor starts, so for a while no voter can reach another.
#[test]
fn duties_survive_a_restart_of_all_agents() {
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
