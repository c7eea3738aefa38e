//! The event `problem`: one host tells its handlers when a problem of `status` begins, changes or ends (alerts.md).
//!
//! Of the hosts with the same handlers, the first three by name keep the [`Ledger`]. The first one has the [`watch`], and another
//! takes it if that one goes or falls silent. This file chooses those roles, and exchanges the ledger.
//!
//! After each [`survey`], [`matching`] and [`news`] compare the findings with the ledger, and [`changes`] waits until a difference
//! has lasted. [`delivery`] then runs the handlers with a [`message`]. [`overflow`] and [`partition`] cover the two exceptions.
//!
//! Invariants: nothing here needs a quorum, and a host without such a handler has no timer and no file.

mod changes;
mod delivery;
mod matching;
mod message;
mod news;
mod overflow;
mod partition;
mod survey;
#[cfg(test)]
mod tests;
mod trial;
mod watch;

use self::delivery::{Delivery, all_handlers};
use self::partition::Review;
use self::trial::Trial;
use self::watch::{Attempt, Watch};
use crate::cx::Cx;
use crate::cx::effect::ReplyTo;
use crate::cx::fanout::Answers;
use crate::cx::ids::FanOutOwner;
use crate::cx::part::{Input, Part};
use crate::cx::request::{RequestId, Response};
use crate::cx::state_file::{Outcome, StateFile};
use crate::features::cluster::LifecycleState;
use crate::limits::{ALERT_POLL, ALERT_RECOVERY, ALERT_SURVEY_PER_HOST};
use crate::ops::status::StatusCollector;
use crate::problems::connectivity::may_be_partitioned;
use crate::records::history::ChangeKind;
use crate::records::notifiers::Candidates;
use crate::view::View;
use std::borrow::Cow;
use std::collections::BTreeMap;
use villein_core::command::Command;
use villein_core::io::StreamId;
use villein_core::member::CallNews;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant, earliest};
use villein_model::alerts::{Exchange, Group, Ledger, News};
use villein_model::contact::StaleReason;
use villein_model::io::{ChildId, ChildStatus, FileContents, FileId};

/// Longest wait of a host with new handlers for the news that other hosts have them too.
const ALERT_SPREAD_MAX: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct Alerts {
    /// `None` without a handler.
    group: Option<Group>,
    /// When this agent got those handlers.
    configured_at: Instant,
    ledger: Ledger,
    has_opened_file: bool,
    pub(crate) candidates: Candidates,
    /// The notifying hosts, the state of the cluster for which they were chosen, and the earliest time to do that again.
    hosts: Vec<Text>,
    chosen_for: Option<(u64, Option<StaleReason>)>,
    choose_at: Instant,
    /// When a host before this one has last shown that it has the watch, or this one has got its place.
    heard_at: Instant,
    watch: Option<Watch>,
    /// Whether this host has alerts that the one with the watch may lack, and when it next tries to pass them on.
    hand_over_at: Option<Instant>,
    review: Review,
    exchange: Option<PendingExchange>,
    /// The digest in the last message of each other notifying host.
    digests: BTreeMap<Text, u64>,
    /// The delivery on this host, and the number of the last one that has ended.
    running: Option<Running>,
    delivered: Option<u64>,
    /// The deliveries on this host that have failed in a row.
    failed_deliveries: usize,
    trial: Option<Trial>,
    deadline: Option<Instant>,
}

/// The calls that carry the ledger to other hosts.
#[derive(Debug)]
struct PendingExchange {
    fan_out: u64,
    /// The delivery that they ask for.
    attempt: Option<Attempt>,
    /// The hosts that were expected to have the ledger, and so did not get it.
    omitted: Vec<Text>,
}

#[derive(Debug)]
struct Running {
    number: u64,
    delivery: Delivery,
}

/// Whether a doubt about the members is more than a moment of a start or a recovery.
fn is_lasting(reason: StaleReason, view: View<'_>, cx: &Cx<'_>) -> bool {
    let now = cx.clock.now;
    let mut recent = view.history.recent(now).take_while(|change| change.at.age(now) < ALERT_RECOVERY);
    reason.is_fault()
        || reason == StaleReason::NotJoined && !recent.any(|change| change.what == ChangeKind::Started)
}

