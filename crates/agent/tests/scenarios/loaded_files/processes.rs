//! The agent sees the processes of its load balancer, and the entry has no `loaded`.

use super::{Site, url};
use crate::lab::proxy::Proxy;
use crate::voters::{assert_has, seconds};
use serde_json::json;
use villein_core::time::Instant;
use villein_model::io::processes::Gap;

fn site() -> Site {
    Site::with(&json!({}), Proxy { running: Some(String::new()), is_visible: true, ..Proxy::default() })
}

#[test]
fn drain_waits_while_the_program_is_loading() {
    let mut site = site();
    site.proxy().load_time = seconds(50);
    site.proxy().steps.clear();
    site.begin_drain(false);
    site.pass(45);
    assert_has(&site.blockers(), "/lb.cfg is being updated");

    site.pass(5);
    assert_eq!((site.blockers(), site.codes()), (String::new(), String::new()));
    assert!(site.runs_file() && !site.file().contains("server"));
    assert_eq!(site.proxy().count("reload"), 1);
}

#[test]
fn rejected_template_is_restored_and_rarely_retried() {
    let mut site = site();
    let good = site.file();
    site.edit_template("REJECT");
    site.pass(3);
    assert_eq!((site.file(), site.codes().as_str()), (good, "bad file-failing"));

    site.proxy().steps.clear();
    assert_has(&site.drain(), "the program has rejected the file");
    site.pass(14 * 60);
    assert_eq!(site.proxy().count("reload"), 0);
    assert_has(&site.problems(), "read why in its log");
    site.pass(7 * 60);
    assert_eq!(site.proxy().count("reload"), 2, "one attempt, and its rollback");
}

#[test]
fn program_that_stops_during_a_drain_condemns_no_template() {
    let mut site = site();
    site.proxy().load_time = seconds(3);
    site.begin_drain(false);
    site.pass(1);
    site.proxy().running = None;
    site.proxy().loading = None;
    site.pass(6);
    assert_eq!((site.blockers(), site.codes()), (String::new(), String::new()));
    assert!(!site.file().contains("server"));
}

#[test]
fn vanished_program_is_a_warning_after_a_while_unless_the_host_is_drained() {
    let mut site = site();
    site.proxy().running = None;
    site.pass(14);
    assert_eq!(site.codes(), "");
    site.pass(15);
    assert_eq!(site.codes(), "odd file-not-loaded");
    assert_has(&site.problems(), "the program is not running");

    site.restart_agent();
    site.pass(15);
    assert_eq!(site.codes(), "odd file-not-loaded", "it has run since the boot");
    assert_eq!((site.drain(), site.codes()), (String::new(), String::new()));

    site.begin_drain(true);
    site.start_proxy();
    site.pass(11);
    assert_eq!(site.codes(), "");
}

#[test]
fn program_that_was_never_seen_is_no_problem() {
    let mut site = Site::with(&json!({}), Proxy { is_visible: true, ..Proxy::default() });
    site.pass(100);
    assert_eq!((site.drain(), site.codes()), (String::new(), String::new()));
}

#[test]
fn restart_keeps_a_rejected_template_from_a_stopped_program_also_in_a_container() {
    for gap in [None, Some(Gap::HiddenProcesses)] {
        let proxy = Proxy { running: Some(String::new()), is_visible: true, gap, ..Proxy::default() };
        let mut site = Site::with(&json!({}), proxy);
        let good = site.file();
        site.edit_template("REJECT");
        site.pass(3);

        site.proxy().running = None;
        site.restart_agent();
        site.pass(30);
        assert_eq!(site.file(), good, "{gap:?}");
        assert_has(&site.problems(), "has failed to load this template before");
    }
}

#[test]
fn agent_that_has_lost_the_sight_of_processes_reports_no_stop() {
    let mut site = site();
    site.proxy().gap = Some(Gap::HiddenProcesses);
    site.proxy().is_visible = false;
    site.restart_agent();
    site.pass(30);
    assert_eq!((site.codes(), site.drain()), (String::new(), String::new()));
    assert!(site.runs_file());
}

#[test]
fn worker_that_the_agent_may_not_inspect_delays_no_drain() {
    let mut site = site();
    site.proxy().load_time = seconds(3);
    site.begin_drain(false);
    site.pass(1);
    site.proxy().gap = Some(Gap::NoPermission);
    site.proxy().is_visible = false;
    site.pass(5);
    assert_eq!((site.blockers(), site.codes()), (String::new(), String::new()));
    assert!(site.runs_file() && !site.file().contains("server"));
}

#[test]
fn first_update_after_a_restart_shows_what_it_waits_for() {
    let mut site = site();
    site.proxy().load_time = seconds(50);
    site.begin_drain(false);
    site.pass(1);
    site.restart_agent();
    site.pass(20);
    assert_has(&site.blockers(), "/lb.cfg is being updated");
}

#[test]
fn process_that_replaces_the_program_and_ignores_reloads_confirms_no_drain() {
    let mut site = site();
    (site.proxy().restarts, site.proxy().busy_until) = (1, Instant::NEVER);

    site.begin_drain(false);
    site.pass(30);
    assert_has(&site.blockers(), "has a leftover process");

    site.restart_agent();
    site.pass(30);
    assert_has(&site.blockers(), "has a leftover process");

    // The next process is out of the command's reach too.
    site.proxy().restarts = 2;
    site.pass(30);
    assert_has(&site.blockers(), "has a leftover process");

    (site.proxy().restarts, site.proxy().busy_until) = (3, Instant::ORIGIN);
    site.start_proxy();
    site.pass(30);
    assert_eq!((site.blockers(), site.codes()), (String::new(), String::new()));
}

