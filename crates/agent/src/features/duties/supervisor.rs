//! Starts and stops one guard for each duty of this host (`duties` in the configuration).
//!
//! A guard is a separate process of the agent's binary. It asks this agent for the lease, and runs the duty while it holds
//! it. A guard with a lease outlives its agent, and connects to the next one by itself.
//!
//! Invariants: a duty has at most one guard, even before that has connected: a guard locks a file, which is checked before
//! each start. The guard of a removed duty is asked to stop once, and is never killed, because it must first stop its job.
//! If a guard may have left processes behind, another one cleans up, even on a host that is out of service.

use super::launch::{guard_of, stop_marker};
use crate::cx::Cx;
use crate::cx::child::guard::token;
use crate::cx::child::timeout::reason;
use crate::cx::ids::{ChildOwner, FileOwner};
use crate::cx::request::{RequestId, Response};

use crate::limits::WRITABLE_RETRY;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use villein_config::entry::duty::DutyRule;
use villein_config::guard::{guard_file, token_file};
use villein_core::backoff::Backoff;
use villein_core::gotext::duration;
use villein_core::note::Level;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::io::{ChildId, ChildStatus, Conn, Contents, FileContents, FileId, FileOp, Kill, Printed};
use villein_model::text::escape;
use villein_rpc::response::LeaseRecord;

/// Interval between checks that the guard of an earlier agent is still running. It connects to the next agent within a tenth
/// of a second.
const GUARD_LOOK: Duration = Duration::from_millis(250);

/// Time that a new guard gets to connect, run its check, and become known to the other hosts as a standby.
const GUARD_START: Duration = Duration::from_secs(1);

/// Pause before a guard that has exited by itself is restarted. It is reset by a run that outlasts the longest pause.
const RESTART_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5));

/// The duties that this host offers, and those whose guard still ends.
#[derive(Debug, Default)]
pub(crate) struct Supervisor {
    /// Whether this agent starts and ends guards. It leaves them alone until its start is over, and once it is restarting.
    is_in_charge: bool,
    is_running: bool,
    /// Whether this agent has had voters. Until then only duties without a quorum get guards.
    has_voters: bool,
    /// Whether the agent runs and this host is in service, as of the last tick.
    is_open: bool,
    duties: Vec<Duty>,
    /// Set while the [`token_file`] is outdated, to the time at which it is written again.
    token_retry: Option<Instant>,
}

#[derive(Debug)]
struct Duty {
    name: Text,
    /// Fingerprint of the duty as configured, or only of its work once its guard is known to accept new settings.
    fingerprint: u64,
    /// `None` for a duty that only an earlier configuration has had.
    rule: Option<DutyRule>,
    /// Whether the configuration still has it.
    is_offered: bool,
    awaits_voters: bool,
    guard: Option<Guard>,
    /// Whether the last guard is known to have ended in order.
    is_clear: bool,
    /// Time of the next start, and the pause after another early end.
    next: Instant,
    backoff: Backoff,
}

#[derive(Debug)]
enum Guard {
    /// A look for one that an earlier agent has started is under way.
    Sought(FileId),
    /// An earlier agent has started it, and it asks this one for the lease.
    Inherited { client: RequestId, is_ending: bool },
    /// This agent has started it.
    Started { id: ChildId, began: Instant, is_ending: bool },
}

impl Duty {
    fn new(name: Text, mark: u64, rule: Option<DutyRule>, cx: &Cx<'_>) -> Duty {
        let is_offered = rule.is_some();
        Duty {
            name,
            fingerprint: mark,
            rule,
            is_offered,
            awaits_voters: false,
            guard: None,
            is_clear: false,
            next: cx.clock.now,
            backoff: RESTART_BACKOFF,
        }
    }

    /// Whether it needs a guard, to run it or to clean up after it. `is_open` says whether this host is in service.
    fn needs_guard(&self, is_open: bool) -> bool {
        !self.awaits_voters && (is_open && self.is_offered || !self.is_clear && self.rule.is_some())
    }

