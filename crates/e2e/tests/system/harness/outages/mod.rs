//! Strikes a small site with one mistake or fault, and checks that no outage is silent.
//!
//! The rule: if the client is not served, at once, after a failover or after a restart of HAProxy and the backends, then `status`
//! was not green, and named a problem that leads to the cause. After the repair, `status` is green again.
//! Each [case](cases) gets a [site] of its own. [`rollout`] applies the same mistakes by `villein reload`, and [`routine`] tests the
//! converse rule.

pub(crate) mod cases;
mod faults;
pub(crate) mod rollout;
pub(crate) mod routine;
mod site;

use self::cases::{Case, Target};
use self::faults::Fault;
use self::site::{Health, Problem, Site, UNRELATED};
use super::authority::{Authority, ECDSA};
use super::has_programs;
use super::namespaces::can_create_namespaces;
use crate::support::wait_until;
use std::fmt;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// How long `status` may take to notice a fault. Most cases do no harm, so the first attempt is brief.
const FIRST_NOTICE: Duration = Duration::from_secs(8);
const SECOND_NOTICE: Duration = Duration::from_secs(30);

/// Warnings about the past, which outlast their repair by design.
const HISTORY: [&str; 5] =
    ["agent-overloaded", "agent-stalled", "duty-flapping", "handler-failed", "host-flapping"];

/// What all sites of a test share.
pub(crate) struct Lab {
    binary: String,
    /// Whether that binary has `site_checks`.
    is_current: bool,
    authority: Authority,
    /// Whether a case has taken on the wait for a notification, whose timers are long.
    has_awaited_notification: AtomicBool,
}

/// How a case has ended. The texts are the codes of the problems.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The client was served, also after a failover and a restart.
    Harmless(String),
    Reported(String),
    /// Only a site check has reported the outage.
    Backstop(String),
    /// The outage follows from the removal of a duty or a service, which is no fault in itself.
    Intended,
    Silent(String),
    /// The site was not built or not repaired, or no notification came. The panic has the details.
    Broken,
}

/// What the client and the operator have seen of one strike.
struct Observation {
    is_served: bool,
    /// The problems that lead to the cause.
    leads: Vec<Problem>,
    others: Vec<Problem>,
}

impl Lab {
    /// `None` if a prerequisite is missing.
    pub(crate) fn new(binary: &str, is_current: bool) -> Option<Lab> {
        let programs = ["haproxy", "busybox", "curl", "dig", "openssl", "setpriv"];
        if !(has_programs(&programs) && can_create_namespaces()) {
            return None;
        }

        let authority = Authority::new();
        authority.shell(&format!(
            "openssl req -x509 -newkey {ECDSA} -nodes -subj /CN=site -keyout site.key -out site.crt -CA root.pem \
             -CAkey root.key -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:{}",
            site::NAME
        ));
        let has_awaited_notification = AtomicBool::new(false);
        Some(Lab { binary: binary.to_owned(), is_current, authority, has_awaited_notification })
    }

    /// Every case that follows from the files and the processes of a running site.
    pub(crate) fn cases(&self) -> Vec<Case> {
        cases::all(&Site::build(self, false))
    }

    /// Runs these cases, on so many sites at a time.
    pub(crate) fn run(&self, cases: &[Case], sites: usize) -> Vec<Outcome> {
        let queue = Mutex::new(cases.iter().enumerate());
        let outcomes = Mutex::new(vec![Outcome::Broken; cases.len()]);
        let next = || queue.lock().expect("no holder panics").next();

        thread::scope(|scope| {
            for _ in 0..sites {
                scope.spawn(|| {
                    while let Some((at, case)) = next() {
                        let outcome = self.run_alone(case);
                        eprintln!("{case}: {outcome}");
                        outcomes.lock().expect("no holder panics")[at] = outcome;
                    }
                });
            }
        });
        outcomes.into_inner().expect("no holder panics")
    }

    /// Runs a case on a thread of its own, so that its panic ends no other case.
    fn run_alone(&self, case: &Case) -> Outcome {
        thread::scope(|scope| {
            let thread = thread::Builder::new().name(case.to_string());
            let running = thread.spawn_scoped(scope, || self.classify(case)).expect("there is a thread");
            running.join().unwrap_or(Outcome::Broken)
        })
    }

