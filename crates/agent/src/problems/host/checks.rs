//! The problems that this host reports about its own checks and services.
//!
//! One host cannot know whether a service is down as a whole, so a failing instance is only a warning. Invariant: what is
//! drained, shuts down, or is declared with `may_fail` has no problem with its check.

use crate::features::health::{CheckOutcome, ExpectedCheck, Report};
use std::net::{IpAddr, SocketAddr};
use villein_config::entry::check::CheckTarget;
use villein_core::text::Text;
use villein_core::time::Instant;
use villein_model::monitor::{FLAPPING_ONSETS, FLAPPING_RUNS};
use villein_model::problem::{Age, Code, Problem, listed};
use villein_model::remedy;
use villein_model::tags::TAGS_TOO_LONG_REMEDY;

/// The problems of the host whose services clients reach at `own`. `jobs` are the labels of its instances that watch a job.
pub(super) fn problems(health: Report<'_>, own: IpAddr, jobs: &[String], now: Instant) -> Vec<Problem> {
    let mut all: Vec<Problem> =
        health.expected_checks().filter_map(|check| of_check(&check, jobs, now)).collect();
    all.extend(health.listening_elsewhere(own).map(|(name, port, addresses)| {
        let shown = |ip: IpAddr| Text::from(SocketAddr::new(ip, port).to_string());
        let addresses: Vec<Text> = addresses.into_iter().map(shown).collect();
        let what = format!("listens only on {}, but clients are sent to {}", listed(&addresses), shown(own));
        Problem::new(Code::InstanceWrongAddress, &what, remedy::listens_elsewhere()).of(name)
    }));
    all.extend(health.banned().map(|name| {
        let why = format!("MySQL refuses all clients at {own} after too many connections without a login");
        Problem::new(Code::InstanceBansHost, "has banned the host that checks it", remedy::mysql_ban())
            .because(&why)
            .of(name)
    }));
    all.extend(health.excess().map(|excess| {
        let problem = Problem::new(
            Code::ServicesNotAdvertised,
            "not advertised",
            remedy::tags_too_long(TAGS_TOO_LONG_REMEDY),
        );
        problem.because(&excess.to_string()).aged(Age::For(now.since(excess.since).as_secs()))
    }));
    all
}