    /// Whether a guard is started when its pause is over. `taken` names duties whose earlier form must end first.
    fn may_start(&self, is_open: bool, taken: &[Text]) -> bool {
        self.guard.is_none() && self.needs_guard(is_open) && !(self.is_offered && taken.contains(&self.name))
    }

    fn start(&mut self, is_open: bool, cx: &mut Cx<'_>) {
        if let Some(rule) = &self.rule {
            let (id, began) = (cx.ids.new_child(ChildOwner::Guards), cx.clock.now);
            let is_ending = !(is_open && self.is_offered);
            cx.out.run(id, guard_of(rule, is_ending, cx));
            self.guard = Some(Guard::Started { id, began, is_ending });
        }
    }

    /// Asks the guard to end, unless that was done.
    fn end(&mut self, is_running: bool, cx: &mut Cx<'_>) {
        match &mut self.guard {
            Some(Guard::Started { id, is_ending, .. }) if !*is_ending => {
                *is_ending = true;
                cx.out.kill(*id, Kill::Politely);
            }
            Some(Guard::Inherited { client, is_ending }) if !*is_ending => {
                *is_ending = true;
                let why = match () {
                    () if !is_running => super::STOPS,
                    () if !self.is_offered => "the duty's configuration has changed",
                    () => "this host is out of service",
                };
                cx.respond(*client, Response::Lease(LeaseRecord::Quit(why.into())));
            }
            _ => {}
        }
    }
}

impl Supervisor {
    pub(super) fn begin(&mut self, cx: &mut Cx<'_>) {
        self.is_in_charge = true;
        self.is_running = true;
        self.has_voters = cx.voters.exist();
        self.reload(cx);
    }

    pub(super) fn is_in_charge(&self) -> bool {
        self.is_in_charge
    }

    /// Whether a duty still lacks its guard, or has one that is younger than [`GUARD_START`].
    pub(super) fn has_new_guard(&self, now: Instant) -> bool {
        let mut wanted = self.duties.iter().filter(|duty| duty.is_offered && !duty.awaits_voters);
        wanted.any(|duty| match duty.guard {
            None | Some(Guard::Sought(_)) => true,
            Some(Guard::Inherited { is_ending, .. }) => is_ending,
            Some(Guard::Started { began, is_ending, .. }) => is_ending || now < began + GUARD_START,
        })
    }

    /// Leaves all guards to the next agent, also one of the previous agent that connects only now.
    pub(super) fn leave(&mut self) {
        self.is_in_charge = false;
        self.duties.clear();
    }

    /// Ends all guards: the agent is about to end.
    pub(super) fn stop(&mut self, cx: &mut Cx<'_>) {
        self.is_in_charge = true;
        self.is_running = false;
        self.on_tick(false, cx);
    }

    /// Takes up the duties of the configuration. One whose work stays the same goes on.
    pub(super) fn reload(&mut self, cx: &mut Cx<'_>) {
        for duty in &mut self.duties {
            duty.is_offered = false;
        }
        for rule in &cx.settings.dynamic.duties {
            let (name, mark) = (rule.name.clone(), rule.fingerprint);
            match self.duties.iter_mut().rfind(|duty| duty.name == name && rule.matches(duty.fingerprint)) {
                Some(duty) => (duty.is_offered, duty.rule) = (true, Some(rule.clone())),
                None => self.duties.push(Duty::new(name, mark, Some(rule.clone()), cx)),
            }
        }
        for duty in &mut self.duties {
            duty.awaits_voters = !self.has_voters && duty.rule.as_ref().is_some_and(|rule| rule.needs_quorum);
        }
        self.share_token(cx);
    }

    /// Gives running guards the current token. It must not travel over their connections, because whoever has the old token
    /// could pose as a guard.
    fn share_token(&self, cx: &mut Cx<'_>) {
        let folder = &cx.settings.process_env.run_files;
        if folder.is_empty() || self.duties.is_empty() && cx.settings.dynamic.jobs.is_empty() {
            return;
        }
        let op = token(cx.settings).map_or(FileOp::Remove, |token| FileOp::Keep(Contents(token)));
        cx.out.file(token_update(), token_file(folder), op);
    }

