//! Takes over the queued events and running scripts of the previous agent.
//!
//! Decides which handler gets them, and what happens to an event whose script may have been interrupted. Serf and release
//! 0.1.0 ignore the events file: if one of them has handled later events meanwhile, the old ones must not run after those.
//! Invariant: each event stays queued, runs, or is logged as dropped.

use super::Handlers;
use super::queue::Waiting;
use super::run::Run;
use crate::cx::Cx;
use crate::cx::ids::ChildOwner;
use crate::features::handlers::events_file::{self, Kept, Script};
use crate::features::handlers::script::Job;
use crate::limits::HANDLER_INTERRUPTIONS;
use std::collections::BTreeMap;
use std::sync::Arc;
use villein_config::entry::handler::Handler;
use villein_core::note::Level;
use villein_model::io::Process;
use villein_model::service::Health;
use villein_model::text::escape;

impl Handlers {
    /// Takes over what the events file says, and keeps events from now on. Scripts that still run are waited for. Then
    /// each handler gets the events that waited for it, before later ones.
    pub(in crate::features::handlers) fn restore(&mut self, file: &[u8], cx: &mut Cx<'_>) {
        let Kept { handlers, events, is_damaged, heard, reported } = Kept::parse(file);
        self.inherited_services = reported;
        let is_overtaken = heard.is_some_and(|heard| heard < last_event(cx));
        if is_damaged {
            let text = "the events file is corrupt: queued handler events may have been lost";
            cx.log(Level::Warn, "agent", text);
        }
        if heard.is_none() {
            self.inherited = events.values().filter_map(|pending| pending.job.user_fingerprint()).collect();
        }
        let places = self.places(&handlers);
        let (mut unanswered, mut overtaken) = (Vec::new(), Vec::new());
        let mut unwanted: BTreeMap<u64, Vec<String>> = BTreeMap::new();
        let (mut last, mut count) = (None, 0);
        for ((old, lane), pending) in events {
            if last.replace(old) != Some(old) {
                self.next_number += 1;
            }
            let place = places.get(&lane).copied();
            let title = pending.job.title();
            let (number, job) = (self.next_number, pending.job);
            let event = Waiting { number, place: place.unwrap_or(0), job, interrupted: pending.interrupted };
            match (pending.script, place, handlers.get(&lane)) {
                (Script::Runs(_, process), _, Some(before)) => {
                    self.take_over((place, before), event, process, cx);
                }
                _ if event.job.is_query() => unanswered.push(title),
                _ if is_overtaken => overtaken.push(title),
                (_, Some(place), _) => {
                    count += 1;
                    self.push(place, event, cx);
                }
                _ => unwanted.entry(lane).or_default().push(title),
            }
        }
        if count > 0 {
            let text = format!("queued handler events restored from the previous run: {count}");
            cx.log(Level::Info, "agent", &text);
        }
        if !unanswered.is_empty() {
            let text = format!("dropping queries that expired during the restart: {}", unanswered.join(", "));
            cx.log(Level::Warn, "agent", &text);
        }
        if !overtaken.is_empty() {
            overtaken.dedup();
            let events = overtaken.join(", ");
            let text = format!(
                "dropping queued events, because an older release has handled later ones since: {events}"
            );
            cx.log(Level::Warn, "agent", &text);
        }
        for (lane, events) in unwanted {
            let command = handlers.get(&lane).map(|handler| escape::line(&handler.command));
            let (command, events) = (command.unwrap_or_default(), events.join(", "));
            let text =
                format!("Script '{command}' is no longer an event handler, dropping its events: {events}");
            cx.log(Level::Warn, "agent", &text);
        }
        self.rewrite_events_file(cx);
        self.advance(cx);
    }

    /// Places of the handlers of an earlier agent among those of this one: those of the same filter and command, and then
    /// each other one of the same filter, as after a reload.
    fn places(&self, before: &BTreeMap<u64, Handler>) -> BTreeMap<u64, usize> {
        let mut places = BTreeMap::new();
        for needs_command in [true, false] {
            for (place, lane) in self.queues.iter().enumerate() {
                let is_it = |handler: &Handler| {
                    if needs_command { lane.is_for(handler) } else { lane.has_filter_of(handler) }
                };
                let is_free = !places.values().any(|taken| *taken == place);
                let mut free = before.iter().filter(|(number, _)| !places.contains_key(*number));
                if let Some((&number, _)) = free.find(|(_, handler)| is_free && is_it(handler)) {
                    places.insert(number, place);
                }
            }
        }
        places
    }

