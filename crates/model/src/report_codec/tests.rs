use super::*;
use crate::remedy;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::{option, sample};

fn entry(title: &str, name: &str, text: &str) -> Entry {
    Entry { title: title.to_owned(), name: name.to_owned(), text: text.to_owned() }
}

fn site(site: &str, host: Option<&str>, is_up: bool) -> SiteResult {
    SiteResult { request: SiteRequest { site: site.to_owned(), host: host.map(str::to_owned) }, is_up }
}

fn drain(target: &str, reason: &str) -> ExplainedDrain {
    ExplainedDrain { target: target.to_owned(), reason: DrainReason::new(reason.as_bytes()) }
}

fn any_details() -> impl Strategy<Value = ReportDetails> {
    let drains = (".{0,9}", "[a-z].{0,9}").prop_map(|(target, reason)| drain(&target, &reason));
    let sites = ("[a-z.-]{1,9}", option::of(".{0,9}"), any::<bool>())
        .prop_map(|(name, host, is_up)| site(&name, host.as_deref(), is_up));
    let job_checks = (".{0,9}", any::<u64>())
        .prop_map(|(label, millis)| JobCheck { label, every: Duration::from_millis(millis) });
    let descriptions = (sample::select(Section::ALL.to_vec()), ".{0,9}", ".{0,9}")
        .prop_map(|(section, name, text)| Description { section, name, text });

    let site_groups =
        ("[a-z]{1,9}", vec("[a-z.-]{1,9}", 0..4)).prop_map(|(check, sites)| SiteGroup { check, sites });
    let site_changes =
        (any::<u64>(), ".{0,9}").prop_map(|(age_seconds, text)| SiteChangeLine { age_seconds, text });
    let of_sites = (vec(sites, 0..4), vec(site_groups, 0..4), vec(site_changes, 0..4));

    (vec(drains, 0..4), of_sites, vec(job_checks, 0..4), any::<bool>(), vec(descriptions, 0..4)).prop_map(
        |(drains, (sites, site_groups, site_changes), job_checks, probes_backends, descriptions)| {
            ReportDetails {
                drains,
                sites,
                site_groups,
                site_changes,
                job_checks,
                probes_backends,
                descriptions,
            }
        },
    )
}

#[test]
fn details_have_their_released_form() {
    let describe = |section| Description { section, name: "a".to_owned(), text: "b".to_owned() };
    let details = ReportDetails {
        drains: vec![drain("", "new disk"), drain("web:blue", "v2")],
        sites: vec![site("www", None, true), site("www", Some("a:b"), false)],
        site_groups: Vec::new(),
        site_changes: Vec::new(),
        job_checks: vec![JobCheck { label: "backup".to_owned(), every: Duration::from_mins(1) }],
        probes_backends: false,
        descriptions: Section::ALL.map(describe).into(),
    };
    let entries = [
        entry("Drain reasons", "", "new disk"),
        entry("Drain reasons", "web:blue", "v2"),
        entry("Sites", "www", "up"),
        entry("Sites", "www:a:b", "down"),
        entry("Job checks", "backup", "60000"),
        entry("Checks", "a", "b"),
        entry("Services", "a", "b"),
        entry("Service checks", "a", "b"),
        entry("Files", "a", "b"),
        entry("Duties", "a", "b"),
    ];
    assert_eq!(details.clone().encode(), entries);
    assert_eq!(ReportDetails::decode(entries.into()), details);
}

#[test]
fn unknown_and_malformed_entries_are_skipped() {
    let long = "x".repeat(PROBLEM_TEXT + 1);
    let entries = vec![
        entry("Later", "www", "up"),
        entry("Sites", "www", "slow"),
        entry("Sites", &long, "up"),
        entry("Job checks", "a", "1m"),
        entry("Job checks", &long, "1"),
        entry("Drain reasons", "web", " \n"),
        entry("Drain reasons", &long, "v2"),
        entry("Sites", "shop", "up"),
    ];
    let expected = ReportDetails { sites: vec![site("shop", None, true)], ..ReportDetails::default() };
    assert_eq!(ReportDetails::decode(entries), expected);
}