impl Alerts {
    fn configure(&mut self, cx: &mut Cx<'_>) {
        let group = cx.settings.dynamic.alert_group();
        if std::mem::replace(&mut self.group, group) == group {
            return;
        }

        self.configured_at = cx.clock.now;
        self.candidates = Candidates::new(cx);
        self.chosen_for = None;
        self.hosts.clear();
        self.digests.clear();
        self.watch = None;

        if !std::mem::replace(&mut self.has_opened_file, true) {
            StateFile::Alerts.open(true, cx);
        } else if group.is_none() {
            self.ledger = Ledger::default();
            StateFile::Alerts.remove(cx);
        }
    }

    /// A disk that hangs must not delay an alert, so nothing waits for the file.
    fn on_file(&mut self, id: FileId, result: &Result<Option<FileContents>, &str>, cx: &mut Cx<'_>) {
        if let Some(Outcome::Read(Some(file))) = StateFile::Alerts.on_file(id, result, cx) {
            self.merge(Ledger::decode(file).unwrap_or_default(), cx);
            self.hand_over_at = (!self.ledger.is_empty()).then_some(cx.clock.now);
        }
    }

    fn advance(&mut self, status: &mut StatusCollector, view: View<'_>, cx: &mut Cx<'_>) {
        self.advance_deliveries(cx);

        let mut deadline = None;
        if self.group.is_some() && view.features.cluster.report().state == LifecycleState::Running {
            deadline = earliest([self.choose_hosts(cx), self.choose_role(view, cx)]);
            self.advance_review(status, view, cx);
            self.keep_watch(status, view, cx);
            self.hand_over(cx);

            let is_exchanging = self.exchange.is_some();
            let of_watch = self.watch.as_ref().and_then(|watch| watch.deadline(is_exchanging));
            let of_hand_over = if is_exchanging { None } else { self.hand_over_at };
            deadline = earliest([deadline, of_watch, of_hand_over, self.review.deadline()]);
        }

        let of_delivery = self.running.as_ref().and_then(|running| running.delivery.deadline());
        let of_trial = self.trial.as_ref().and_then(|trial| trial.delivery.deadline());
        self.deadline = earliest([deadline, of_delivery, of_trial]);
    }

    /// Returns when it must be called again.
    fn choose_hosts(&mut self, cx: &Cx<'_>) -> Option<Instant> {
        let now = cx.clock.now;
        let state = Some((cx.changes(), cx.stale_services()));
        if self.chosen_for == state {
            return None;
        }
        if now < self.choose_at {
            return Some(self.choose_at);
        }
        self.chosen_for = state;
        self.choose_at = now + ALERT_POLL;

        let place = self.place(cx);
        let before = std::mem::replace(&mut self.hosts, self.candidates.notifiers(cx));
        debug_assert!(
            !cx.node.verifies_views() || self.hosts == Candidates::new(cx).notifiers(cx),
            "the candidates follow the lists"
        );

        self.digests.retain(|host, _| self.hosts.contains(host));
        if self.hosts != before
            && let Some(watch) = &mut self.watch
        {
            watch.exchange_at = now;
        }
        if self.place(cx) != place {
            self.heard_at = now;
        }
        None
    }

    /// This host's place among the notifying ones.
    fn place(&self, cx: &Cx<'_>) -> Option<usize> {
        self.hosts.iter().position(|host| **host == *cx.node.name())
    }

    /// Takes or gives up the watch. Returns when that may change without an input.
    fn choose_role(&mut self, view: View<'_>, cx: &Cx<'_>) -> Option<Instant> {
        let now = cx.clock.now;
        let takes_over_at =
            self.place(cx).map(|place| self.heard_at + watch::period(cx) * 5 / 2 * place as u32);
        if takes_over_at.is_none_or(|at| now < at) {
            if self.watch.take().is_some() {
                self.hand_over_at = Some(now);
            }
            return takes_over_at;
        }

        // An agent that has just started does not know yet who comes before it.
        if self.watch.is_none() && cx.stale_services().is_some_and(|reason| !is_lasting(reason, view, cx)) {
            return Some(now + ALERT_POLL);
        }

        // Hosts that get a handler at the same time do not know of each other yet, and each would survey the whole cluster.
        if self.watch.is_none() {
            let spread = (ALERT_SURVEY_PER_HOST * cx.node.live_nodes() as u32).min(ALERT_SPREAD_MAX);
            let known_at = self.configured_at + ALERT_POLL + spread;
            if now < known_at {
                return Some(known_at);
            }
        }

        self.watch.get_or_insert_with(|| Watch::new(now));
        self.hand_over_at = None;
        None
    }

