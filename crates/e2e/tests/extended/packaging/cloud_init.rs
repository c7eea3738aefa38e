//! The script of the example's user data on a booted host, with the real package.

use super::first_boot::{REPOSITORY_PORT, hold_lock, minimal_debian, serve_repository};
use crate::harness::booted::{OWN_USR, can_boot};
use crate::harness::site::Site;
use crate::harness::{has_distribution, has_programs, target};

const USER_DATA: &str = include_str!("../../../../dist/examples/cloud-init.yaml");
const GUIDE: &str = include_str!("../../../../../docs/guides/provisioning.md");
const EXAMPLE_SERVER: &str = "https://packages.example.com";

#[test]
fn user_data_after_a_refused_download_and_a_held_lock_starts_the_agent() {
    if !can_boot() || !has_distribution() || !has_programs(&["busybox", "curl"]) {
        return;
    }
    let packages = format!("--volume={}:/dist:ro", target().join("dist").display());
    let site = &Site::boot_bare("cloud", &[OWN_USR, &packages], vec![("new", minimal_debian())]);
    serve_repository(site, "new");
    site.on("new", "cp /dist/villein_*.deb /repository/villein.deb");
    hold_lock(site, "new");

    let (_, script) = USER_DATA.split_once("runcmd:\n  - |\n").expect("it has one script");
    assert!(script.contains(EXAMPLE_SERVER), "{script}");
    site.host("new")
        .put("/runcmd", &script.replace(EXAMPLE_SERVER, &format!("http://127.0.0.1:{REPOSITORY_PORT}")));
    let log = site.on("new", "sh /runcmd 2>&1");

    assert!(log.contains("curl: (7)"), "the first download is refused: {log}");
    site.until("new", "villein members -status=alive | grep '^new '");
}

#[test]
fn user_data_without_the_key_starts_no_agent_until_the_key_arrives() {
    if !can_boot() || !has_distribution() {
        return;
    }
    let packages = format!("--volume={}:/dist:ro", target().join("dist").display());
    let site = &Site::boot_bare("keyless", &[OWN_USR, &packages], vec![("new", minimal_debian())]);

    let (_, content) = USER_DATA.split_once("content: |\n").expect("it writes the settings");
    let lines = content.lines().take_while(|line| !line.is_empty());
    let settings: String = lines.filter(|line| !line.contains("encrypt_key")).collect();
    site.host("new").put("/etc/villein/cluster.json", &settings.replace("10.0.0.", &site.subnet()));

    let drop_in: Vec<_> = USER_DATA.lines().filter_map(|line| line.strip_prefix("#      ")).collect();
    site.on("new", "mkdir /etc/systemd/system/villein.service.d");
    site.host("new").put("/etc/systemd/system/villein.service.d/key.conf", &drop_in.join("\n"));
    site.on("new", "apt-get install --yes /dist/villein_*.deb");
    assert_eq!(site.host("new").setting("ActiveState"), "inactive");

    let commands = GUIDE.lines().filter_map(|line| line.strip_prefix("$ "));
    for command in commands.filter(|command| command.contains("key.json")) {
        site.on("new", &command.replace("ssh web1", "sh -c").replace("sudo ", ""));
    }
    site.on("new", "villein info | grep 'encrypted = true'");
}