fn of_check(check: &ExpectedCheck<'_>, jobs: &[String], now: Instant) -> Option<Problem> {
    let (failing_code, flapping_code) = match check.target {
        CheckTarget::Host => (Code::CheckFailing, Code::CheckFlapping),
        CheckTarget::Service => (Code::InstanceFailing, Code::InstanceFlapping),
    };
    let failing = |since: Instant, why: &str| {
        let remedy = match check.target {
            CheckTarget::Host if check.is_http_path => remedy::path_as_host_check(),
            CheckTarget::Host => remedy::failing_check(),
            CheckTarget::Service if check.is_http_path => remedy::path_as_service_check(),
            CheckTarget::Service if check.is_held => remedy::held_container(),
            CheckTarget::Service if jobs.iter().any(|job| job == check.name) => remedy::failing_job_check(),
            CheckTarget::Service => remedy::failing_service(),
        };
        Problem::new(failing_code, "failing", remedy)
            .because(&format!("{}{why}", check.prefix))
            .aged(Age::For(now.since(since).as_secs()))
    };

    let problem = match &check.last.outcome {
        CheckOutcome::Failing { since, why } => failing(*since, why),
        _ if check.is_flapping => {
            let why = format!(
                "{}started failing at least {FLAPPING_ONSETS} times in its last {FLAPPING_RUNS} runs",
                check.prefix
            );
            Problem::new(flapping_code, "flapping", remedy::flapping_check()).because(&why)
        }
        CheckOutcome::Recovering { successes, limit, since: Some(since) } => {
            failing(*since, &format!("recovering, with {successes} of {limit} successes"))
        }
        _ => return None,
    };
    Some(problem.of(check.name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cx::testing::{CLIENT, TestCx};
    use crate::features::health::{Health, Input};
    use crate::io::Action;
    use villein_config::Settings;
    use villein_core::snapshot::Restored;
    use villein_core::time::Duration;
    use villein_model::drain::Drain;
    use villein_model::io::ChildStatus;
    use villein_model::problem::Severity;

    const DRAIN: Option<Drain> = Some(Drain { until: None });

    struct Host {
        health: Health,
        test: TestCx,
        /// What the kernel says.
        listeners: &'static str,
    }

    impl Host {
        fn new(json: &str) -> Host {
            let mut settings = Settings::of_json(json);
            let health = Health::new(&mut settings, &Restored::default(), Instant::ORIGIN);
            let mut host = Host { health, test: TestCx::new(settings), listeners: "" };
            host.give(Input::Start);
            host
        }

        fn web(keys: &str) -> Host {
            Host::new(&format!(r#"{{"services": [{{"name": "web", "port": 80, "check": "c"{keys}}}]}}"#))
        }

        fn give(&mut self, input: Input<'_>) {
            self.health.handle(input, &mut self.test.cx());
        }

        /// Runs one round of checks for each character: commands succeed for `+`. Returns the problems after the last one.
        fn run(&mut self, results: &str) -> String {
            for result in results.chars() {
                self.test.advance(Duration::from_secs(10));
                self.test.out.clear();
                self.give(Input::Tick);
                let query = |action| match action {
                    Action::ListListeners { id, .. } => Some(id),
                    _ => None,
                };
                let queries: Vec<_> = self.test.out.actions().filter_map(query).collect();
                assert!(queries.len() <= 1, "all services share one query");
                for id in queries {
                    self.give(Input::Child(id, &ChildStatus::Exited(0), self.listeners.as_bytes()));
                }
                for (id, _) in self.test.spawned() {
                    self.give(Input::Child(id, &ChildStatus::Exited((result != '+').into()), b""));
                }
            }
            let all = problems(self.health.report(), [10, 0, 0, 1].into(), &[], self.test.clock.now);
            assert!(all.iter().all(|problem| problem.severity == Severity::Warning));
            all.iter().map(Problem::sentence).collect::<Vec<_>>().join("; ")
        }

        fn is_healthy(&self) -> bool {
            self.health.report().is_in_service()
                && self
                    .health
                    .report()
                    .blockers(b"", true)
                    .iter()
                    .all(|blocker| *blocker == crate::features::health::Blocker::Publishing)
        }
    }

    #[test]
    fn sequences_of_results_have_their_state_and_problem() {
        let flaps = "service web flapping: started failing at least 3 times in its last 30 runs";
        let (rise, repaired) = (r#", "successes": 3"#, format!("+-+-+-{}", "+".repeat(26)));
        for (keys, results, is_healthy, problem) in [
            ("", "+--", true, ""),
            ("", "+----", false, "service web failing for 10 s: exit status 1"),
            ("", "+---+", true, ""),
            ("", "+--+--+--+", true, flaps),
            ("", "+---+---+---+", true, flaps),
            ("", "---+---+---+", true, ""),
            ("", &repaired, true, ""),
            (rise, "++", false, ""),
            (rise, "+++", true, ""),
            (rise, "+++-+", true, ""),
            (rise, "-++-++", false, "service web failing for 50 s: recovering, with 2 of 3 successes"),
            (rise, "-++-+++", true, ""),
            (r#", "may_fail": true"#, "+-+-+----", false, ""),
        ] {
            let mut host = Host::web(keys);
            assert_eq!((&*host.run(results), host.is_healthy()), (problem, is_healthy), "{keys} {results}");
        }
    }

    #[test]
    fn a_host_check_needs_its_successes_too() {
        let mut host = Host::new(r#"{"checks": [{"name": "disk", "command": "c", "successes": 2}]}"#);
        assert_eq!(host.run("-+"), "check disk failing for 10 s: recovering, with 1 of 2 successes");
        assert!(!host.is_healthy());
        assert_eq!((&*host.run("+"), host.is_healthy()), ("", true));
    }

    #[test]
    fn failing_check_of_a_drained_service_is_tolerated() {
        let name = "web".into();
        for input in [
            Input::DrainHost(CLIENT, DRAIN),
            Input::DrainService(CLIENT, &name, DRAIN),
            Input::HostShutsDown(CLIENT),
        ] {
            let mut host = Host::web("");
            assert_ne!(host.run("-"), "");
            host.give(input);
            assert_eq!(host.run("+-+-+---"), "");
        }
    }

    #[test]
    fn a_service_on_another_address_stays_in_service_with_a_warning() {
        for (listeners, shown) in [
            ("10.0.0.1:80\n", None),
            ("[::]:80\n0.0.0.0:80\n", None),
            ("[::]:80\n", Some("[::]:80")),
            ("127.0.0.1:80\n172.17.0.1:80\n0.0.0.0:81\n", Some("127.0.0.1:80 and 172.17.0.1:80")),
        ] {
            let mut host = Host::new(
                r#"{"services": [{"name": "a", "port": 80}, {"name": "b", "port": 80}, {"name": "c", "port": 80, "check": "c"}, {"name": "d", "port": 82, "check": "c"}]}"#,
            );
            host.listeners = listeners;
            let warning = |name| {
                Some(format!(
                    "service {name} listens only on {}, but clients are sent to 10.0.0.1:80",
                    shown?
                ))
            };
            assert_eq!(
                host.run("+"),
                ["a", "b", "c"].into_iter().filter_map(warning).collect::<Vec<_>>().join("; ")
            );
            assert!(host.is_healthy());
        }
    }
}
