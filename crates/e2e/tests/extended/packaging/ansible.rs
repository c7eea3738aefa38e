//! The example's playbooks on booted hosts, with the real package.

use super::ansible_security::{check_site, create_credentials};
use super::first_boot::{REPOSITORY_PORT, hold_lock, minimal_debian, serve_repository};
use crate::harness::booted::{OWN_USR, can_boot};
use crate::harness::clients::{self, Page};
use crate::harness::site::{Files, Site, enabled, files, has_status};
use crate::harness::{available, has_distribution, has_programs, target};
use crate::support::TempDir;
use serde_json::json;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{env, fs};

const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../dist/examples/ansible");
const HOSTS: [&str; 6] = ["lb1", "lb2", "web1", "web2", "web3", "mon"];
const ENCRYPTION_KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZg==";
pub(super) const TOKEN: &str = "token-for-metrics";

/// Stands in for `ssh`, whose last two arguments are the host and the command.
const SSH: &str = r#"shift $(($# - 2)); docker exec -i "$CONTAINERS$1" sh -c "$2" && exit
    status=$?; case "$2" in *shutdown*) exit 255 ;; *) exit $status ;; esac"#;

/// What Debian and its packages would have set up outside `/usr`.
pub(super) fn debian(name: &str) -> Files {
    let mut all = files([
        (
            "etc/passwd",
            "root:x:0:0::/root:/bin/sh\nwww-data:x:33:33::/:\nhaproxy:x:98:98::/:\nprometheus:x:97:97::/:\n",
        ),
        ("etc/group", "root:x:0:\nwww-data:x:33:\nhaproxy:x:98:\nprometheus:x:97:\n"),
        ("etc/haproxy/haproxy.cfg", "global\n    stats socket /run/haproxy.sock\n"),
        ("etc/default/prometheus", "ARGS=--storage.tsdb.path=/tmp/metrics\n"),
        ("etc/prometheus/prometheus.yml", ""),
        ("var/lib/haproxy/dev/log", ""),
    ]);
    all.extend(minimal_debian());
    all.extend(name.starts_with("lb").then(|| enabled("haproxy.service")));
    all
}

/// The control machine.
pub(super) struct Control<'a> {
    site: &'a Site,
    dir: TempDir,
}

