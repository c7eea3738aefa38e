//! Applies a mistake as the guide says: by `villein reload`, host by host from the standby, up to the first failure.
//!
//! The rule: no mistake in a template or in the entry of a generated file takes the site down, and no outage is silent.
//! A client sends requests meanwhile. Most mistakes are refused, so a site serves further cases for as long as it recovers.

use super::cases::{Case, Target};
use super::faults::Backup;
use super::site::{FLOATING, Site, TEMPLATE_FILE, UNRELATED};
use super::{Lab, SECOND_NOTICE, await_problems, codes, is_repaired, pause_unless};
use crate::harness::namespaces::GUESTS;
use serde_json::Value;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fmt, thread};

/// How long a site may take to recover before a new one replaces it.
const RECOVERY: Duration = Duration::from_secs(20);

/// How the rollout has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Ending {
    Refused,
    TakenBack,
    /// The command has failed and left the change in effect, or `status` has named the cause of an outage.
    Reported,
    /// Every host has applied it, and the site is served.
    Harmless,
    Silent,
}

#[derive(Debug)]
pub(crate) struct Rollout {
    pub(crate) name: String,
    pub(crate) ending: Ending,
    is_of_generated_file: bool,
    /// Whether the client was served afterwards, before anything was repaired.
    is_served: bool,
    /// The client's failed requests during the commands.
    pub(crate) lost: usize,
    /// The output of the command that has failed, or the codes of the problems.
    details: String,
}

impl Rollout {
    pub(crate) fn holds(&self) -> bool {
        self.ending != Ending::Silent && (self.is_served || !self.is_of_generated_file)
    }
}

impl Lab {
    /// Rolls out the cases that are an operator's edit, on so many sites at a time.
    pub(crate) fn roll_out(&self, cases: &[Case], sites: usize) -> Vec<Rollout> {
        let queue = Mutex::new(cases.iter().filter(|case| case.target == Target::All));
        let next = || queue.lock().expect("no holder panics").next();
        let work = || {
            let (mut rollouts, mut recovered) = (Vec::new(), None);
            while let Some(case) = next() {
                let mut site = recovered.take().unwrap_or_else(|| self.site_with_checks());
                let mut backup = Backup::default();
                let rollout = try_mistake(&site, case, &mut backup);
                rollouts.extend(rollout.inspect(|rollout| eprintln!("{rollout}")));
                recovered = recover(&mut site, backup).then_some(site);
            }
            rollouts
        };

        thread::scope(|scope| {
            let workers: Vec<_> = (0..sites).map(|_| scope.spawn(work)).collect();
            workers.into_iter().flat_map(|worker| worker.join().expect("its site was built")).collect()
        })
    }

    /// Makes each replacement in the template in turn, and panics if one is not applied on both load balancers.
    pub(crate) fn roll_out_edits(&self, edits: &[(&str, &str)]) {
        let site = self.site_with_checks();
        for (old, new) in edits {
            let edit = |host: &str| {
                let template = site.read(host, TEMPLATE_FILE);
                template.contains(old).then(|| (TEMPLATE_FILE, template.replacen(old, new, 1)))
            };
            assert!(edit(site.leader).is_some(), "the template has no {old:?}");
            let (failure, _) = under_requests(&site, || reload_in_turn(&site, edit, &mut Backup::default()));
            assert_eq!(failure, None, "{new}");
            assert!(site.is_served(), "{new}: {}", site.describe());
        }
    }

    fn site_with_checks(&self) -> Site<'_> {
        let site = Site::build(self, false);
        for host in GUESTS {
            site.add_site_check(host);
        }
        site
    }
}

/// `None` if the case is no edit.
fn try_mistake(site: &Site<'_>, case: &Case, backup: &mut Backup) -> Option<Rollout> {
    let edit = |host: &str| case.fault.mistake(site, host);
    edit(site.leader)?;
    let (failure, lost) = under_requests(site, || reload_in_turn(site, edit, backup));

    let is_served = site.is_served();
    let (ending, details) = match failure {
        Some(failure) => failure,
        None if is_served => (Ending::Harmless, String::new()),
        None => {
            let clues = [case.fault.clues(), GUESTS.map(str::to_owned).into()].concat();
            let (leads, others) = await_problems(site, &clues, SECOND_NOTICE);
            if leads.is_empty() {
                (Ending::Silent, codes(&others))
            } else {
                (Ending::Reported, codes(&leads))
            }
        }
    };
    let is_of_generated_file = case.fault.is_of_generated_file();
    Some(Rollout { name: case.fault.to_string(), ending, is_of_generated_file, is_served, lost, details })
}

/// Edits and reloads each host, the leader last. Returns how the first command that fails has ended, with its output.
fn reload_in_turn(
    site: &Site<'_>,
    edit: impl Fn(&str) -> Option<(&'static str, String)>,
    backup: &mut Backup,
) -> Option<(Ending, String)> {
    let hosts = [site.hosts_of(Target::Standby), vec![UNRELATED, site.leader]].concat();
    hosts.into_iter().find_map(|host| {
        let (file, text) = edit(host)?;
        backup.overwrite(site.path(host, file), &text);
        let printed = site.villein(host, "reload -format=json");
        if printed.status == Some(0) {
            return None;
        }

        let report: Value = serde_json::from_str(&printed.stdout).unwrap_or_else(|_| panic!("{printed:?}"));
        let is_restored = report["restored"].as_array().is_some_and(|paths| !paths.is_empty());
        let ending = match (report["applied"] == true, is_restored) {
            (false, _) => Ending::Refused,
            (true, true) => Ending::TakenBack,
            (true, false) => Ending::Reported,
        };
        Some((ending, format!("on {host}: {} {}", report["harm"], report["failures"])))
    })
}

/// Returns the result of `work`, and the number of requests that have failed meanwhile.
fn under_requests<T>(site: &Site<'_>, work: impl FnOnce() -> T) -> (T, usize) {
    /// The client must stop even if `work` panics.
    struct Done<'a>(&'a AtomicBool);
    impl Drop for Done<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        let client = scope.spawn(|| {
            let mut lost = 0;
            while !is_done.load(Ordering::Relaxed) {
                lost += usize::from(site.request(FLOATING).is_err());
                thread::sleep(Duration::from_millis(400));
            }
            lost
        });
        let result = {
            let _done = Done(&is_done);
            work()
        };
        (result, client.join().expect("the client does not panic"))
    })
}

/// Puts the files back. Returns whether the site is then as good as a new one.
fn recover(site: &mut Site<'_>, backup: Backup) -> bool {
    backup.restore();
    for host in GUESTS {
        site.reload(host);
    }

    let start = Instant::now();
    while start.elapsed() < RECOVERY {
        if pause_unless(is_repaired(site) && site.request(FLOATING).is_ok())
            && let Some(holder) = site.holder()
        {
            site.leader = holder;
            return true;
        }
    }
    false
}

impl fmt::Display for Rollout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Rollout { name, ending, lost, details, .. } = self;
        let site = if self.is_served { "served" } else { "DOWN" };
        write!(f, "{name}: {ending:?}, {site}, {lost} lost {details}")
    }
}