    /// Ends the guard of a duty, so that another one begins anew.
    pub(super) fn renew(&mut self, name: &Text, cx: &mut Cx<'_>) {
        for duty in self.duties.iter_mut().filter(|duty| duty.name == *name) {
            duty.end(self.is_running, cx);
        }
    }

    /// Starts and ends guards.
    pub(super) fn on_tick(&mut self, takes_work: bool, cx: &mut Cx<'_>) {
        if !self.is_in_charge {
            return;
        }
        if self.token_retry.is_some_and(|at| at <= cx.clock.now) {
            self.token_retry = (!self.duties.is_empty()).then(|| cx.clock.now + WRITABLE_RETRY);
            self.share_token(cx);
        }

        self.is_open = self.is_running && takes_work;
        let taken = self.taken();
        for duty in &mut self.duties {
            let is_wanted = self.is_open && duty.is_offered;
            if !is_wanted {
                duty.end(self.is_running, cx);
            }
            if duty.may_start(self.is_open, &taken) && duty.next <= cx.clock.now {
                let folder = &cx.settings.process_env.run_files;
                if folder.is_empty() {
                    duty.start(self.is_open, cx);
                    continue;
                }
                let id = cx.ids.new_file(FileOwner::Guards);
                cx.out.file(id, guard_file(folder, &duty.name), FileOp::ReadLocked);
                duty.guard = Some(Guard::Sought(id));
            }
        }
        self.forget_removed(cx);
    }

    /// Forgets the duties that are no longer configured and have ended, and removes their markers.
    fn forget_removed(&mut self, cx: &mut Cx<'_>) {
        let has_ended =
            |duty: &mut Duty| !duty.is_offered && duty.guard.is_none() && !duty.needs_guard(false);
        for ended in self.duties.extract_if(.., has_ended).collect::<Vec<_>>() {
            let is_replaced = self.duties.iter().any(|duty| duty.name == ended.name);
            if let Some(snapshot) = cx.settings.snapshot_path.as_ref().filter(|_| !is_replaced) {
                let path = OsString::from_vec(stop_marker(snapshot, &ended.name));
                cx.out.file(cx.ids.new_file(FileOwner::Guards), path.into(), FileOp::Remove);
            }
        }
    }

    /// Handles the end of a look for the guard of an earlier agent, or of an update of the token.
    pub(crate) fn on_file(
        &mut self,
        id: FileId,
        result: &Result<Option<FileContents>, &str>,
        cx: &mut Cx<'_>,
    ) {
        if id == token_update() {
            return self.on_token_written(result.as_ref().err().copied(), cx);
        }

        let is_its = |guard: &mut Guard| matches!(guard, Guard::Sought(look) if *look == id);
        let sought = self.duties.iter_mut().find_map(|duty| duty.guard.take_if(is_its).map(|_| duty));
        let Some(duty) = sought else { return };
        if let Ok(Some(_)) = result {
            // It connects to this agent within moments, or ends.
            duty.next = cx.clock.now + GUARD_LOOK;
        } else if duty.needs_guard(self.is_open) {
            duty.start(self.is_open, cx);
        }
    }

    /// Repeats an update of the token that has failed. Only the first failure is logged.
    fn on_token_written(&mut self, error: Option<&str>, cx: &mut Cx<'_>) {
        let Some(why) = error else {
            self.token_retry = None;
            return;
        };
        if self.token_retry.replace(cx.clock.now + WRITABLE_RETRY).is_none() {
            let why = escape::line(why.as_bytes());
            cx.log(Level::Err, "agent", &format!("cannot update rpc_auth for the duties, will retry: {why}"));
        }
    }