    fn classify(&self, case: &Case) -> Outcome {
        let mut seen = self.observe(case, FIRST_NOTICE, false);

        // A failover hides what `status` would have said later, so more patience needs a new site.
        if !seen.is_served && seen.leads.is_empty() {
            seen = self.observe(case, SECOND_NOTICE, self.is_current);
        }

        let leads = codes(&seen.leads);
        match seen {
            Observation { is_served: true, .. } => Outcome::Harmless(leads),
            _ if seen.leads.iter().any(|problem| !problem.is_of_site_check()) => Outcome::Reported(leads),
            _ if case.is_intended() => Outcome::Intended,
            _ if !seen.leads.is_empty() => Outcome::Backstop(leads),
            _ => Outcome::Silent(codes(&seen.others)),
        }
    }

    fn observe(&self, case: &Case, notice: Duration, has_backstop: bool) -> Observation {
        let mut site = Site::build(self, has_backstop);
        if case.has_drained_host {
            site.succeeds(UNRELATED, "drain");
        }
        let struck = site.hosts_of(case.target);
        let backup = faults::strike(&mut site, &case.fault, &struck);

        let mut clues = case.fault.clues();
        clues.extend(struck.iter().map(|host| (*host).to_owned()));
        let (mut leads, mut others) = await_problems(&site, &clues, notice);

        // Some agent must be left to send it, and the first minute of a cluster delays it.
        let lasting = leads.iter().find(|problem| !problem.is_effect && !HISTORY.contains(&&*problem.code));
        if let Some(problem) = lasting.filter(|_| case.target != Target::All)
            && !self.has_awaited_notification.swap(true, Ordering::Relaxed)
        {
            let is_sent = || site.notifications().contains(&problem.code);
            wait_until(&format!("{} is notified", problem.code), is_sent, || site.describe());
        }

        let mut is_served = site.is_served() && site.is_served_after_failover();
        if is_served {
            site.restart_programs();
            is_served = site.is_served();

            // A mistake that the agent has applied must be reported beforehand. Damage on disk is checked only once an hour.
            if !is_served && leads.is_empty() && matches!(case.fault, Fault::File { .. }) {
                (leads, others) = await_problems(&site, &clues, notice);
            }
        }

        backup.restore();
        site.repair();
        wait_until("the repair turns status green", || pause_unless(is_repaired(&site)), || site.describe());
        assert!(site.is_served(), "the repaired site does not answer: {}", site.describe());

        Observation { is_served, leads, others }
    }

    /// Whether a notification was awaited, and has therefore come.
    pub(crate) fn has_notified(&self) -> bool {
        self.has_awaited_notification.load(Ordering::Relaxed)
    }
}

/// Whether `status` shows nothing but the past. It follows the remedies of what a repair leaves behind.
fn is_repaired(site: &Site) -> bool {
    let Health::Known(problems) = site.health() else { return false };
    for problem in &problems {
        site.dismiss(problem);
    }
    problems.iter().all(|problem| HISTORY.contains(&&*problem.code))
}

/// Asks for the status until a problem other than a site check's leads to the cause. Returns those that do, and the others.
fn await_problems(site: &Site, clues: &[String], notice: Duration) -> (Vec<Problem>, Vec<Problem>) {
    let start = Instant::now();
    let mut was_reported = false;
    loop {
        let is_late = start.elapsed() >= notice;
        let (leads, others): (Vec<Problem>, Vec<Problem>) = match site.health() {
            Health::Known(all) | Health::Unknown(all) => all.into_iter().partition(|one| one.leads_to(clues)),
            Health::NoAgent => (vec![Problem::of_missing_agent()], Vec::new()),
        };

        // A problem that is gone at the next look was only the moment of a failover.
        let is_reported = leads.iter().any(|problem| !problem.is_of_site_check());
        if is_late || is_reported && was_reported {
            return (leads, others);
        }
        was_reported = is_reported;
        thread::sleep(Duration::from_secs(2));
    }
}

/// Slows a poll down, because many sites share the machine.
fn pause_unless(is_done: bool) -> bool {
    if !is_done {
        thread::sleep(Duration::from_secs(1));
    }
    is_done
}

fn codes(problems: &[Problem]) -> String {
    let mut codes: Vec<&str> = problems.iter().map(|problem| &*problem.code).collect();
    codes.sort_unstable();
    codes.dedup();
    codes.join(" ")
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Outcome::Harmless(codes) => write!(f, "harmless [{codes}]"),
            Outcome::Reported(codes) => write!(f, "reported [{codes}]"),
            Outcome::Backstop(codes) => write!(f, "only the backstop [{codes}]"),
            Outcome::Intended => f.write_str("intended"),
            Outcome::Silent(codes) => write!(f, "SILENT [{codes}]"),
            Outcome::Broken => f.write_str("BROKEN"),
        }
    }
}
