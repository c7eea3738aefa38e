//! Requests lost during a deployment, restarts, a reboot, a power loss and a permanent shutdown, on booted hosts with the
//! package's units. Clients send requests nonstop and count the losses; `--nocapture` shows their figures.

mod lookups;

use crate::harness::booted::can_boot;
use crate::harness::clients::{CLIENTS, assert_nothing_is_lost, during};
use crate::harness::has_programs;
use crate::harness::site::{Site, deployment, has_status, proxy_host, web_server};
use std::time::Instant;

const WEB: [&str; 5] = ["web1", "web2", "web3", "web4", "web5"];

/// The files that an agent has written, and its events about other members, except joins. An agent with services logs an
/// update of itself when it starts.
const CHANGES: &str =
    "journalctl -u villein -o cat | grep -E 'written with|EventMember(Leave|Failed|Update)' |
    grep -v \"EventMemberUpdate: $(uname -n)$\"";

/// Whether an agent has found all members, and none of them is being restarted.
const SETTLED: &str = "curl -fs 127.0.0.1:7380/readyz && ! villein doctor | grep restarting";

/// Waits until both load balancers have exactly these servers, and all agents have caught up.
fn served_by(site: &Site, names: &[&str]) {
    let haproxy = format!(
        "[ \"$(grep -o ' server web.' /etc/haproxy/haproxy.cfg | cut -c9- | xargs)\" = '{}' ]",
        names.join(" ")
    );
    let nginx = format!("[ $(grep -c ':8080' /etc/nginx/conf.d/services.conf) = {} ]", names.len());
    site.until("lb", &format!("{haproxy} && {nginx} && curl -fs 127.0.0.1:80/health 127.0.0.1:90/health"));
    // This returns once all generated files are up to date.
    site.on(names[0], "villein drain -off");
}

fn is_target(name: &str) -> String {
    format!("grep '\"{name}\"' /etc/prometheus/villein.json")
}

/// Restarts agents with this script, and checks that nothing changes on the running hosts.
fn restart(site: &Site, moment: &str, (restarted, running): (&[&str], &[&str]), script: &str) {
    let changes = || running.iter().map(|name| site.on(name, CHANGES)).collect::<Vec<_>>();
    let before = changes();
    assert_nothing_is_lost(&during(moment, (site.address(), "web1"), || {
        site.on_all(restarted, script);
        for name in running {
            site.until(name, SETTLED);
        }
        site.on("web1", "villein drain -off");
    }));
    assert_eq!(changes(), before, "{moment}");
}

fn deploy(site: &Site, moment: &str, servers: &[&str]) {
    assert_nothing_is_lost(&during(moment, (site.address(), "web1"), || {
        let printed = site.on("lb", deployment());
        let headings = printed.lines().filter(|line| !line.starts_with(' '));
        let deployed: Vec<&str> = headings.filter_map(|line| line.strip_suffix(':')).collect();
        assert_eq!(deployed, servers, "{printed}");
    }));
}

fn is_in_hosts_file(name: &str) -> String {
    format!("grep ' {name}$' /etc/hosts")
}

/// Shuts a host down, and waits until it is no longer a Prometheus target.
fn shut_down(site: &Site, name: &str) {
    site.host(name).shut_down();
    site.until("lb", &format!("{} && ! {}", has_status(name, "left"), is_target(name)));
}

fn lose_power(site: &Site, name: &str, others: &[&str]) {
    let mut is_dark = None;
    let [haproxy, nginx, dns] = during("power loss", (site.address(), "web1"), || {
        site.cut_power(name);
        is_dark = Some(Instant::now());
        served_by(site, others);
    });
    assert_nothing_is_lost(&[dns]);
    for tally in [haproxy, nginx] {
        let were_under_way = tally.lost.iter().all(|(began, _)| Some(*began) < is_dark);
        assert!(were_under_way && tally.lost.len() <= CLIENTS, "{:?}", tally.lost);
    }
    site.on("lb", &format!("{} && {}", has_status(name, "failed"), is_target(name)));
}

#[test]
fn restarts_reboots_and_deployments_lose_no_request() {
    if !has_programs(&["haproxy", "nginx", "curl", "busybox", "ip"]) || !can_boot() {
        return;
    }
    let hosts = [("lb", proxy_host())].into_iter().chain(WEB.map(|name| (name, web_server())));
    let site = &Site::boot("site", &[], hosts.collect());
    let all = ["lb", "web1", "web2", "web3", "web4", "web5"];
    served_by(site, &WEB);
    for name in all {
        site.until(name, "[ $(grep -c '^10.* web.$' /etc/hosts) -ge 4 ]");
    }

    restart(site, "restart of one agent", (&["web1"], &all), "systemctl restart villein");
    restart(site, "upgrade of one agent", (&["web1"], &all), "sh /postinst configure 0.3.0");

    assert_nothing_is_lost(&during("reboot", (site.address(), "web2"), || {
        shut_down(site, "web2");
        site.on("lb", &is_in_hosts_file("web2"));
        site.host("web2").switch_on();
        served_by(site, &WEB);
    }));
    site.on("lb", &format!("{} && ! grep 'member-failed' /var/heard", is_target("web2")));

    lose_power(site, "web5", &WEB[..4]);
    restart(site, "restart of all agents", (&all[..5], &all[..5]), "systemctl restart villein");
    for name in &all[..5] {
        site.on(
            name,
            &format!("{} && villein why web5 | grep 'marked it as failed'", has_status("web5", "failed")),
        );
    }
    site.on(
        "lb",
        &format!("{} && villein doctor | grep -E 'web5.* failed [0-9]+ (s|min) ago'", is_target("web5")),
    );

    site.on("web4", r#"echo '{"away_time": "20s"}' >/etc/villein/away.json; systemctl reload villein"#);
    assert_nothing_is_lost(&during("shutdown for good", (site.address(), "web1"), || {
        shut_down(site, "web4");
        site.on("lb", &is_in_hosts_file("web4"));
        site.until("lb", &format!("{} && {}", has_status("web4", "failed"), is_target("web4")));
    }));
    site.on("lb", "villein doctor | grep 'web4.* did not return after a shutdown'");

    site.on("web3", r#"echo '{"away_time": "0"}' >/etc/villein/away.json; systemctl reload villein"#);
    shut_down(site, "web3");
    site.until("lb", &format!("! {}", is_in_hosts_file("web3")));
    site.on("lb", "journalctl -u villein | grep 'web4 is shutting down'");
    site.on("lb", "! villein doctor | grep web3 && ! journalctl -u villein | grep 'web3 is shutting down'");

    site.on("web2", "echo 2 >/shop/start");
    site.on("lb", "villein force-leave web4 && villein force-leave web5");
    site.until("lb", &format!("! {} && ! {}", is_target("web4"), is_target("web5")));
    deploy(site, "deployment to a quick and a slow server", &WEB[..2]);
}