    /// Takes note of a guard that speaks to this agent. It may be one that an earlier agent has started.
    pub(super) fn on_guard_request(
        &mut self,
        client: RequestId,
        (name, mark): (&Text, u64),
        cx: &mut Cx<'_>,
    ) {
        let is_its = |duty: &Duty| {
            duty.fingerprint == mark || duty.rule.as_ref().is_some_and(|rule| rule.matches(mark))
        };
        let known = self.duties.iter().position(|duty| duty.name == *name && is_its(duty));
        let at = known.unwrap_or_else(|| {
            self.duties.push(Duty::new(name.clone(), mark, None, cx));
            self.duties.len() - 1
        });
        let duty = &mut self.duties[at];
        duty.fingerprint = mark;
        match duty.guard {
            Some(Guard::Started { .. }) => return,
            Some(Guard::Inherited { .. }) => {}
            _ => {
                let text = format!("adopted the running guard of duty {}", escape::line(name));
                cx.log(Level::Info, "agent", &text);
            }
        }
        // A guard hears only answers to its last request, so it is asked to end anew.
        duty.guard = Some(Guard::Inherited { client, is_ending: false });
    }

    /// Handles the end of a connection, which may be that of a guard.
    pub(super) fn on_gone(&mut self, conn: Conn, cx: &Cx<'_>) {
        let is_its =
            |guard: &mut Guard| matches!(guard, Guard::Inherited { client, .. } if client.conn == conn);
        for duty in &mut self.duties {
            if duty.guard.take_if(is_its).is_some() {
                duty.next = cx.clock.now;
            }
        }
    }

    /// Handles the end of a guard.
    pub(crate) fn on_ended(
        &mut self,
        (id, status): (ChildId, &ChildStatus),
        errors: &Printed<'_>,
        cx: &mut Cx<'_>,
    ) {
        let is_its = |guard: &mut Guard| matches!(guard, Guard::Started { id: own, .. } if *own == id);
        let ended = self.duties.iter_mut().find_map(|duty| Some((duty.guard.take_if(is_its)?, duty)));
        let Some((Guard::Started { began, is_ending, .. }, duty)) = ended else { return };
        // The front tells a signal that killed its guard as a shell does. SIGTERM ends a guard in order.
        duty.is_clear = !matches!(status, ChildStatus::Signaled(_) | ChildStatus::Exited(129..=142 | 144..));
        if is_ending && duty.is_clear {
            duty.next = cx.clock.now;
            return;
        }
        let (name, how) = (escape::line(&duty.name), reason(status, errors.last).err());
        let ended = format!("the guard of duty {name} ended with {}", how.as_deref().unwrap_or("success"));
        if !duty.is_clear {
            // Nobody extends its lease meanwhile.
            duty.next = began + RESTART_BACKOFF.nth(0);
            return cx.log(Level::Warn, "agent", &format!("{ended}; starting another to clean up after it"));
        }
        if cx.clock.now.since(began) > RESTART_BACKOFF.max() {
            duty.backoff.reset();
        }
        let pause = duty.backoff.next_delay();
        duty.next = cx.clock.now + pause;
        let text = format!("{ended}; restarting it in {}", duration(pause));
        cx.log(Level::Warn, "agent", &text);
    }

    /// Names of the duties of which something may run.
    pub(super) fn left(&self) -> impl Iterator<Item = &Text> {
        let has_guard =
            |duty: &&Duty| duty.needs_guard(false) || !matches!(duty.guard, None | Some(Guard::Sought(_)));
        self.duties.iter().filter(has_guard).map(|duty| &duty.name)
    }

    /// The configured duties whose guards an earlier agent has started, each with that guard's connection.
    pub(super) fn inherited(&self) -> impl Iterator<Item = (&Text, Conn)> {
        self.duties.iter().filter(|duty| duty.is_offered).filter_map(|duty| match duty.guard {
            Some(Guard::Inherited { client, .. }) => Some((&duty.name, client.conn)),
            _ => None,
        })
    }

    /// Names of duties that have changed, and whose guard must end before the next one begins.
    fn taken(&self) -> Vec<Text> {
        self.duties.iter().filter(|duty| !duty.is_offered).map(|duty| duty.name.clone()).collect()
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let taken = self.taken();
        let waiting = self.duties.iter().filter(|duty| duty.may_start(self.is_open, &taken));
        waiting.map(|duty| duty.next).chain(self.token_retry).min().filter(|_| self.is_in_charge)
    }
}

/// The ID of each update of the [`token_file`]. It lies above all counted IDs, so its result is recognised without any state.
fn token_update() -> FileId {
    FileOwner::Guards.id(1 << 55)
}
