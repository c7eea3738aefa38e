//! Restarts and shutdowns of booted hosts, as Serf sees them.

use crate::harness::booted::can_boot;
use crate::harness::site::{Files, Site, enabled, files, has_status};
use crate::harness::{has_serf, machine};

/// Files of a host that also runs a Serf agent, on its own port, and records that agent's events.
fn serf_agent() -> Files {
    let unit = "[Service]\nRestart=always\nExecStart=/usr/bin/serf agent -node=serf -bind=0.0.0.0:7950 -rpc-addr=127.0.0.1:17950 \
        -retry-join=FIRST:7946 -retry-interval=1s -encrypt=MDEyMzQ1Njc4OWFiY2RlZg== \
        \"-event-handler=member-join,member-leave,member-failed,member-update=sh /heard /var/heard-serf\" \
        \"-event-handler=user=cat >>/var/ran-serf\"\n";
    let mut all = files([("etc/systemd/system/old-serf.service", unit)]);
    all.extend([enabled("old-serf.service")]);
    all
}

#[test]
fn serf_sees_restarts_as_leave_and_join() {
    if !(has_serf() && can_boot()) {
        return;
    }
    machine::assert_quiet();
    let own = || {
        files([(
            "etc/villein/own.json",
            r#"{"event_handlers": ["user=cat >>/var/ran"], "away_time": "20s"}"#,
        )])
    };
    let hosts = vec![("a", own()), ("b", own()), ("c", serf_agent())];
    let site = &Site::boot("serf-restarts", &[], hosts);
    let hear = |count: usize| {
        site.until("c", &format!("[ $(grep -c ' b$' /var/heard-serf) -ge {count} ]"));
    };
    site.until("a", "grep 'member-join b' /var/heard && [ $(villein members -status=alive | wc -l) = 4 ]");
    hear(1);

    // Events arrive nonstop. The restart is slow enough for Serf to run its handlers for the leave.
    site.on(
        "b",
        "mkdir /etc/systemd/system/villein.service.d; cd /etc/systemd/system/villein.service.d
        printf '[Service]\\nExecStartPre=sleep 4\\n' >slow.conf; systemctl daemon-reload",
    );
    site.until("b", "[ $(villein members -status=alive | wc -l) = 4 ]");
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
    // The update is the tag that marks the host as out of service.
    let heard =
        site.on("c", "grep -v 'member-update b' /var/heard-serf | grep -vE 'member-join (a|c|serf)$'");
    assert_eq!(heard, "member-join b\nmember-leave b\nmember-join b\nmember-leave b\n");
    site.on("c", "[ \"$(sort -n /var/ran-serf)\" = \"$(seq 60)\" ]");
    site.on("c", "! journalctl -u 'old-*' | grep -E 'ERR.*(decod|malformed|remote state)'");

    // Serf's agent keeps reporting that the host left. Only an operator's force-leave may change its status.
    site.on("c", &format!("serf join -rpc-addr=127.0.0.1:17950 {}:7946", site.address()));
    site.on("a", &has_status("b", "failed"));
    site.on("c", "serf force-leave -rpc-addr=127.0.0.1:17950 b");
    site.until("a", &has_status("b", "left"));
}
