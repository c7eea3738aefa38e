//! Both restore procedures, with the commands that the guide prints.

use crate::harness::booted::can_boot;
use crate::harness::provisioned;
use crate::harness::site::Site;

const GUIDE: &str = include_str!("../../../../../docs/guides/backup.md");

const HOSTS: [&str; 3] = ["web1", "web2", "web3"];

/// Runs the commands of a section, each on the hosts that its prompt names.
fn follow(site: &Site, heading: &str) {
    let (_, section) = GUIDE.split_once(&format!("\n## {heading}\n")).expect("the guide has the section");
    let block = section.split("```console\n").nth(1).and_then(|rest| rest.split("```").next());
    for line in block.expect("the section has commands").lines() {
        let (prompt, command) = line.split_once("# ").expect("each line has a prompt");
        let hosts: Vec<&str> = HOSTS.into_iter().filter(|host| prompt == "all" || prompt == *host).collect();
        site.on_all(&hosts, &format!("PATH=$PATH:/; {command}"));
    }
}

fn assert_keys(site: &Site, expected: &str) {
    for host in HOSTS {
        site.until(host, "/villein kv list");
        assert_eq!(site.on(host, "/villein kv list"), expected);
    }
    site.until("web1", "/villein voters | tail -n 1 | grep 'tolerates 1 failure'");
}

#[test]
fn cluster_is_restored_from_its_backup_and_from_images() {
    if !can_boot() {
        return;
    }
    let site = &provisioned::boot("backup", &HOSTS, &Vec::new());
    provisioned::initialize(site, &HOSTS);
    site.on("web1", "/villein kv put before 1");
    follow(site, "Back up");
    site.on("web1", "/villein kv put lost 1");

    site.on_all(&HOSTS, "systemctl stop villein; rm -r /var/lib/villein/* /etc/villein/*");

    follow(site, "Restore from the backup");
    assert_keys(site, "before\n");

    // Only the last image has all keys.
    for host in HOSTS {
        site.on(host, &format!("/villein kv put {host} 1"));
        site.until(
            host,
            &format!("/villein kv export -log=/var/lib/villein/snapshot.store/log | grep {host}"),
        );
        site.until(host, "rm -rf /root/image; cp -a /var/lib/villein /root/image");
    }
    site.on("web1", "/villein kv put lost 1");
    site.on_all(
        &HOSTS,
        "systemctl stop villein; rm -r /var/lib/villein/*; cp -a /root/image/. /var/lib/villein",
    );
    follow(site, "Restore from images of whole machines");
    assert_keys(site, "before\nweb1\nweb2\nweb3\n");
}
