use crate::problem::testing::{examples, report, reworded};
use std::collections::BTreeSet;

use super::*;
use crate::peer::{HostReport, PeerMessage};
use proptest::prelude::*;

fn example(code: Code) -> Problem {
    examples().into_iter().find(|problem| problem.code == code).expect("each code has one")
}

fn released(kind: &str, subject: &str, what: &str) -> ReleasedProblem {
    let [kind, subject, what, why, remedy] = [kind, subject, what, "", ""].map(str::to_owned);
    ReleasedProblem { severity: Severity::Warning, kind, subject, what, why, remedy, age: Age::Unknown }
}

#[test]
fn rewording_changes_no_folding_and_no_alert_id() {
    let before = examples();
    let after: Vec<Problem> = before.iter().map(reworded).collect();

    let ids = |all: &[Problem]| all.iter().map(|problem| problem.alert_id(b"a")).collect::<Vec<_>>();
    assert_eq!(ids(&before), ids(&after));

    let host = [Text::from("a")];
    let effects = |all: &[Problem]| {
        let pairs = all.iter().flat_map(|cause| all.iter().map(move |effect| [cause, effect]));
        pairs
            .map(|pair| Causes::new(pair.into_iter().map(|problem| (&host[..], problem))).roots()[1])
            .collect::<Vec<_>>()
    };
    let expected = effects(&before);
    assert!(expected.contains(&Some(0)));
    assert_eq!(effects(&after), expected);

    let groups = |all: &[Problem]| {
        let placed =
            all.iter().flat_map(|problem| ["a", "b"].map(|host| (Text::from(host), problem.clone())));
        folded(placed.collect()).into_iter().map(|(hosts, problem)| (hosts, problem.code)).collect::<Vec<_>>()
    };
    assert_eq!(groups(&before), groups(&after));
}

#[test]
fn reworded_report_has_the_words_that_release_0_6_compares() {
    let problems = [Code::FileKeysUnreadable, Code::StoreUnreachable].map(|code| reworded(&example(code)));
    let bytes = report(problems.into());
    let Some(PeerMessage::Reported(seen)) = PeerMessage::decode(&bytes) else { panic!("it is no report") };
    assert_eq!(seen.problems[0].remedy, "see 'villein voters'");
    assert_eq!(seen.problems[1].what, "unable to use the store");
}

