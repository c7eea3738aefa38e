//! Restarts and shutdowns of booted hosts, as Serf and earlier releases see them.

use crate::harness::booted::can_boot;
use crate::harness::releases::{V0_1, V0_2};
use crate::harness::site::{Files, Site, enabled, files, has_status};
use crate::harness::{has_serf, machine};

/// Files of a host on which each of these binaries runs an agent on its own port, and records its events.
fn older_agents(programs: &[(&str, &str)]) -> Files {
    let mut all = Files::new();
    for ((name, program), port) in programs.iter().zip(7950..) {
        let unit = format!(
            "[Service]\nRestart=always\nExecStart={program} agent -node={name} -bind=0.0.0.0:{port} -rpc-addr=127.0.0.1:1{port} \
             -retry-join=FIRST:7946 -retry-interval=1s -encrypt=MDEyMzQ1Njc4OWFiY2RlZg== \
             \"-event-handler=member-join,member-leave,member-failed,member-update=sh /heard /var/heard-{name}\" \
             \"-event-handler=user=cat >>/var/ran-{name}\"\n"
        );
        all.extend([
            (format!("etc/systemd/system/old-{name}.service"), unit),
            enabled(&format!("old-{name}.service")),
        ]);
    }
    all
}

#[test]
fn older_agents_see_restarts_as_leave_and_join() {
    let (Some(first), Some(second), true) = (V0_1.binary(), V0_2.binary(), has_serf() && can_boot()) else {
        return;
    };
    machine::assert_quiet();
    let volumes = [format!("--volume={first}:/first:ro"), format!("--volume={second}:/second:ro")];
    let older = [("serf", "/usr/bin/serf"), ("first", "/first"), ("second", "/second")];
    let own = || {
        files([(
            "etc/villein/own.json",
            r#"{"event_handlers": ["user=cat >>/var/ran"], "away_time": "20s"}"#,
        )])
    };
    let hosts = vec![("a", own()), ("b", own()), ("c", older_agents(&older))];
    let site = &Site::boot("older", &[&volumes[0], &volumes[1]], hosts);
    let hear = |count: usize| {
        for (name, _) in older {
            site.until("c", &format!("[ $(grep -c ' b$' /var/heard-{name}) -ge {count} ]"));
        }
    };
    site.until("a", "grep 'member-join b' /var/heard && [ $(villein members -status=alive | wc -l) = 6 ]");
    hear(1);

    // Events arrive nonstop. The restart is slow enough for the older agents to run their handlers for the leave.
    site.on(
        "b",
        "mkdir /etc/systemd/system/villein.service.d; cd /etc/systemd/system/villein.service.d
        printf '[Service]\\nExecStartPre=sleep 4\\n' >slow.conf; systemctl daemon-reload",
    );
    site.until("b", "[ $(villein members -status=alive | wc -l) = 6 ]");
    std::thread::scope(|scope| {
        scope.spawn(|| {
            site.on("a", "for n in $(seq 60); do villein event -coalesce=false n $n; sleep 0.1; done")
        });
        site.on("b", "systemctl restart villein");
    });
    hear(3);
    site.until("b", "grep -x 60 /var/ran");
    site.on("b", "seq 60 | diff - /var/ran");
    assert_eq!(site.on("a", "grep ' b$' /var/heard"), "member-join b\n");

    site.host("b").shut_down();
    site.until("a", "grep 'member-failed b' /var/heard");
    for (name, _) in older {
        // The update is the tag that marks the host as out of service.
        let heard = site.on("c", &format!("grep -v 'member-update b' /var/heard-{name} | grep -vE 'member-join (a|c|serf|first|second)$'"));
        assert_eq!(heard, "member-join b\nmember-leave b\nmember-join b\nmember-leave b\n", "{name}");
        site.on("c", &format!("[ \"$(sort -n /var/ran-{name})\" = \"$(seq 60)\" ]"));
    }
    site.on("c", "! journalctl -u 'old-*' | grep -E 'ERR.*(decod|malformed|remote state)'");

    // Serf's agent keeps reporting that the host left. Only an operator's force-leave may change its status.
    site.on("c", &format!("serf join -rpc-addr=127.0.0.1:17950 {}:7946", site.address()));
    site.on("a", &has_status("b", "failed"));
    site.on("c", "serf force-leave -rpc-addr=127.0.0.1:17950 b");
    site.until("a", &has_status("b", "left"));
}