#[test]
fn oversized_report_decodes_to_bounded_details() {
    let reason = "x".repeat(DrainReason::MAX + 1);
    let entries =
        [entry("Drain reasons", "a", &reason), entry("Sites", "a", "up"), entry("Job checks", "a", "1")];
    let details = ReportDetails::decode(entries.iter().cycle().take(4 * SITE_RESULTS).cloned().collect());

    assert_eq!(details.drains.len(), REPORT_PROBLEMS);
    assert_eq!(details.drain_reason("a").text().map(str::len), Some(DrainReason::MAX));
    assert_eq!(details.sites.len(), SITE_RESULTS);
    assert_eq!(details.job_checks.len(), REPORT_PROBLEMS);
}

#[test]
fn out_of_service_lines_have_their_released_form() {
    for (text, service, state, reason) in [
        ("drained 5 s ago; check disk fails", None, "drained 5 s ago; check disk fails", None),
        ("drained (reason: service db (reason: x))", None, "drained", Some("service db (reason: x)")),
        ("service web:a drained 1 s ago (reason: a; b)", Some("web:a"), "drained 1 s ago", Some("a; b")),
    ] {
        let line = OutOfServiceLine { service, state, reason };
        assert_eq!(line.encode(), text);
        assert_eq!(OutOfServiceLine::decode(text), line);
    }
}

#[test]
fn instance_line_keeps_the_semicolons_of_its_check() {
    let text = "port 80, unhealthy; its check fails: a; b";
    let line = InstanceLine { state: "port 80, unhealthy", check: Some("its check fails: a; b") };
    assert_eq!(line.encode(), text);
    assert_eq!(InstanceLine::decode(text), line);
}

#[test]
fn service_counts_have_their_released_form() {
    assert_eq!(ServiceCounts { healthy: 2, total: 3 }.encode(), "2/3 healthy");
    assert_eq!(ServiceCounts::decode(b"port 80, healthy"), None);
}

#[test]
fn info_failures_are_recognised_by_their_first_words() {
    for (line, expected) in [
        ("fails, last run 12:00:00: exit status 1", Some(InfoFailure::Check)),
        ("stays as it is: too few members", Some(InfoFailure::FileHeld)),
        ("not written 12:00:00: its check fails", Some(InfoFailure::FileNotWritten)),
        ("1 of 3 failures, last run 12:00:00: it fails", None),
    ] {
        assert_eq!(InfoFailure::decode(line), expected, "{line}");
    }
}

#[test]
fn finding_of_the_cluster_has_its_released_form() {
    let line = FindingLine { is_of_cluster: true, sentence: "no quorum" };
    assert_eq!(line.encode(), "cluster: no quorum");
    assert_eq!(FindingLine::decode("cluster: no quorum"), line);
}

#[test]
fn only_remedies_without_advice_are_hints() {
    let is_hint = |remedy: remedy::Remedy| is_why_hint(remedy.to_string().as_bytes());
    assert!(is_hint(remedy::failure_history("web1")));
    assert!(is_hint(remedy::move_history("vip")));
    assert!(!is_hint(remedy::flapping_duty("vip")));
}

proptest! {
    #[test]
    fn details_round_trip_through_bytes(details in any_details()) {
        let bytes = postcard::to_vec(&details.clone().encode()).expect("a vector has room");
        let entries = postcard::from_bytes(&bytes).expect("they are entries");
        prop_assert_eq!(ReportDetails::decode(entries), details);
    }

    #[test]
    fn service_counts_round_trip(healthy: u32, total: u32) {
        let counts = ServiceCounts { healthy, total };
        prop_assert_eq!(ServiceCounts::decode(counts.encode().as_bytes()), Some(counts));
    }

    #[test]
    fn out_of_service_line_round_trips(service in option::of("[a-z:]{1,9}"), reason in option::of(r"(service | \(reason: |\)|.){1,6}")) {
        let line = OutOfServiceLine { service: service.as_deref(), state: "drained 5 s ago", reason: reason.as_deref() };
        let text = line.encode();
        prop_assert_eq!(OutOfServiceLine::decode(&text), line);
    }

    #[test]
    fn decoding_a_line_loses_no_text(text in r"(service |cluster: |drained| \(reason: |\)|; | |.){0,12}") {
        prop_assert_eq!(&OutOfServiceLine::decode(&text).encode(), &text);
        prop_assert_eq!(&FindingLine::decode(&text).encode(), &text);
        prop_assert_eq!(&InstanceLine::decode(&text).encode(), &text);
    }
}