#[test]
fn table_is_consistent() {
    let codes: BTreeSet<&str> = Code::all().map(|code| code.row().code).collect();
    assert_eq!(codes.len(), Code::all().count());

    for code in Code::all() {
        let row = code.row();
        assert!(row.code.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-'), "{code:?}");

        // A chain without a cycle has each code at most once.
        let mut causes = BTreeSet::from([code]);
        for _ in Code::all() {
            causes = causes.iter().flat_map(|code| code.row().causes).map(|cause| cause.code()).collect();
        }
        assert!(causes.is_empty(), "{code:?} leads to a cycle");
    }

    let faults = examples().into_iter().filter(Problem::is_fault).count();
    assert!(
        faults <= crate::limits::ALERTS_MAX - crate::limits::ALERTS_WITH_MOVES,
        "each may need a shared alert"
    );
}

#[test]
fn texts_of_earlier_releases_get_their_codes() {
    for (kind, subject, what, code, name) in [
        ("service", "service web:1", "failing", "instance-failing", "web:1"),
        ("service", "service web", "flapping", "instance-flapping", "web"),
        ("service", "container web", "is in a crash loop: it was restarted", "container-crash-loop", "web"),
        ("settings", "container web", "is not announced", "instance-rejected", "container web"),
        ("file", "/etc/hosts", "not updated", "file-too-few-members", "/etc/hosts"),
        ("file", "", "/etc/hosts skips a member", "file-contents", ""),
        ("key", "", "sealed against web, and the compromised key still works", "key-compromised", ""),
        ("store", "the store", "lags by more than 5 s on b", "replica-lagging", ""),
        ("overload", "", "agent stalled for 12 s, most recently", "agent-stalled", ""),
        ("settings", "something", "is odd", "other", "something"),
    ] {
        let problem = released(kind, subject, what).decode(None);
        assert_eq!((problem.code_text(), &*problem.name), (code, name));
        assert_eq!((problem.kind(), &*problem.subject(), &*problem.text()), (kind, subject, what));
    }
}

#[test]
fn unambiguous_alert_id_is_that_of_release_0_6() {
    for (kind, subject, what, words) in [
        ("failed", "", "failed", "failed"),
        ("overload", "", "agent stalled for 12 s, most recently", "agent stalled for  s, most recently"),
        ("voters", "", "no store yet", "no store yet"),
        ("contact", "", "reaches no other member", ""),
        ("service", "service web", "failing", ""),
        ("standby", "www", "no standby", ""),
    ] {
        let problem = released(kind, subject, what).decode(None);
        let expected = AlertId::of(&[kind, subject, "a", words].map(str::as_bytes));
        assert_eq!(problem.alert_id(b"a"), expected, "{what}");
    }
}

#[test]
fn code_of_a_later_release_is_passed_on() {
    let coding = Coding { code: "fan-broken".to_owned(), ..Coding::default() };
    let problem = released("fan", "fan 2", "is broken").decode(Some(coding));
    assert_eq!(
        (problem.code_text(), problem.kind(), &*problem.sentence()),
        ("fan-broken", "fan", "fan 2 is broken")
    );
}

#[test]
fn effects_point_to_the_deepest_cause() {
    let all = [
        ("a", example(Code::QuorumLost)),
        ("a", example(Code::StoreStopped)),
        ("a", example(Code::DutyNoLeader)),
        ("b", example(Code::StoreUnreachable)),
        ("b", example(Code::FileKeysUnreadable)),
        ("c", example(Code::FileKeysUnreadable)),
        ("a", example(Code::DutyNoLeader).elected(true)),
    ]
    .map(|(host, problem)| ([Text::from(host)], problem));
    let causes =
        |first: usize| Causes::new(all[first..].iter().map(|(hosts, problem)| (&hosts[..], problem))).roots();
    assert_eq!(causes(0), [None, Some(0), Some(0), Some(0), Some(0), Some(0), None]);
    assert_eq!(causes(1), [None, None, Some(0), Some(0), Some(0), None]);
    assert_eq!(causes(2), [None, None, Some(1), None, None]);
}

/// Whether the first problem, on the host `a`, explains the second one on this host.
fn explains(cause: &Problem, effect: &Problem, host: &str) -> bool {
    let hosts = [Text::from("a"), Text::from(host)];
    Causes::new([(&hosts[..1], cause), (&hosts[1..], effect)].into_iter()).roots()[1] == Some(0)
}

#[test]
fn each_cause_of_the_table_explains_only_its_own_host_and_subject() {
    use super::row::Cause::{Anywhere, SameHost, SameHostAndDuty, SameSubject};

    for code in Code::all() {
        for rule in code.row().causes {
            let effect = Problem { site_duty: Some("web".to_owned()), ..example(code) };
            let cause = Problem { severity: Severity::Critical, ..example(rule.code()) };
            let of_other_subject = Problem { name: "backup".to_owned(), ..cause.clone() };
            let accepted = Problem { severity: Severity::Info, is_accepted: true, ..cause.clone() };

            let (spans_hosts, spans_subjects) = match rule {
                Anywhere(_) => (true, true),
                SameHost(_) => (false, true),
                SameSubject(_) => (true, false),
                SameHostAndDuty(_) => (false, false),
            };
            assert!(explains(&cause, &effect, "a"), "{code:?} {rule:?}");
            assert_eq!(explains(&cause, &effect, "b"), spans_hosts, "{code:?} {rule:?}");
            assert_eq!(explains(&of_other_subject, &effect, "a"), spans_subjects, "{code:?} {rule:?}");
            assert!(!explains(&accepted, &effect, "a"), "{code:?} {rule:?}");
        }
    }
}

#[test]
fn cause_with_a_named_subject_is_never_matched_by_its_host_alone() {
    use super::row::Cause::{Anywhere, SameHost};

    for rule in Code::all().flat_map(|code| code.row().causes) {
        if let Anywhere(cause) | SameHost(cause) = rule {
            assert!(matches!(cause.row().subject, Subject::Host | Subject::Part(_)), "{rule:?}");
        }
    }
}

#[test]
fn entry_accepts_only_its_own_warning() {
    for (entry, mut problem, is_accepted) in [
        ("duty-no-standby", example(Code::DutyNoStandby), true),
        ("duty-no-standby:web", example(Code::DutyNoStandby), true),
        ("duty-no-standby:db", example(Code::DutyNoStandby), false),
        ("duty-flapping", example(Code::DutyNoStandby), false),
        ("clock-skew:a", example(Code::ClockSkew), true),
        ("clock-skew:b", example(Code::ClockSkew), false),
        ("instance-failing:web", example(Code::InstanceFailing).of("web:1"), true),
        ("instance-failing:web:2", example(Code::InstanceFailing).of("web:1"), false),
        ("file-slow:hosts", example(Code::FileSlow).of("/etc/hosts"), true),
        ("store-full", example(Code::StoreFull).with_severity(Severity::Critical), false),
    ] {
        problem.accept(&[Acceptance::parse(entry).expect("it is valid")], b"a");
        assert_eq!(problem.is_fault(), !is_accepted, "{entry}");
    }
}

#[test]
fn invalid_entry_names_its_remedy() {
    for (entry, part) in [
        ("host-failed", "is critical"),
        ("duty-no-standy", "did you mean \"duty-no-standby\""),
        ("", "'villein doctor'"),
        ("clock-skew:*", "not a pattern"),
        ("clock-skew:", "remove the colon"),
    ] {
        let error = Acceptance::parse(entry).expect_err("it is invalid");
        assert!(error.contains(part), "{error}");
    }
}

proptest! {
    #[test]
    fn entry_survives_a_report(subject in "\\PC{0,12}") {
        if let Ok(entry) = Acceptance::parse(&format!("clock-skew:{subject}")) {
            prop_assert_eq!(Acceptance::parse(&entry.to_string()), Ok(entry));
        }
    }

    #[test]
    fn damaged_trailer_loses_no_problem(index: prop::sample::Index, byte: u8) {
        let problems = [Code::HostAlone, Code::StoreUnreachable].map(|code| Problem::new(code, "text", Remedy::NONE));
        let mut bytes = report(problems.into());
        let message_length = PeerMessage::decode(&bytes).expect("it is a report").encode().len();
        *index.get_mut(&mut bytes[message_length..]) = byte;
        prop_assert_eq!(HostReport::decode(&bytes).map(|report| report.problems.len()), Some(2));
    }
}
