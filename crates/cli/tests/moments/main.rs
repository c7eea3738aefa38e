//! The moments of change, on booted hosts with the package's units: the tutorial, a deployment, restarts, a reboot, a power
//! loss and a permanent shutdown. Clients send requests nonstop and count the losses; `--nocapture` shows their figures.
//!
//! These tests have their own binary, so that no other test competes with the load balancers for CPU.

#[path = "../booted/mod.rs"]
#[expect(dead_code, reason = "the tests of one host use the rest")]
mod booted;
mod clients;
mod lookups;
mod reader;
#[path = "../runtime/mod.rs"]
#[expect(dead_code, unused_macros, reason = "the tests of clusters use the rest")]
mod runtime;
mod site;
#[path = "../support/mod.rs"]
#[expect(dead_code, unused_imports, reason = "the tests of clusters use the rest")]
mod support;
mod tutorial;

use clients::{CLIENTS, Tally, during};
use site::{Files, Site, balancer, deployment, enabled, files, web_server};
use std::sync::Mutex;
use std::time::Instant;
use support::{available, exists, released, serf_is_here};

/// One site runs at a time.
static MACHINE: Mutex<()> = Mutex::new(());

const WEB: [&str; 5] = ["web1", "web2", "web3", "web4", "web5"];

/// The files that an agent has written, and its events about other members, except joins. An agent with services logs an
/// update of itself when it starts.
const CHANGES: &str =
    "journalctl -u villein -o cat | grep -E 'written with|EventMember(Leave|Failed|Update)' |
    grep -v \"EventMemberUpdate: $(uname -n)$\"";

/// Whether an agent has found all members, and none of them is being restarted.
const SETTLED: &str = "curl -fs 127.0.0.1:7380/readyz && ! villein doctor | grep restarting";

/// Whether these programs are installed. Reports the first one that is not.
fn has_programs(programs: &[&str]) -> bool {
    programs.iter().all(|&program| {
        let package = match program {
            "busybox" => "busybox-static",
            "dig" => "dnsutils",
            "ip" => "iproute2",
            same => same,
        };
        available(&format!("`{program}` (Debian's package `{package}`)"), exists(program))
    })
}

fn assert_nothing_is_lost(tallies: &[Tally]) {
    for tally in tallies {
        assert!(tally.lost.is_empty(), "{} lost, first {:?}", tally.lost.len(), tally.lost[0].1);
    }
}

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

fn has_status(name: &str, status: &str) -> String {
    format!("villein members -status={status} | grep '^{name} '")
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
        let deployed: Vec<&str> = printed.lines().filter_map(|line| line.strip_suffix(':')).collect();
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
fn no_client_notices_a_change() {
    if !has_programs(&["haproxy", "nginx", "curl", "busybox", "ip"]) || !booted::can_boot() {
        return;
    }
    let _machine = MACHINE.lock();
    let hosts = [("lb", balancer())].into_iter().chain(WEB.map(|name| (name, web_server())));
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
fn older_agents_see_what_they_always_saw() {
    let (Some(first), Some(second), true) = (
        released("VILLEIN_RELEASED"),
        released("VILLEIN_RELEASED_0_2"),
        serf_is_here() && booted::can_boot(),
    ) else {
        return;
    };
    let _machine = MACHINE.lock();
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