impl Control<'_> {
    pub(super) fn new(site: &Site) -> Control<'_> {
        let dir = TempDir::new("ansible");
        let inventory = fs::read_to_string(format!("{EXAMPLE}/inventory.yml")).expect("it is there");
        let variables = json!({
            "villein_package": dir.path("villein.deb"), "villein_encrypt_key": ENCRYPTION_KEY,
            "site_metrics_token": TOKEN, "ansible_ssh_executable": dir.script("ssh", SSH), "ansible_pipelining": true,
            "ansible_ssh_transfer_method": "piped", "ansible_become": false, "ansible_python_interpreter": "/usr/bin/python3",
        });
        fs::write(dir.path("inventory.yml"), inventory.replace("10.1.0.", &site.subnet()))
            .expect("there is room");
        fs::write(dir.path("variables.json"), variables.to_string()).expect("there is room");
        let control = Control { site, dir };
        control.shell(r#"cp "$DIST"/villein_*.deb villein.deb"#);
        control
    }

    /// Copies one of its files to the root directory of a host.
    pub(super) fn send(&self, file: &str, name: &str) {
        self.shell(&format!(r#"docker cp {file} "${{CONTAINERS}}{name}:/""#));
    }

    /// Has no time limit, because a playbook takes minutes.
    pub(super) fn shell(&self, script: &str) -> String {
        let mut shell = Command::new("sh");
        shell
            .args(["-ec", script])
            .current_dir(self.dir.root())
            .env("HOME", self.dir.root())
            .env("LC_ALL", "C.UTF-8");
        shell
            .env("CONTAINERS", self.site.host("mon").name.trim_end_matches("mon"))
            .env("DIST", target().join("dist"));
        let output = shell.output().expect("there is a shell");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        println!("$ {script}\n{text}");
        assert!(output.status.success(), "{script}");
        for secret in [ENCRYPTION_KEY, TOKEN, "PRIVATE KEY-----"] {
            assert!(!text.contains(secret), "{script} has printed {secret}");
        }
        text
    }

    /// Runs a playbook, and checks which hosts it has changed.
    pub(super) fn play(&self, arguments: &str, expected: &[&str]) {
        let text = self.shell(&playbook(arguments));
        let changed = text.lines().filter(|line| line.contains(" changed=") && !line.contains(" changed=0"));
        assert!(changed.filter_map(|line| line.split(' ').next()).eq(expected.iter().copied()), "{text}");
    }

    /// Runs a playbook that must fail, and print this text.
    pub(super) fn fails(&self, arguments: &str, expected: &str) {
        let text = self.shell(&format!("! {} -e villein_wait_seconds=5", playbook(arguments)));
        assert!(text.contains(expected), "{arguments}: {expected}");
    }
}

fn playbook(arguments: &str) -> String {
    format!(
        r#""$VILLEIN_ANSIBLE-playbook" -f 6 --diff --vault-password-file=password -i inventory.yml -e @variables.json '{EXAMPLE}'/{arguments}"#
    )
}

fn floating_address(site: &Site) -> SocketAddr {
    format!("{}100:80", site.subnet()).parse().expect("it is an address")
}

/// Points a host to the repository on `mon`, without fetching its lists.
fn add_repository(site: &Site, name: &str) {
    let source = format!("deb [trusted=yes] http://{}16:{REPOSITORY_PORT}/ ./\n", site.subnet());
    site.host(name).put("/etc/apt/sources.list", &source);
}

pub(super) fn can_play() -> bool {
    let has_ansible = available("Ansible in $VILLEIN_ANSIBLE", env::var_os("VILLEIN_ANSIBLE").is_some());
    let has_apt_module =
        available("Debian's package `python3-apt`", Path::new("/usr/lib/python3/dist-packages/apt").exists());
    let programs = ["haproxy", "prometheus", "curl", "busybox", "openssl", "ssh-keygen"];
    has_ansible && has_apt_module && can_boot() && has_distribution() && has_programs(&programs)
}

#[test]
fn role_builds_the_site_and_rebuilds_its_first_hosts() {
    if !can_play() {
        return;
    }
    let site = &Site::boot_bare(
        "role",
        &[OWN_USR, "--restart=always"],
        HOSTS.map(|name| (name, debian(name))).into(),
    );
    let control = &Control::new(site);
    create_credentials(site, control, &HOSTS);

    build(site, control);
    check_site(site, control);
    refuse_harm(site, control);
    rebuild_first_hosts(site, control);
    upgrade(site, control);
    reboot(site, control);
}

fn build(site: &Site, control: &Control<'_>) {
    serve_repository(site, "mon");
    for name in HOSTS {
        add_repository(site, name);
    }

    control.play("site.yml --check --limit mon,web1", &["mon", "web1"]);
    site.on("mon", "test ! -e /usr/bin/villein && test ! -e /etc/villein/cluster.json");

    // One host alone creates no store, and `doctor` says why.
    hold_lock(site, "web1");
    control.fails("site.yml --skip-tags=packages --limit web1", "no store yet: waiting for a member");

    hold_lock(site, "lb1");
    control.play("site.yml --limit '!web3'", &["lb1", "lb2", "mon", "web1", "web2"]);
    site.on("lb1", "dpkg --status haproxy villein");
    control.play("site.yml", &["web3"]);
    site.until("mon", "villein kv put kept yes && villein status | grep 'web 3/3 healthy' && villein status");
    site.until("mon", r#"curl -s '127.0.0.1:9090/api/v1/query?query=sum(up)' | grep '"6"'"#);
}

fn refuse_harm(site: &Site, control: &Control<'_>) {
    let settings = || site.on("web1", "cat /etc/villein/host.json");
    let before = settings();
    let mistyped = r#"-e '{"villein_reloadable": {"services": [{"name": "web", "port": 8008}]}}'"#;
    control.fails(&format!("site.yml --limit web1 {mistyped}"), "web is healthy, and would fail its check");
    assert_eq!(settings(), before);

    control.play(&format!("site.yml --limit web1 {mistyped} -e villein_force_reload=true"), &["web1"]);
    control.play("site.yml --limit web1", &["web1"]);
    site.until("mon", "villein status | grep 'web 3/3 healthy' && villein status");
}

fn rebuild_first_hosts(site: &Site, control: &Control<'_>) {
    let address = floating_address(site);
    let tally = clients::fetching("rebuilds", Page { address, path: "/health", body: "ok\n" }, || {
        for name in &HOSTS[..3] {
            site.until(name, "villein drain");
            site.host(name).rebuild();
            site.host(name).switch_on();
            add_repository(site, name);
            control.play(&format!("site.yml --limit {name}"), &[name]);
            site.until(name, "villein kv get kept");
        }
    });
    // A move of the address ends the connections that are open.
    let mut lost: Vec<_> = tally.lost.iter().map(|(began, _)| *began).collect();
    lost.sort();
    lost.dedup_by(|later, first| later.duration_since(*first) < Duration::from_secs(1));
    assert!(lost.len() <= 2, "{:?}", tally.lost);
    control.play("site.yml", &[]);
    control.play("site.yml --check --limit mon", &[]);
}

fn upgrade(site: &Site, control: &Control<'_>) {
    let installation =
        || site.on("lb1", "dpkg-query -W villein; systemctl show -p InvocationID villein; ls /root");
    let before = installation();
    control.shell(
        r#"dpkg-deb -R villein.deb next; sed -i '/^Version/s/$/.1/' next/DEBIAN/control; dpkg-deb -Znone -b next villein.deb
        printf '#!/bin/sh\necho "this release refuses to $*"; exit 1\n' >next/usr/bin/villein; dpkg-deb -Znone -b next other.deb"#,
    );

    control.play("upgrade.yml --check --limit lb1", &["lb1"]);
    control.fails(
        r#"upgrade.yml --limit lb -e villein_package="$PWD/other.deb""#,
        "this release refuses to validate /etc/villein",
    );

    // The cluster does not replace a pinned voter.
    site.until("lb1", "villein voters set lb1,lb2,web1");
    site.on("web1", "ip link set eth0 down");
    site.until("lb1", &has_status("web1", "failed"));
    control.fails("upgrade.yml --limit lb", "Not all voters are up");
    assert_eq!(installation(), before);

    site.on("web1", "ip link set eth0 up");
    control.play("upgrade.yml --limit lb", &["lb1", "lb2"]);
    assert_ne!(installation(), before);
    control.play("upgrade.yml --limit lb", &[]);
    site.until("lb1", "villein voters auto");
}

fn reboot(site: &Site, control: &Control<'_>) {
    control.play("reboot.yml --check --limit lb1", &["lb1"]);

    // The first drain is an operator's, and the second is what an interrupted run leaves.
    site.on("web2", "villein drain -reason='bad disk' -for=24h");
    site.on("lb1", "villein drain -reason='reboot by Ansible'");
    site.assert_no_false_outage("mon", || {
        control.play("reboot.yml --limit lb,web2", &["lb1", "lb2", "web2"]);
    });
    site.until("web2", "villein status -format=json web2 | grep ' UTC (reason: bad disk)'");
    site.on("web2", "villein drain -off");

    let address = floating_address(site);
    site.until(
        "mon",
        &format!("curl -f {address} && villein kv get kept && ! villein members | grep drained"),
    );
}
