use super::delivery::Delivery;
use super::matching::Matching;
use super::message::{self, Length};
use super::{news, trial};
use crate::cx::testing::TestCx;
use crate::problems::causes::assessment::Finding;
use serde_json::Value;
use villein_config::Settings;
use villein_model::alerts::{Alert, AlertId, Ledger, News};
use villein_model::io::ChildStatus;
use villein_model::limits::{ALERT_TEXT, ALERTS};
use villein_model::problem::{Code, Problem};
use villein_model::remedy::Remedy;

struct Notifier {
    test: TestCx,
    ledger: Ledger,
}

impl Notifier {
    fn new() -> Notifier {
        Notifier {
            test: TestCx::new(Settings::of_json(r#"{"event_handlers": ["problem=notify"]}"#)),
            ledger: Ledger::default(),
        }
    }

    /// Enters what is new among these findings, and returns its IDs.
    fn enter(&mut self, findings: &[Finding]) -> Vec<AlertId> {
        let matching = Matching::new(findings, &self.ledger);
        let all = news::of_findings(findings, &matching, &mut self.ledger, &self.test.cx());
        let ids = all.iter().map(|(id, _)| *id).collect();
        for (id, alert) in all {
            self.ledger.put(id, alert);
        }
        ids
    }

    /// Makes one attempt. Returns the alerts that the receiver has taken, and the number of all messages.
    fn deliver(&mut self, rotation: usize, takes: fn(&str) -> bool) -> (Vec<Value>, usize) {
        let approved =
            self.ledger.unsent(1).map(|(id, alert)| News { id, sequence: alert.sequence }).collect();
        let mut delivery = Delivery::begin(approved, rotation, &self.ledger, &mut self.test.cx());

        let mut taken = Vec::new();
        let mut messages = 0;
        while let Some((id, spawn)) = self.test.spawned().pop() {
            self.test.out.clear();
            messages += 1;
            let body = String::from_utf8_lossy(&spawn.stdin);
            if takes(&body) {
                let body: Value = serde_json::from_str(&body).expect("it is JSON");
                taken.extend(body["alerts"].as_array().expect("it has some").clone());
            }
            let status = ChildStatus::Exited((!takes(&body)).into());
            delivery.on_child(id, &status, b"", &mut self.ledger, &mut self.test.cx());
        }
        assert!(delivery.is_over());
        (taken, messages)
    }
}

fn finding(host: &str, problem: Problem) -> Finding {
    Finding { host: host.into(), problem, cause: None, explanation: None }
}

fn failed_hosts(count: usize) -> Vec<Finding> {
    (0..count)
        .map(|at| finding(&format!("web{at}"), Problem::new(Code::HostFailed, "failed", Remedy::NONE)))
        .collect()
}

fn outage(service: &str) -> Finding {
    finding("", Problem::new(Code::ServiceDown, "no healthy instance", Remedy::NONE).of(service))
}

fn sealed(against: &str) -> Finding {
    let what = format!("sealed against {against}, and the compromised key still works");
    finding("a", Problem::new(Code::KeyCompromised, &what, Remedy::NONE))
}

#[test]
fn full_ledger_still_reports_each_new_critical_problem() {
    let mut notifier = Notifier::new();
    let mut findings = failed_hosts(700);
    findings.extend((0..100).map(|at| outage(&format!("job{at}"))));
    notifier.enter(&findings);
    let (sent, _) = notifier.deliver(0, |_| true);
    assert_eq!(sent.iter().filter_map(|alert| alert["count"].as_u64()).sum::<u64>(), 800);
    assert!(sent.len() <= ALERTS);
    assert_eq!(notifier.enter(&findings), []);

    for new in [outage("database"), finding("", Problem::new(Code::QuorumLost, "lost", Remedy::NONE))] {
        let sentence = new.problem.sentence();
        findings.push(new);
        notifier.enter(&findings);
        let (sent, _) = notifier.deliver(0, |_| true);
        assert!(sent.len() == 1 && sent[0]["sentence"] == sentence, "{sent:?}");
    }

    // A problem that has left its shared alert is new when it returns.
    let database = findings.remove(800);
    assert_eq!(notifier.enter(&findings), []);
    findings.push(database);
    assert_eq!(notifier.enter(&findings).len(), 1);
}

#[test]
fn alert_that_release_0_6_has_stored_stays_open_under_its_id_when_it_gets_worse() {
    let mut notifier = Notifier::new();
    let entered = notifier.enter(&[sealed("web")]);

    // That release derives the ID from the sentence, and stores no details.
    let id = AlertId::of(&[b"key", b"", b"a", b"sealed against web, and the compromised key still works"]);
    let alert = Alert { details: None, ..notifier.ledger.get(entered[0]).expect("it was entered").clone() };
    assert_ne!(entered, [id]);
    notifier.ledger = Ledger::default();
    notifier.ledger.put(id, alert.clone());

    let worse = [sealed("db and web")];
    assert_eq!(notifier.enter(&worse), []);
    assert!(Matching::new(&worse, &notifier.ledger).is_found(id, &alert));
}

#[test]
fn two_problems_of_the_store_get_an_alert_each() {
    let findings =
        [Code::StoreFull, Code::ReplicaLagging].map(|code| finding("", Problem::new(code, "", Remedy::NONE)));
    assert_eq!(Notifier::new().enter(&findings).len(), 2);
}

#[test]
fn batch_above_the_limit_of_the_receiver_is_split() {
    let mut notifier = Notifier::new();
    notifier.enter(&failed_hosts(100));
    assert_eq!(notifier.deliver(0, |_| false), (Vec::new(), 2));

    let (sent, messages) = notifier.deliver(1, |body| body.len() <= 4096);
    assert!(sent.len() == 100 && messages < 30, "{} alerts in {messages} messages", sent.len());
}

#[test]
fn alert_that_the_receiver_refuses_blocks_no_other() {
    let mut notifier = Notifier::new();
    let mut findings = failed_hosts(9);
    findings.push(outage("forbidden"));
    notifier.enter(&findings);

    let sent = [0, 1].map(|rotation| notifier.deliver(rotation, |body| !body.contains("forbidden")).0.len());
    assert_eq!(sent, [0, 9]);
}

#[test]
fn test_message_is_longer_than_a_brief_real_one() {
    let mut notifier = Notifier::new();
    let cx = &notifier.test.cx();
    let text = "x".repeat(ALERT_TEXT);
    let real = Alert {
        sentence: text.clone(),
        remedy: text.clone(),
        effects: vec![text; 3],
        ..news::of_problem(&"web1".into(), &outage("database").problem, None, cx)
    };

    let size =
        |alert: &Alert, length| message::spawn(b"notify", &[(AlertId(0), alert)], length, cx).stdin.len();
    let sample = size(&trial::sample(cx), Length::Full);
    assert!((size(&real, Length::Brief)..4096).contains(&sample), "{sample}");
}
