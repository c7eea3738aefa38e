//! Starts commands and gathers their results, until all is done or somebody interrupts it.
//!
//! Invariant: a command that was told to end, because its time was over, counts as a failure, whatever its status.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use villein_rpc::request::Exec;
use villein_rpc::response::{ExecEnd, ExecRecord};
use villein_rpc::{Client, Record, Text};

use super::super::{Outcome, failed, warn};
use super::reserve::Reserve;
use super::results::{Printed, Printer};
use super::rollout::Rollout;
use super::targets::Targets;

/// Time between two looks at the clock and at Ctrl-C.
const LOOK: Duration = Duration::from_millis(100);
/// Time between two looks at the members, during which one may be drained.
const MEMBERS: Duration = Duration::from_secs(1);
/// Time that commands have to end after Ctrl-C: they are killed after 5 s.
const FAREWELL: Duration = Duration::from_secs(7);

/// Commands that this program has under way.
pub(super) struct Dispatcher {
    pub(super) request: Exec,
    pub(super) time_limit: Option<Duration>,
    pub(super) rollout: Rollout,
    /// Running commands, by the `Seq` of their records.
    pub(super) running: BTreeMap<u64, Run>,
    pub(super) printer: Printer,
    pub(super) who: Targets,
    pub(super) spare: Reserve,
    /// Time of the last look at the members; `None` if another one is due.
    pub(super) looked: Option<Instant>,
    /// Why the next host waits, if the user was told.
    pub(super) hindrance: Option<String>,
    /// Whether any host has run the command.
    pub(super) has_run: bool,
}

pub(super) struct Run {
    node: Text,
    began: Instant,
    /// Whether it was told to end, and whether because its time was over.
    is_stopped: bool,
    is_late: bool,
    printed: Printed,
}

impl Dispatcher {
    pub(super) fn go(
        &mut self,
        client: &mut Client,
        interrupted: &AtomicBool,
        out: &mut impl Write,
    ) -> Outcome {
        let mut end = None;
        loop {
            if interrupted.swap(false, Ordering::Relaxed) {
                if end.is_some() {
                    return Ok(());
                }
                end = Some(Instant::now() + FAREWELL);
                self.rollout.stop("it was interrupted");
                self.stop(client, |_| true, false)?;
            }
            self.begin(client, interrupted)?;
            let is_over = self.running.is_empty() && self.rollout.is_over();
            if is_over || end.is_some_and(|end| end <= Instant::now()) {
                return Ok(());
            }
            if let Some(limit) = self.time_limit {
                self.stop(client, |run| run.began.elapsed() >= limit, true)?;
            }
            self.printer.progress(self.running.values().map(|run| &run.node), end.is_some());
            if client.wait(LOOK).map_err(failed("Error waiting for results"))? {
                let (seq, record) = client.next_record().map_err(failed("Error waiting for results"))?;
                self.take(seq, record, out)?;
            }
        }
    }

    /// Starts the command on all hosts that may begin now.
    fn begin(&mut self, client: &mut Client, interrupted: &AtomicBool) -> Outcome {
        while self.rollout.may_begin(Instant::now()) {
            let pause = if self.spare.is_on() { LOOK } else { MEMBERS };
            if self.looked.is_none_or(|looked| looked.elapsed() > pause) {
                let mut members = client.members().map_err(failed("Error retrieving members"))?;
                if let Some(name) = &self.who.service {
                    members = members
                        .iter()
                        .filter_map(|member| villein_agent::internal::model::service::host_of(member, name))
                        .collect();
                }
                self.looked = Some(Instant::now());
                self.spare.look(&members);
                self.who.refresh(members, &mut self.rollout);
            }
            if let Some(why) = self.rollout.peek().and_then(|next| self.spare.deadlock(next)) {
                self.rollout.stop(&why);
                return Ok(());
            }
            // The agent may have taken long to answer.
            if interrupted.load(Ordering::Relaxed) || self.has_to_wait() {
                return Ok(());
            }
            let Some(node) = self.rollout.next(Instant::now()) else { return Ok(()) };
            let request = Exec { node: node.clone(), ..self.request.clone() };
            let seq = client.exec(request).map_err(failed("Error running the command"))?;
            let (began, printed) = (Instant::now(), Printed::default());
            self.running.insert(seq, Run { node, began, is_stopped: false, is_late: false, printed });
        }
        Ok(())
    }

    /// Whether the next host has to wait until others take work. The user is told why.
    fn has_to_wait(&mut self) -> bool {
        let running = self.running.values().map(|run| &run.node).collect();
        let hindrance = self.rollout.peek().and_then(|next| self.spare.blocker(next, &running));
        if let Some(why) = &hindrance
            && self.hindrance != hindrance
        {
            self.printer.clear();
            warn(&format!("{why}."));
        }
        let waits = hindrance.is_some();
        self.hindrance = hindrance;
        waits
    }

    /// Ends running commands.
    fn stop(&mut self, client: &mut Client, which: impl Fn(&Run) -> bool, is_late: bool) -> Outcome {
        for (seq, run) in &mut self.running {
            if !run.is_stopped && which(run) {
                (run.is_stopped, run.is_late) = (true, is_late);
                client.end_exec(*seq).map_err(failed("Error ending the command"))?;
            }
        }
        Ok(())
    }

    fn take(&mut self, seq: u64, record: Record, out: &mut impl Write) -> io::Result<()> {
        let Record::Exec(record) = record else { return Ok(()) };
        match record {
            ExecRecord::Output { is_error, skipped, bytes } => {
                if let Some(run) = self.running.get_mut(&seq) {
                    run.printed.push(is_error, skipped, &bytes);
                }
            }
            ExecRecord::Ended(end) => {
                if let Some(run) = self.running.remove(&seq) {
                    // What this host does now is not known yet.
                    self.looked = None;
                    self.has_run |= matches!(end, ExecEnd::Exited(_) | ExecEnd::Signaled(_));
                    if matches!(end, ExecEnd::Lost(_)) {
                        self.spare.on_lost(&run.node);
                    }
                    let limit = self.time_limit.filter(|_| run.is_late);
                    let has_failed = limit.is_some() || end != ExecEnd::Exited(0);
                    self.rollout.ended(has_failed, Instant::now());
                    self.printer.add(run.node, (end, limit), run.printed, run.began.elapsed(), out)?;
                }
            }
        }
        Ok(())
    }

    /// Prints the rest. Returns the exit status.
    pub(super) fn finish(&mut self, has_agent: bool, out: &mut impl Write) -> io::Result<u8> {
        if !has_agent {
            self.rollout.stop("the agent of this host is gone");
        }
        for run in std::mem::take(&mut self.running).into_values() {
            let why = if has_agent {
                "it was told to end, and has not yet"
            } else {
                "the agent of this host is gone; the command may run on"
            };
            let end = (ExecEnd::Lost(why.into()), None);
            self.printer.add(run.node, end, run.printed, run.began.elapsed(), out)?;
        }
        self.printer.finish(&self.who, &self.rollout.left(), out)
    }
}
