//! DNS lookups on a host whose own agent is restarted, and the sockets that systemd holds for that.

use crate::harness::booted::can_boot;
use crate::harness::clients::{assert_nothing_is_lost, resolving};
use crate::harness::has_programs;
use crate::harness::site::{Site, files, web_server};

/// The host that answers, a service that only it has, and the same of another host.
const NAMES: [&str; 4] = ["a", "web.service", "b", "api.service"];

/// A handler that records what it has inherited.
const HANDLER: &str =
    r#"{"event_handlers": ["user=(env; ls -l /proc/self/fd/) >/var/part; mv /var/part /var/child"]}"#;

const RESTART: &str = "systemctl restart villein";

/// Whether `a` answers for the service of `b` on this port, over UDP and TCP.
fn answers(port: u16) -> String {
    let dig = format!("dig @127.0.0.1 -p {port} +short +tries=1 api.service.cluster.internal");
    format!("{dig} | grep '^10' && {dig} +tcp | grep '^10'")
}

fn has_stored(count: usize) -> String {
    format!("[ $(systemctl show --value --property=NFileDescriptorStore villein) = {count} ]")
}

fn is_closed(port: u16) -> String {
    format!("[ -z \"$(ss -Hlntu sport = :{port})\" ]")
}

fn restart_with(settings: &str) -> String {
    format!("echo '{settings}' >/etc/villein/dns.json; {RESTART}")
}

#[test]
fn local_agent_restart_loses_no_dns_lookup() {
    if !has_programs(&["busybox", "dig", "ip"]) || !can_boot() {
        return;
    }
    let dns = [("etc/villein/dns.json", r#"{"dns_addr": "0.0.0.0:53"}"#), ("etc/villein/own.json", HANDLER)];
    let api = files([("etc/villein/web.json", r#"{"services": [{"name": "api", "port": 8080}]}"#)]);
    let hosts = vec![("a", [web_server(), files(dns)].concat()), ("b", [web_server(), api].concat())];
    let site = &Site::boot("lookups", &[], hosts);
    site.until(
        "a",
        &format!("{} && dig @127.0.0.1 +short web.service.cluster.internal | grep '^10'", answers(53)),
    );

    let crash = "old=$(systemctl show --value --property=MainPID villein); kill -KILL $old
        while [ -e /proc/$old ] || ! systemctl --quiet is-active villein; do sleep 0.1; done";
    let lookups = |moment, hosts: &[&str], script: &str| {
        resolving(moment, site.address(), &NAMES, || {
            site.on_all(hosts, script);
            site.until("a", &answers(53));
        })
    };
    for _ in 0..5 {
        assert_nothing_is_lost(&[lookups("restart", &["a"], RESTART)]);
    }
    assert_nothing_is_lost(&[lookups("upgrade", &["a"], &format!("systemctl daemon-reload; {RESTART}"))]);
    assert_nothing_is_lost(&[lookups("restart of all agents", &["a", "b"], RESTART)]);
    // Each client has one query under way, which the agent may have read.
    let lost = lookups("crash", &["a"], crash).lost;
    assert!(
        lost.len() <= NAMES.len() && lost.iter().all(|(_, why)| why.starts_with("no answer")),
        "{lost:?}"
    );

    site.on("a", &format!("{} && villein event child", has_stored(2)));
    site.until("a", "grep SERF_EVENT /var/child");
    site.on("a", "! grep -E 'LISTEN_|socket:' /var/child");

    socket_store_follows_the_settings(site);
}

fn socket_store_follows_the_settings(site: &Site) {
    site.on("a", "systemctl stop villein");
    site.until("a", &is_closed(53));
    site.on("a", "! dig @127.0.0.1 +tries=1 a.cluster.internal && ! systemctl is-active villein");

    site.on("a", "systemctl start villein");
    site.on("a", &restart_with(r#"{"dns_addr": "127.0.0.1:53"}"#));
    site.until("a", &answers(53));
    site.on("a", "ss -Hlnu | grep 127.0.0.1:53 && ! journalctl -u villein | grep 'Cannot serve DNS'");

    for settings in ["{}", r#"{"dns_addr": 53}"#] {
        site.on("a", &format!("{} || true", restart_with(settings)));
        site.until("a", &format!("{} && {}", is_closed(53), has_stored(0)));
        site.on("a", &restart_with(r#"{"dns_addr": "0.0.0.0:53"}"#));
    }

    site.on("a", "systemd-run --unit=other busybox httpd -f -p 7353");
    site.until("a", &format!("! {}", is_closed(7353)));
    site.on("a", &restart_with(r#"{"dns_addr": "127.0.0.1:7353"}"#));
    site.until("a", &format!("{} && {}", is_closed(53), has_stored(0)));
    site.on("a", "systemctl stop other");
    site.until("a", &format!("{} && {}", answers(7353), has_stored(2)));
}