    /// Waits for the script of an earlier agent, which belongs to the handler in this place, or else to one that is gone.
    fn take_over(
        &mut self,
        (place, before): (Option<usize>, &Handler),
        event: Waiting,
        process: Process,
        cx: &mut Cx<'_>,
    ) {
        let lane = if let Some(place) = place {
            let lane = &mut self.queues[place];
            lane.adopt();
            (lane.id, lane.handler.clone())
        } else {
            self.next_lane += 1;
            (self.next_lane - 1, Arc::new(before.clone()))
        };
        let id = cx.ids.new_child(ChildOwner::Handlers);
        cx.out.adopt(id, process.clone());
        self.runs.insert(id, Run::new(lane, event, Some(process), cx.clock.now));
    }

    /// Handles a script of an earlier agent that no longer runs, and that nobody has seen end.
    pub(super) fn on_interrupted(&mut self, run: Run, cx: &mut Cx<'_>) {
        let Run { lane, handler, mut event, .. } = run;
        event.interrupted = event.interrupted.saturating_add(1);
        let (command, title) = (escape::line(&handler.command), event.job.title());
        let was = format!("Script '{command}' was running for '{title}' when the previous agent exited");
        let place = self.queues.iter_mut().find(|other| other.id == lane);
        if let Some(lane) = place {
            lane.on_gone();
            if handler.again && !event.job.is_query() && event.interrupted < HANDLER_INTERRUPTIONS {
                cx.log(Level::Info, "agent", &format!("{was}; running it again"));
                let handlers = [(lane.id, &*lane.handler)].into_iter();
                self.events_file.event((event.number, event.interrupted), &event.job, handlers);
                lane.put_back(event);
                return;
            }
        }
        self.events_file.done(event.number, lane);
        let text = format!("{was}, and may not have finished; not running it again");
        cx.log(Level::Warn, "agent", &text);
    }

    /// Writes the events file anew.
    pub(super) fn rewrite_events_file(&mut self, cx: &mut Cx<'_>) {
        self.events_file.begin();
        let running = self.runs.values().map(|run| ((run.lane, &run.handler), &run.event));
        let waiting = self
            .queues
            .iter()
            .flat_map(|lane| lane.waiting().map(move |waiting| ((lane.id, &lane.handler), waiting)));
        let mut all: Vec<_> = running.chain(waiting).collect();
        all.sort_by_key(|(_, event)| event.number);
        // Handlers that wait for the same event share its bytes.
        let is_same = |one: &Waiting, other: &Waiting| {
            (one.number, one.interrupted) == (other.number, other.interrupted)
                && Arc::ptr_eq(one.job.stdin(), other.job.stdin())
        };
        for same in all.chunk_by(|(_, one), (_, other)| is_same(one, other)) {
            let (_, event) = same[0];
            let lanes = same.iter().map(|((lane, handler), _)| (*lane, &***handler));
            self.events_file.event((event.number, event.interrupted), &event.job, lanes);
        }
        for (id, run) in &self.runs {
            self.events_file.started(run.event.number, run.lane, *id, run.process.as_ref());
        }
        for reported in [&self.inherited_services, &self.unsaved_services] {
            if !reported.is_empty() {
                // All releases read an event for no handler, and skip it.
                self.events_file.event(
                    (0, 0),
                    &Job::of_services(reported.lines(Health::Starting)),
                    std::iter::empty(),
                );
            }
        }
        self.events_file.replace(cx);
    }

    /// Says in the events file how far this agent has come, if it leaves anything to the next one.
    pub(in crate::features::handlers) fn close(&mut self, cx: &mut Cx<'_>) {
        if self.queues.iter().any(|lane| lane.first().is_some()) {
            self.events_file.done(last_event(cx), events_file::END);
            self.events_file.hand_over(None, cx);
        }
    }

    /// Handles a failure to write the events file.
    pub(in crate::features::handlers) fn on_events_file_failed(&mut self, why: &str, cx: &mut Cx<'_>) {
        self.events_file.on_failed(why, cx);
    }
}

/// Lamport time of the last event that the node has heard of, in this run or by its snapshot.
fn last_event(cx: &Cx<'_>) -> u64 {
    cx.node.stats().event_time.saturating_sub(1)
}
