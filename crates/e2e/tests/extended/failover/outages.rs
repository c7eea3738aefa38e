//! Every mistake and fault that follows from a site's files and processes; see [`outages`](crate::harness::outages).
//!
//! `VILLEIN_OUTAGE_CASES` selects the cases whose names contain one of its texts, which `|` separates, also outside the sample.
//! `VILLEIN_OUTAGE_BINARY` names an earlier release, whose silent cases are only counted. `target/tmp/outages-KIND.txt` gets the
//! outcome of each case.

use crate::harness::outages::rollout::Ending;
use crate::harness::outages::{Lab, Outcome};
use crate::support::Program;
use std::io::Write;
use std::{env, fs, io};

/// Sites of one test. Three tests run at a time, and two cores cannot keep many more sites responsive.
const SITES: usize = 4;

fn assert_no_silent_outage(kind: &str) {
    let other_binary = env::var("VILLEIN_OUTAGE_BINARY").ok();
    let binary = other_binary.as_deref().unwrap_or(Program::Villein.path());
    let Some(lab) = Lab::new(binary, other_binary.is_none()) else { return };

    let selection = env::var("VILLEIN_OUTAGE_CASES").ok();
    let mut cases = lab.cases();
    cases.retain(|case| {
        let name = case.to_string();
        let is_selected = |texts: &String| texts.split('|').any(|text| name.contains(text));
        name.starts_with(kind) && selection.as_ref().map_or(case.is_in_sample, is_selected)
    });
    let outcomes = lab.run(&cases, SITES);

    let lines = |is_wanted: fn(&Outcome) -> bool| -> Vec<String> {
        let all = cases.iter().zip(&outcomes).filter(|(_, outcome)| is_wanted(outcome));
        all.map(|(case, outcome)| format!("{case}: {outcome}\n")).collect()
    };
    let path = format!("{}/outages-{kind}.txt", env!("CARGO_TARGET_TMPDIR"));
    fs::write(path, lines(|_| true).concat()).expect("the target directory is writable");

    let failed = lines(|outcome| matches!(outcome, Outcome::Silent(_) | Outcome::Broken));
    let backstop = lines(|outcome| matches!(outcome, Outcome::Backstop(_)));
    let outages = lines(|outcome| !matches!(outcome, Outcome::Harmless(_))).len();
    let summary = format!(
        "{kind}: {} cases, {outages} outages, {} silent or broken, {} reported only by the backstop\n{}",
        cases.len(),
        failed.len(),
        backstop.len(),
        backstop.concat()
    );
    // This bypasses the runner's capture, which hides the output of a test that passes.
    io::stderr().write_all(summary.as_bytes()).expect("stderr is open");

    if other_binary.is_none() {
        assert!(failed.is_empty(), "{}", failed.concat());
        assert!(selection.is_some() || lab.has_notified(), "no case has waited for its notification");
    }
}

#[test]
fn mistake_in_a_setting_causes_no_silent_outage() {
    assert_no_silent_outage("setting");
}

#[test]
fn mistake_in_the_template_causes_no_silent_outage() {
    assert_no_silent_outage("template");
}

#[test]
fn killed_or_frozen_process_causes_no_silent_outage() {
    assert_no_silent_outage("process");
}

#[test]
fn damaged_file_causes_no_silent_outage() {
    assert_no_silent_outage("file");
}

#[test]
fn program_that_does_not_load_its_file_causes_no_silent_outage() {
    assert_no_silent_outage("program");
}

#[test]
fn mistake_that_villein_reload_applies_host_by_host_spares_the_site() {
    let Some(lab) = Lab::new(Program::Villein.path(), true) else { return };
    let mut cases = lab.cases();
    if let Ok(texts) = env::var("VILLEIN_OUTAGE_CASES") {
        cases.retain(|case| texts.split('|').any(|text| case.to_string().contains(text)));
    }
    let rollouts = lab.roll_out(&cases, SITES);

    let lines: Vec<String> = rollouts.iter().map(|rollout| format!("{rollout}\n")).collect();
    let path = format!("{}/outages-reload.txt", env!("CARGO_TARGET_TMPDIR"));
    fs::write(path, lines.concat()).expect("the target directory is writable");

    let endings = [Ending::Refused, Ending::TakenBack, Ending::Reported, Ending::Harmless, Ending::Silent];
    let counts = endings.map(|ending| (ending, rollouts.iter().filter(|one| one.ending == ending).count()));
    let lossy: Vec<&str> = rollouts.iter().filter(|one| one.lost > 0).map(|one| &*one.name).collect();
    let summary = format!("reload: {counts:?}; requests were lost in {lossy:?}\n");
    io::stderr().write_all(summary.as_bytes()).expect("stderr is open");

    let broken: Vec<_> = rollouts.iter().filter(|rollout| !rollout.holds()).collect();
    assert!(broken.is_empty(), "{broken:#?}");
}

/// The other tests of this file keep the machine busy meanwhile.
#[test]
fn ordinary_edits_of_the_template_are_never_taken_back() {
    let Some(lab) = Lab::new(Program::Villein.path(), true) else { return };
    lab.roll_out_edits(&[
        ("timeout server 5s", "timeout server 30s"),
        ("balance roundrobin", "balance roundrobin\n    option httpchk GET /health"),
        ("mode http", "mode http\n    option forwardfor"),
        ("frontend web", "listen stats\n    bind 127.0.0.1:8404\n    stats enable\nfrontend web"),
        ("monitor-uri", "http-response set-header Strict-Transport-Security max-age=60\n    monitor-uri"),
        ("balance roundrobin", "balance leastconn"),
        ("maxconn 100", "maxconn 200"),
    ]);
}