    fn advance_review(&mut self, status: &mut StatusCollector, view: View<'_>, cx: &mut Cx<'_>) {
        if self.review.advance(&mut self.ledger, status, view, cx) {
            StateFile::Alerts.write(self.ledger.encode(), cx);
            match &mut self.watch {
                Some(watch) => watch.on_alerts_added(cx.clock.now),
                None => self.hand_over_at = Some(cx.clock.now),
            }
        }
    }

    fn keep_watch(&mut self, status: &mut StatusCollector, view: View<'_>, cx: &mut Cx<'_>) {
        let Some(watch) = &mut self.watch else { return };
        let now = cx.clock.now;

        // A lone host has nobody to ask.
        watch.has_exchanged |= self.hosts.len() == 1;
        if watch.attempt.as_ref().is_some_and(|attempt| !self.hosts.contains(&attempt.host)) {
            watch.on_attempt_ended(&self.ledger, cx);
        }

        if watch.poll_survey(status, view, cx) {
            let terms = view.features.duties.report().terms();
            watch.follow(&status.assessment(view, cx), terms, &self.hosts, &mut self.ledger, cx);
            StateFile::Alerts.write(self.ledger.encode(), cx);
        }

        let local = watch.attempt.as_ref().filter(|attempt| *attempt.host == *cx.node.name());
        let local = local.map(|attempt| (attempt.number, watch.approved.clone()));
        if self.exchange.is_none() && watch.exchange_at <= now {
            let is_remote = watch.attempt.is_some() && local.is_none();
            watch.exchange_at = now + if is_remote { ALERT_POLL } else { watch::period(cx) };
            let attempt = watch.attempt.clone();
            self.send_ledger(&self.hosts.clone(), attempt, cx);
        }
        if let Some((number, approved)) = local {
            self.deliver(number, approved, cx);
        }
    }

    /// Gives the host with the watch what only this one may know, as after a partition.
    fn hand_over(&mut self, cx: &mut Cx<'_>) {
        if self.exchange.is_none() && self.hand_over_at.is_some_and(|at| at <= cx.clock.now) {
            self.hand_over_at = Some(cx.clock.now + watch::period(cx) / 6);
            self.send_ledger(&Vec::from_iter(self.hosts.first().cloned()), None, cx);
        }
    }

    fn send_ledger(&mut self, hosts: &[Text], attempt: Option<Attempt>, cx: &mut Cx<'_>) {
        let mut omitted = Vec::new();
        let question = |host: &Text| {
            // A host that is to deliver must have the alerts, whatever has become of it since its last message.
            let number =
                attempt.as_ref().filter(|attempt| attempt.host == *host).map(|attempt| attempt.number);
            let (message, is_omitted) = self.message(host, number, number.is_none(), cx)?;
            omitted.extend(is_omitted.then(|| host.clone()));
            Some((cx.node.member(host)?, message))
        };
        let questions: Vec<_> =
            hosts.iter().filter(|host| ***host != *cx.node.name()).filter_map(question).collect();

        let fan_out = cx.fan_out_encoded(FanOutOwner::Alerts, questions);
        self.exchange = Some(PendingExchange { fan_out, attempt, omitted });
    }

    /// With `may_omit`, it has no ledger if the last message of that host has shown the same one. The flag says so.
    fn message(
        &self,
        to: &Text,
        attempt: Option<u64>,
        may_omit: bool,
        cx: &Cx<'_>,
    ) -> Option<(Box<[u8]>, bool)> {
        let ledger = self.ledger_for(to, cx);
        let digest = ledger.digest();
        let is_known = may_omit && self.digests.get(to) == Some(&digest);
        let exchange = Exchange {
            group: self.group?,
            from: cx.node.name().into(),
            ledger: if is_known { Ledger::default() } else { ledger.into_owned() },
            attempt,
            approved: Some(self.watch.as_ref().map_or_default(|watch| watch.approved.clone())),
            digest: Some(digest),
        };
        Some((exchange.encode(), is_known))
    }

