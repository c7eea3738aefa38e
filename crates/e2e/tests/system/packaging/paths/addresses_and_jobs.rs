//! The path "Addresses and jobs". `failover/cron_jobs.rs` runs the recipe for watched work that has failed.

use super::cluster::{Cluster, script};
use super::services::WEB;
use crate::harness::shells::quoted;

const BACKUP: &str = "/usr/local/bin/backup";

/// Sets a duty up on `web1`, and then on `web2`, so that `web1` leads as on the pages.
fn offer(cluster: &Cluster, duty: &str, set_up: impl Fn(&str)) {
    set_up("web1");
    cluster.site.until("web1", &format!("villein duties | grep '^{duty} *web1 '"));
    set_up("web2");
    cluster.site.until("web1", &format!("villein duties | grep '^{duty} .*waiting: web2'"));
}

/// Removes a duty, because each page lists only its own.
fn withdraw(cluster: &Cluster, duty: &str) {
    cluster.site.on_all(&WEB, &format!("rm /etc/villein/{duty}.json && villein reload -force"));
    cluster.site.until("web1", &format!("! villein duties | grep '^{duty} '"));
}

pub(super) fn float_address(cluster: &Cluster) {
    let (site, mut guide) =
        (&cluster.site, cluster.guide("guides/floating-address.md ## In your own network"));
    let [file] = guide.blocks("json");
    offer(cluster, "address", |host| {
        site.on(host, &format!("mkdir /www && echo {host} >/www/index.html"));
        cluster.install_service(host, "www", "/bin/busybox httpd -f -p 80 -h /www");
        cluster.configure(host, &guide.span("/etc/villein/"), &file);
    });
    let address = guide.span(&site.subnet());
    let answers = |host: &str| site.until("web3", &format!("curl -fsS -m 5 {address} | grep -x {host}"));
    cluster.follow(&guide.next("villein duties"));
    answers("web1");

    cluster.follow(&guide.next("-move"));
    site.until("web2", &format!("{} | grep -F {address}/", guide.span("ip ")));
    answers("web2");

    site.until("web3", &format!("{} | grep 'standbys.*web1'", guide.span("villein status ")));
    site.on("web2", &guide.span("villein drain"));
    answers("web1");
    site.on("web1", &format!("! {}", guide.span("villein drain")));
    site.on("web2", &guide.span("villein drain -off"));
    withdraw(cluster, "address");
    guide.finish();
}

pub(super) fn run_singleton(cluster: &Cluster) {
    let (site, mut guide) = (&cluster.site, cluster.guide("guides/failover.md ## Run a service on one host"));
    // The first command changes the directory for the others.
    let mut set_up = guide.next("cd ");
    for expected in ["cp ", "install ", "villein reload"] {
        set_up.command = format!("{} && {}", set_up.command, guide.next(expected).command);
    }
    offer(cluster, "worker", |host| {
        cluster.install_service(host, "worker", "/bin/sleep infinity");
        cluster.type_on(host, &set_up, 0);
    });
    let is_active = guide.span("systemctl is-active");
    let runs_only_on = |leader: &str, other: &str| {
        site.until(leader, &is_active);
        site.on(other, &format!("! {is_active}"));
    };
    cluster.follow(&guide.next("villein duties"));
    runs_only_on("web1", "web2");
    cluster.follow(&guide.next("-move"));
    runs_only_on("web2", "web1");

    site.until("web1", "villein duties | grep 'waiting: web1'");
    site.on("web2", "systemctl kill --signal=KILL worker");
    runs_only_on("web1", "web2");
    site.on("web2", &guide.span("systemctl reset-failed"));
    site.until("web1", "villein duties | grep 'waiting: web2'");
    withdraw(cluster, "worker");

    cluster.install_program(
        "web1",
        "/usr/local/bin/queue",
        "#!/bin/sh\ntouch /run/queue\nexec sleep infinity\n",
    );
    cluster.type_on("web1", &guide.next("queue.json"), 0);
    cluster.type_on("web1", &guide.next("villein reload"), 0);
    site.until("web1", "test -e /run/queue");
    guide.finish();
}

pub(super) fn lock(cluster: &Cluster) {
    let (site, mut guide) = (&cluster.site, cluster.guide("guides/failover.md ## Distributed locks"));
    cluster.install_program("web1", BACKUP, "#!/bin/sh\necho backup \"$@\"\nexit 3\n");
    assert_eq!(cluster.type_on("web1", &guide.next(BACKUP), 3), "backup --all\n");

    // The test ends the command itself, because a minute may be too short on a busy machine.
    let mut hold = guide.next("sleep 60");
    hold.command = hold.command.replace("sleep 60", "sleep 6000");
    site.on(&hold.host, &format!("systemd-run --unit=holder sh -c {}", quoted(&script(&hold))));
    site.until(&hold.host, "systemctl status holder | grep -E '[0-9] sleep 6000$'");
    let attempt = guide.next("-try");
    cluster.type_on(&attempt.host, &attempt, 75);

    site.on(&hold.host, "systemctl stop holder");
    site.until(&attempt.host, &format!("{} | grep -x ran", script(&attempt)));
    guide.finish();
}

pub(super) fn run_cron_jobs(cluster: &Cluster) {
    let (site, mut guide) = (&cluster.site, cluster.guide("guides/cron-jobs.md"));
    let [job, service] = guide.blocks("json");
    cluster.install_program("web1", BACKUP, "#!/bin/sh\necho \"backup $* has run\"\n");
    cluster.configure("web1", &guide.span("/etc/villein/backup"), &job);

    let start = guide.next("-run=backup");
    site.until("web2", "villein jobs backup");
    cluster.await_output(&start);
    let list = guide.next("villein jobs");
    site.until(
        &list.host,
        &format!("{} | grep '^backup  healthy .* succeeded on web1 after '", script(&list)),
    );
    site.until("web1", "journalctl -u villein | grep 'backup --all has run'");

    let [record] = guide.blocks("sh");
    cluster.install_program("web1", "/usr/local/bin/export", "#!/bin/sh\n");
    site.on("web1", &record);
    cluster.configure("web1", &guide.span("/etc/villein/export"), &service);
    cluster.await_output(&guide.next("villein status"));
    guide.finish();
}