#[test]
fn loaded_ends_the_report_of_a_command_that_has_begun_to_use_the_runtime_api() {
    let mut site = site();
    (site.proxy().restarts, site.proxy().busy_until) = (1, Instant::NEVER);
    site.begin_drain(false);
    site.pass(30);
    assert_has(&site.blockers(), "has a leftover process");

    site.config["files"][0]["loaded"] = url()["loaded"].clone();
    site.reload_agent();
    // The runtime API changes what the program runs, but none of its processes.
    for _ in 0..30 {
        site.pass(1);
        site.start_proxy();
    }

    assert_eq!((site.blockers(), site.codes()), (String::new(), String::new()));
}

#[test]
fn command_that_uses_the_runtime_api_is_trusted_also_after_a_restart_of_the_program() {
    let mut site = site();
    site.proxy().busy_until = Instant::NEVER;
    for restarts in [0, 1] {
        site.proxy().restarts = restarts;
        for is_off in [false, true] {
            site.begin_drain(is_off);
            site.pass(30);
            assert!(is_off || site.blockers().is_empty(), "after {restarts} restarts");
            assert_eq!(site.codes(), "");
        }
    }
}

#[test]
fn edit_is_reported_and_saved_also_across_a_restart() {
    for restarts in [false, true] {
        let mut site = site();
        let edited = site.file() + "mine";
        site.write("/lb.cfg", &edited);
        site.pass(11);
        assert_eq!((site.codes().as_str(), site.file()), ("odd file-contents", edited.clone()));

        if restarts {
            site.restart_agent();
        }
        assert_eq!(site.drain(), "");
        assert_eq!(site.cluster.hosts[site.at].file("/.lb.cfg.villein-edited"), edited);
        assert_has(&site.problems(), "an update has overwritten the edit");

        site.reload_agent();
        site.pass(2);
        assert_eq!(site.codes(), "");
    }
}

#[test]
fn edit_while_the_entry_was_removed_is_saved() {
    let mut site = site();
    let entries =
        std::mem::replace(&mut site.config["files"], json!([{"path": "/hosts", "format": "hosts"}]));
    site.restart_agent();
    site.write("/lb.cfg", "mine");

    site.config["files"] = entries;
    site.restart_agent();

    assert_has(&site.file(), "server n1");
    assert_eq!(site.cluster.hosts[site.at].file("/.lb.cfg.villein-edited"), "mine");
}

#[test]
fn edit_that_a_failed_update_restores_is_still_an_edit() {
    let mut site = site();
    let edited = site.file() + "mine";
    site.write("/lb.cfg", &edited);
    site.edit_template("REJECT");
    site.pass(10);
    assert_eq!(site.file(), edited);
    let copy = site.cluster.hosts[site.at].files.remove("/.lb.cfg.villein-edited");
    assert!(copy.is_some(), "the update has overwritten it");

    site.edit_template("sound");
    site.pass(10);

    assert!(site.file().ends_with("sound"));
    assert_eq!(site.cluster.hosts[site.at].file("/.lb.cfg.villein-edited"), edited);
}

#[test]
fn interrupted_update_is_no_edit_even_if_the_next_agent_cannot_render() {
    let has_sidecar = |site: &Site, kind: &str| {
        site.cluster.hosts[site.at].files.contains_key(&format!("/.lb.cfg.villein-{kind}"))
    };
    let mut site = site();
    site.proxy().load_time = seconds(5);
    site.begin_drain(false);
    site.pass(2);
    assert!(has_sidecar(&site, "old"), "the update is under way");

    site.proxy().load_time = seconds(0);
    let template = site.cluster.hosts[site.at].files.remove("/lb.j2").expect("it has one");
    site.restart_agent();
    site.pass(10);
    assert!(!has_sidecar(&site, "old"), "the update is complete");
    assert_eq!(site.codes(), "bad file-failing");

    site.cluster.hosts[site.at].files.insert("/lb.j2".to_owned(), template);
    site.begin_drain(true);
    site.pass(60);
    assert_eq!((site.codes().as_str(), has_sidecar(&site, "edited")), ("", false));
}

#[test]
fn own_changes_are_no_edits() {
    let mut site = site();
    site.edit_template("REJECT");
    site.pass(5);
    site.edit_template("sound");
    site.pass(5);
    site.restart_agent();
    assert_eq!(site.drain(), "");
    assert!(site.cluster.hosts[site.at].files.keys().all(|path| !path.contains("edited")));
}

#[test]
fn backend_is_probed_once_and_again_only_while_that_fails() {
    let mut site = site();
    site.config["services"][0]["address"] = "10.0.0.9".into();
    site.cluster.env.refusing.insert(("10.0.0.9".to_owned(), 80));
    site.write(
        "/lb.j2",
        "{% for host in services.web %}server {{ host.addr }}:{{ host.port }}\n{% endfor %}",
    );
    site.restart_agent();
    site.pass(20);
    assert_has(&site.problems(), "cannot reach");

    site.cluster.env.refusing.clear();
    site.cluster.hosts[site.at].ports.insert(80, "");
    site.pass(15);
    assert!(!site.problems().contains("cannot reach"));
    site.cluster.hosts[site.at].probed.clear();
    site.pass(600);
    assert_eq!(site.cluster.hosts[site.at].probed, []);
}
