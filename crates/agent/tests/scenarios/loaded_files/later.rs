//! What the agent finds out about a file between its changes.

use super::{Site, url};
use crate::voters::{assert_has, seconds};
use serde_json::json;

const STRANGE: &str = "answer villein-0123456789abcdef\nserver n1\n";

#[test]
fn healthy_program_is_asked_every_minute_and_checked_every_hour() {
    let mut site = Site::new(&url());
    site.pass(100);
    site.proxy().steps.clear();
    site.pass(2 * 3600);
    assert_eq!(["ask", "check", "reload"].map(|step| site.proxy().count(step)), [160, 2, 0]);
}

#[test]
fn program_with_another_revision_is_reloaded_without_a_problem() {
    let mut site = Site::new(&url());
    for _ in 0..2 {
        site.proxy().running = Some(STRANGE.to_owned());
        site.proxy().steps.clear();
        site.pass(50);
        assert!(site.runs_file());
        assert_eq!((site.codes().as_str(), site.proxy().count("reload")), ("", 1));
    }
}

#[test]
fn reload_that_does_not_help_is_not_repeated_and_blocks_drains() {
    let mut site = Site::new(&url());
    assert_eq!(site.drain(), "");
    site.proxy().running = Some(STRANGE.to_owned());
    site.proxy().is_deaf = true;
    site.proxy().steps.clear();
    site.pass(600);
    assert_eq!((site.codes().as_str(), site.proxy().count("reload")), ("bad file-not-loaded", 1));
    assert_has(&site.blockers(), "/lb.cfg is not loaded: the program answers with another revision");

    site.start_proxy();
    assert_eq!((site.blockers(), site.codes()), (String::new(), String::new()));
}

#[test]
fn stopped_program_that_starts_with_another_file_blocks_drains_from_its_first_answer() {
    let mut site = Site::new(&url());
    site.proxy().running = None;
    site.pass(60);
    assert_eq!(site.drain(), "");

    site.proxy().running = Some(STRANGE.to_owned());
    site.proxy().is_deaf = true;
    site.proxy().steps.clear();
    while site.proxy().count("ask") == 0 {
        site.cluster.pass(seconds(1) / 10);
    }
    site.cluster.pass(seconds(1) / 10);

    assert_has(&site.blockers(), "/lb.cfg is not loaded");
}

#[test]
fn restarted_agent_confirms_no_drain_before_it_has_asked() {
    let mut site = Site::new(&url());
    assert_eq!(site.drain(), "");
    site.proxy().running = Some(STRANGE.to_owned());
    site.proxy().is_deaf = true;
    site.restart_agent();
    assert_has(&site.blockers(), "/lb.cfg is being updated");
    site.pass(15);
    assert_has(&site.blockers(), "/lb.cfg is not loaded");
}

#[test]
fn outdated_program_delays_only_drains_that_its_revision_may_not_reflect() {
    for is_known in [true, false] {
        let mut site = Site::new(&json!({"loaded": "ask-lb", "service": "db"}));
        site.write("/lb.j2", "answer {{ revision }}\n{{ members }}");
        // A signal would hold this template back, because it loses the service.
        site.restart_agent();
        site.pass(5);
        let earlier = site.file();
        site.write("/lb.j2", "answer {{ revision }}\n{{ members }} more");
        site.reload_agent();
        site.pass(5);

        site.proxy().running = Some(if is_known { earlier } else { STRANGE.to_owned() });
        site.proxy().is_deaf = true;
        site.pass(80);
        assert_eq!(site.codes(), "bad file-not-loaded");
        assert_eq!(site.drain().is_empty(), is_known);
    }
}

#[test]
fn edited_file_is_reported_and_never_reloaded() {
    let mut site = Site::new(&url());
    site.write("/lb.cfg", &(site.file() + "mine"));
    site.proxy().steps.clear();
    site.pass(100);
    assert_eq!(site.codes(), "odd file-contents");

    site.proxy().running = Some(STRANGE.to_owned());
    site.pass(100);
    assert_has(&site.problems(), "move the edit into the template");
    assert_eq!(site.proxy().count("reload"), 0);
}

#[test]
fn idle_program_that_freezes_is_reported_and_not_reloaded() {
    let mut site = Site::new(&url());
    site.proxy().is_frozen = true;
    site.proxy().steps.clear();
    site.pass(60);
    assert_has(&site.problems(), "not loaded");
    assert_has(&site.problems(), "the program is frozen");

    site.proxy().is_frozen = false;
    site.pass(50);
    assert_eq!((site.codes().as_str(), site.proxy().count("reload")), ("", 0));
}

#[test]
fn entry_without_reload_only_reports() {
    let mut site = Site::new(&json!({"loaded": "ask-lb", "reload": ""}));
    site.start_proxy();
    assert_ne!(site.drain(), "");
    site.pass(20);
    assert!(!site.file().contains("server"), "nothing is rolled back");
    assert_eq!(site.codes(), "bad file-not-loaded");

    site.start_proxy();
    assert_eq!((site.blockers(), site.codes()), (String::new(), String::new()));
    assert_eq!(site.proxy().count("reload"), 0);
}

#[test]
fn file_that_would_stop_the_next_start_is_a_warning_until_it_is_repaired() {
    let mut site = Site::new(&url());
    site.pass(100);
    let good = site.file();
    site.write("/lb.cfg", &format!("{good}INVALID"));
    site.pass(3600);
    assert_eq!(site.codes(), "odd file-check-failing");
    assert_has(&site.problems(), "would stop the next start");

    site.write("/lb.cfg", &good);
    site.pass(61);
    assert_eq!(site.codes(), "");
}