    /// A provisional alert goes only to the hosts on its side of the partition.
    fn ledger_for(&self, to: &Text, cx: &Cx<'_>) -> Cow<'_, Ledger> {
        if !self.ledger.has_provisional() {
            return Cow::Borrowed(&self.ledger);
        }

        let mut ledger = self.ledger.clone();
        let may_share = may_be_partitioned(cx);
        for (id, alert) in ledger.take_provisional() {
            if may_share && alert.details.as_ref().is_some_and(|details| details.side.contains(to)) {
                ledger.put(id, alert);
            }
        }
        Cow::Owned(ledger)
    }

    /// Merges the ledger of a message from this host's group, and returns the rest of that message.
    fn receive(&mut self, message: &[u8], cx: &mut Cx<'_>) -> Option<Exchange> {
        let mut exchange = Exchange::decode(message).filter(|exchange| Some(exchange.group) == self.group)?;

        let digest = exchange.digest.filter(|_| self.hosts.contains(&exchange.from));
        match digest {
            Some(digest) => self.digests.insert(exchange.from.clone(), digest),
            None => self.digests.remove(&exchange.from),
        };

        if exchange.ledger.is_empty() && digest == Some(self.ledger.digest()) {
            self.ledger.merge_equal(cx.clock.unix_seconds);
        } else {
            self.merge(std::mem::take(&mut exchange.ledger), cx);
        }
        StateFile::Alerts.write(self.ledger.encode(), cx);
        Some(exchange)
    }

    fn merge(&mut self, other: Ledger, cx: &Cx<'_>) {
        let before = self.unsent(cx);
        self.ledger.merge(other, cx.clock.unix_seconds);

        let has_added = self.unsent(cx).iter().any(|news| before.binary_search(news).is_err());
        if has_added && let Some(watch) = &mut self.watch {
            watch.on_alerts_added(cx.clock.now);
        }
    }

    /// The alerts that a handler has not had, in the order of their IDs.
    fn unsent(&self, cx: &Cx<'_>) -> Vec<News> {
        let unsent = self.ledger.unsent(all_handlers(cx)).filter(|(_, alert)| !alert.is_provisional());
        unsent.map(|(id, alert)| News { id, sequence: alert.sequence }).collect()
    }

    fn on_call(&mut self, call: StreamId, news: &CallNews, cx: &mut Cx<'_>) {
        let CallNews::Heard { body, .. } = news else { return };
        if let Some(Exchange { from, attempt, approved, .. }) = self.receive(body, cx) {
            if *from < *cx.node.name() {
                self.heard_at = cx.clock.now;
            }
            if let Some(number) = attempt {
                // The sender takes the answer for a delivery, so a request without a list must not lose any alert.
                let approved = approved.unwrap_or_else(|| self.unsent(cx));
                self.deliver(number, approved, cx);
            }
            if let Some((body, _)) = self.message(&from, self.delivered, true, cx) {
                cx.command(ReplyTo::Nobody, Command::Say { call, body });
            }
        }
        cx.hang_up(call);
    }

    fn on_answers(&mut self, number: u64, answers: &Answers, cx: &mut Cx<'_>) {
        let Some(pending) = self.exchange.take_if(|pending| pending.fan_out == number) else { return };
        for (host, answer) in answers {
            let answer = answer.as_ref().ok().and_then(|body| self.receive(body, cx));

            // That host has lost or changed the ledger that the call has left out, as after a restart without its file.
            let is_outdated = answer.as_ref().is_some_and(|answer| {
                pending.omitted.contains(host) && answer.digest != Some(self.ledger_for(host, cx).digest())
            });
            if is_outdated {
                self.digests.remove(host);
                match &mut self.watch {
                    Some(watch) => watch.exchange_at = cx.clock.now,
                    None => self.hand_over_at = Some(cx.clock.now),
                }
            }

            let has_ended = |asked: &Attempt| {
                asked.host == *host
                    && answer.as_ref().is_none_or(|answer| answer.attempt == Some(asked.number))
            };
            match &mut self.watch {
                Some(watch)
                    if watch.attempt == pending.attempt
                        && pending.attempt.as_ref().is_some_and(has_ended) =>
                {
                    watch.on_attempt_ended(&self.ledger, cx);
                }
                // A review may have asked for another hand-over meanwhile.
                None if answer.is_some() => _ = self.hand_over_at.take_if(|at| cx.clock.now < *at),
                _ => {}
            }
        }

        if let Some(watch) = &mut self.watch {
            watch.has_exchanged = true;
        } else if self.hand_over_at.is_none() && self.place(cx).is_none() && !self.ledger.has_provisional() {
            // This host no longer notifies, so its alerts would never resolve. Drop them.
            self.ledger = Ledger::default();
            StateFile::Alerts.remove(cx);
        }
    }

    /// Begins the delivery with this number, unless that was done, or another one still runs.
    fn deliver(&mut self, number: u64, approved: Vec<News>, cx: &mut Cx<'_>) {
        match &mut self.running {
            // A delivery in many messages can outlast several surveys.
            Some(running) if running.number == number => running.delivery.approved = approved,
            None if self.delivered != Some(number) => {
                let delivery = Delivery::begin(approved, self.failed_deliveries, &self.ledger, cx);
                self.running = Some(Running { number, delivery });
                self.advance_deliveries(cx);
            }
            _ => {}
        }
    }

    /// Serves `notify-test`.
    pub(crate) fn send_test(&mut self, client: RequestId, cx: &mut Cx<'_>) {
        let refusal = if self.group.is_none() {
            "this host has no handler of the event 'problem'; add one to event_handlers, and reload the agent"
        } else if self.trial.is_some() {
            "another test is still running on this host"
        } else {
            self.trial = Some(Trial::begin(client, cx));
            return;
        };
        cx.respond(client, Response::Done(Err(refusal.to_owned())));
    }

    fn on_child(&mut self, id: ChildId, status: &ChildStatus, output: &[u8], cx: &mut Cx<'_>) {
        if let Some(running) = &mut self.running {
            running.delivery.on_child(id, status, output, &mut self.ledger, cx);
            StateFile::Alerts.write(self.ledger.encode(), cx);
        }
        if let Some(trial) = &mut self.trial {
            trial.delivery.on_child(id, status, output, &mut Ledger::default(), cx);
        }
    }

    fn advance_deliveries(&mut self, cx: &mut Cx<'_>) {
        let mut has_ended = |delivery: &mut Delivery| {
            delivery.on_tick(cx);
            delivery.is_over()
        };
        let trial = self.trial.take_if(|trial| has_ended(&mut trial.delivery));
        let ended = self.running.take_if(|running| has_ended(&mut running.delivery));

        if let Some(Running { number, delivery }) = ended {
            self.delivered = Some(number);
            self.failed_deliveries =
                if delivery.failures.is_empty() { 0 } else { self.failed_deliveries + 1 };
            if let Some(watch) = &mut self.watch
                && watch.attempt.as_ref().is_some_and(|attempt| attempt.number == number)
            {
                watch.on_attempt_ended(&self.ledger, cx);
            }
        }
        if let Some(trial) = trial {
            trial.respond(cx);
        }
    }
}

impl Part for Alerts {
    type Peers<'a> = (&'a mut StatusCollector, View<'a>);

    #[inline(always)]
    fn handle(&mut self, input: Input<'_>, (status, view): Self::Peers<'_>, cx: &mut Cx<'_>) {
        match input {
            Input::Start | Input::Reload => self.configure(cx),
            Input::Tick if self.group.is_some() || self.deadline.is_some() => self.advance(status, view, cx),
            Input::Child(id, status, output) => self.on_child(id, status, output, cx),
            Input::File(id, result) => self.on_file(id, result, cx),
            Input::Call(call, news) => self.on_call(call, news, cx),
            Input::Answers(number, answers) => self.on_answers(number, answers, cx),
            _ => {}
        }
    }

    fn deadline(&self) -> Option<Instant> {
        self.deadline
    }
}
