//! The event `problem`: one host tells its handlers when a problem of `status` begins, changes or ends (alerts.md).
//!
//! Of the hosts with the same handlers, the first three by name keep the [`Ledger`]. The first one has the [`watch`], and another
//! takes it if that one goes or falls silent. `changes` decides what is news, `delivery` runs the handlers, and `message` makes
//! their input. Invariants: nothing here needs a quorum, and a host without such a handler has no timer and no file.

mod changes;
mod delivery;
mod message;
mod watch;

use self::delivery::{Delivery, all_handlers};
use self::watch::Watch;
use crate::cx::Cx;
use crate::cx::fanout::Answers;
use crate::cx::ids::FanOutOwner;
use crate::cx::request::{RequestId, Response};
use crate::cx::state_file::{Outcome, StateFile};
use crate::features::cluster::LifecycleState;
use crate::io::{ChildId, ChildStatus, FileContents, FileId};
use crate::limits::{ALERT_POLL, ALERT_RECOVERY};
use crate::model::alerts::{Alert, AlertId, Exchange, Group, Ledger, State};
use crate::model::contact::StaleReason;
use crate::model::peer::PeerMessage;
use crate::model::problem::Severity;
use crate::ops::status::history::ChangeKind;
use crate::ops::status::{StatusCollector, notifiers};
use crate::ops::{Input, View};
use villein_core::internal::earliest;
use villein_core::io::StreamId;
use villein_core::member::CallNews;
use villein_core::text::Text;
use villein_core::time::Instant;

#[derive(Debug, Default)]
pub(crate) struct Alerts {
    /// `None` without a handler.
    group: Option<Group>,
    ledger: Ledger,
    has_opened_file: bool,
    /// The notifying hosts, the state of the cluster for which they were chosen, and the earliest time to do that again.
    hosts: Vec<Text>,
    chosen_for: Option<(u64, Option<StaleReason>)>,
    choose_at: Instant,
    /// When a host before this one has last shown that it has the watch, or this one has got its place.
    heard_at: Instant,
    watch: Option<Watch>,
    /// Whether this host has alerts that the one with the watch may lack, and when it next tries to pass them on.
    hand_over_at: Option<Instant>,
    /// The fan-out with the ledger, and the delivery that it has asked for.
    exchange: Option<(u64, Option<u64>)>,
    /// The delivery on this host, and the number of the last one that has ended.
    delivery: Option<(u64, Delivery)>,
    delivered: Option<u64>,
    test: Option<(RequestId, Delivery)>,
    deadline: Option<Instant>,
}

/// Whether a doubt about the members is more than a moment of a start or a recovery.
fn is_lasting(reason: StaleReason, view: View<'_>, cx: &Cx<'_>) -> bool {
    let now = cx.clock.now;
    let mut recent = view.history.recent(now).take_while(|change| change.at.age(now) < ALERT_RECOVERY);
    reason.is_fault()
        || reason == StaleReason::NotJoined && !recent.any(|change| change.what == ChangeKind::Started)
}

impl Alerts {
    #[inline]
    pub(crate) fn handle(
        &mut self,
        input: Input,
        status: &mut StatusCollector,
        view: View<'_>,
        cx: &mut Cx<'_>,
    ) {
        match input {
            Input::Start | Input::Reload => self.configure(cx),
            Input::Tick if self.group.is_some() || self.deadline.is_some() => self.advance(status, view, cx),
            _ => {}
        }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    fn configure(&mut self, cx: &mut Cx<'_>) {
        let group = cx.settings.dynamic.alert_group();
        if std::mem::replace(&mut self.group, group) == group {
            return;
        }
        (self.chosen_for, self.hosts, self.watch) = (None, Vec::new(), None);
        if !std::mem::replace(&mut self.has_opened_file, true) {
            StateFile::Alerts.open(true, cx);
        } else if group.is_none() {
            self.ledger = Ledger::default();
            StateFile::Alerts.remove(cx);
        }
    }

    /// A disk that hangs must not delay an alert, so nothing waits for the file.
    pub(crate) fn on_file(
        &mut self,
        id: FileId,
        result: &Result<Option<FileContents>, &str>,
        cx: &mut Cx<'_>,
    ) {
        if let Some(Outcome::Read(Some(file))) = StateFile::Alerts.on_file(id, result, cx) {
            self.ledger.merge(Ledger::decode(file).unwrap_or_default(), cx.clock.unix_seconds);
            self.hand_over_at = (!self.ledger.is_empty()).then_some(cx.clock.now);
        }
    }

    fn advance(&mut self, status: &mut StatusCollector, view: View<'_>, cx: &mut Cx<'_>) {
        self.advance_deliveries(cx);
        let mut deadline = None;
        if self.group.is_some() && view.features.cluster.report().state == LifecycleState::Running {
            deadline = earliest([self.choose_hosts(cx), self.choose_role(view, cx)]);
            self.keep_watch(status, view, cx);
            self.hand_over(cx);
            let is_exchanging = self.exchange.is_some();
            let has_unsent = || self.ledger.has_unsent(all_handlers(cx));
            let of_watch = self.watch.as_ref().and_then(|watch| watch.deadline(is_exchanging, has_unsent()));
            deadline = earliest([deadline, of_watch, self.hand_over_at.filter(|_| !is_exchanging)]);
        }
        let deliveries = [self.delivery.as_ref().map(|(_, one)| one), self.test.as_ref().map(|(_, one)| one)];
        let [delivery, test] = deliveries.map(|one| one?.deadline());
        self.deadline = earliest([deadline, delivery, test]);
    }

    /// Returns when it must be called again.
    fn choose_hosts(&mut self, cx: &Cx<'_>) -> Option<Instant> {
        let (now, state) = (cx.clock.now, Some((cx.changes(), cx.stale_services())));
        if self.chosen_for == state {
            return None;
        }
        if now < self.choose_at {
            return Some(self.choose_at);
        }
        let (place, hosts) = (self.place(cx), notifiers(cx));
        if let Some(watch) = self.watch.as_mut().filter(|_| hosts != self.hosts) {
            watch.exchange_at = now;
        }
        (self.hosts, self.chosen_for, self.choose_at) = (hosts, state, now + ALERT_POLL);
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
        self.watch.get_or_insert_with(|| Watch::new(now));
        self.hand_over_at = None;
        None
    }

    fn keep_watch(&mut self, status: &mut StatusCollector, view: View<'_>, cx: &mut Cx<'_>) {
        let (Some(watch), now) = (&mut self.watch, cx.clock.now) else { return };
        // A lone host has nobody to ask.
        watch.has_exchanged |= self.hosts.len() == 1;
        if watch.survey(&mut self.ledger, status, view, cx) {
            StateFile::Alerts.write(self.ledger.encode(), cx);
        }
        if self.ledger.has_unsent(all_handlers(cx)) {
            watch.dispatch(&self.hosts, AlertId::of(&[cx.node.name(), &now.as_nanos().to_be_bytes()]).0, now);
        }
        if watch.attempt.as_ref().is_some_and(|(_, host)| !self.hosts.contains(host)) {
            watch.on_attempt_ended(true, now);
        }
        let attempt = watch.attempt.clone();
        if self.exchange.is_none() && watch.exchange_at <= now {
            let is_remote = attempt.as_ref().is_some_and(|(_, host)| **host != *cx.node.name());
            watch.exchange_at = now + if is_remote { ALERT_POLL } else { watch::period(cx) };
            self.send_ledger(&self.hosts.clone(), attempt.as_ref(), cx);
        }
        if let Some((number, _)) = attempt.filter(|(_, host)| **host == *cx.node.name()) {
            self.deliver(number, cx);
        }
    }

    /// Gives the host with the watch what only this one may know, as after a partition.
    fn hand_over(&mut self, cx: &mut Cx<'_>) {
        if self.exchange.is_none() && self.hand_over_at.is_some_and(|at| at <= cx.clock.now) {
            self.hand_over_at = Some(cx.clock.now + watch::period(cx) / 6);
            self.send_ledger(&Vec::from_iter(self.hosts.first().cloned()), None, cx);
        }
    }

    fn send_ledger(&mut self, hosts: &[Text], attempt: Option<&(u64, Text)>, cx: &mut Cx<'_>) {
        let others = hosts.iter().filter(|host| ***host != *cx.node.name());
        let questions = others.filter_map(|host| {
            let attempt = attempt.filter(|(_, chosen)| chosen == host).map(|(number, _)| *number);
            Some((cx.node.member(host)?, self.message(attempt, cx)?))
        });
        let questions: Vec<_> = questions.collect();
        self.exchange =
            Some((cx.fan_out(FanOutOwner::Alerts, questions), attempt.map(|(number, _)| *number)));
    }

    fn message(&self, attempt: Option<u64>, cx: &Cx<'_>) -> Option<PeerMessage<'static>> {
        let exchange = Exchange {
            group: self.group?,
            from: cx.node.name().into(),
            ledger: self.ledger.clone(),
            attempt,
        };
        Some(PeerMessage::Alerts(exchange.into()))
    }

    /// Merges the ledger in a message. Returns its sender, and its number of a delivery.
    fn take(&mut self, message: &[u8], cx: &mut Cx<'_>) -> Option<(Text, Option<u64>)> {
        let PeerMessage::Alerts(exchange) = PeerMessage::decode(message)? else { return None };
        let Exchange { group, from, ledger, attempt } = *exchange;
        if Some(group) != self.group {
            return None;
        }
        self.ledger.merge(ledger, cx.clock.unix_seconds);
        StateFile::Alerts.write(self.ledger.encode(), cx);
        Some((from, attempt))
    }

    pub(crate) fn on_call(&mut self, call: StreamId, news: &CallNews, cx: &mut Cx<'_>) {
        let CallNews::Heard { body, .. } = news else { return };
        if let Some((from, attempt)) = self.take(body, cx) {
            if *from < *cx.node.name() {
                self.heard_at = cx.clock.now;
            }
            if let Some(number) = attempt {
                self.deliver(number, cx);
            }
            if let Some(answer) = self.message(self.delivered, cx) {
                cx.send(call, &answer);
            }
        }
        cx.hang_up(call);
    }

    pub(crate) fn on_answers(&mut self, number: u64, answers: &Answers, cx: &mut Cx<'_>) {
        let Some((_, asked)) = self.exchange.take_if(|(awaited, _)| *awaited == number) else { return };
        for (host, answer) in answers {
            let ended = answer.as_ref().ok().and_then(|body| self.take(body, cx)).map(|(_, ended)| ended);
            let has_unsent = self.ledger.has_unsent(all_handlers(cx));
            match &mut self.watch {
                Some(watch) if asked.is_some() && watch.attempt == asked.zip(Some(host.clone())) => {
                    if ended.is_none_or(|ended| ended == asked) {
                        watch.on_attempt_ended(has_unsent, cx.clock.now);
                    }
                }
                Some(_) => {}
                None => _ = self.hand_over_at.take_if(|_| ended.is_some()),
            }
        }
        if let Some(watch) = &mut self.watch {
            watch.has_exchanged = true;
        } else if self.hand_over_at.is_none() && self.place(cx).is_none() {
            // It would not hear of their ends.
            self.ledger = Ledger::default();
            StateFile::Alerts.remove(cx);
        }
    }

    /// Begins the delivery with this number, unless that was done, or another one still runs.
    fn deliver(&mut self, number: u64, cx: &mut Cx<'_>) {
        if self.delivery.is_none() && self.delivered != Some(number) {
            self.delivery = Some((number, Delivery::begin(&self.ledger, cx)));
            self.advance_deliveries(cx);
        }
    }

    /// Serves `notify-test`.
    pub(crate) fn send_test(&mut self, client: RequestId, cx: &mut Cx<'_>) {
        let refusal = match (self.group, &self.test) {
            (None, _) => {
                "this host has no handler of the event 'problem'; add one to event_handlers, and reload the agent"
            }
            (_, Some(_)) => "another test is still running on this host",
            _ => {
                let alert = Alert {
                    kind: "test".to_owned(),
                    sentence: format!("this is a test from {}", Text::from(cx.node.name())),
                    ..changes::blank(State::Test, Severity::Info, cx)
                };
                let mut ledger = Ledger::default();
                ledger.put(AlertId::of(&[cx.node.name(), &alert.time.to_be_bytes()]), alert);
                return self.test = Some((client, Delivery::begin(&ledger, cx)));
            }
        };
        cx.respond(client, Response::Done(Err(refusal.to_owned())));
    }

    pub(crate) fn on_child(&mut self, id: ChildId, status: &ChildStatus, output: &[u8], cx: &mut Cx<'_>) {
        if let Some((_, delivery)) = &mut self.delivery {
            delivery.on_child(id, status, output, &mut self.ledger, cx);
            StateFile::Alerts.write(self.ledger.encode(), cx);
        }
        if let Some((_, test)) = &mut self.test {
            test.on_child(id, status, output, &mut Ledger::default(), cx);
        }
    }

    fn advance_deliveries(&mut self, cx: &mut Cx<'_>) {
        let mut has_ended = |delivery: &mut Delivery| {
            delivery.on_tick(cx);
            delivery.is_over()
        };
        let test = self.test.take_if(|(_, test)| has_ended(test));
        if let Some((number, delivery)) = self.delivery.take_if(|(_, delivery)| has_ended(delivery)) {
            self.delivered = Some(number);
            let is_awaited =
                |watch: &&mut Watch| watch.attempt.as_ref().is_some_and(|(awaited, _)| *awaited == number);
            if let Some(watch) = self.watch.as_mut().filter(is_awaited) {
                watch.on_attempt_ended(!delivery.failures.is_empty(), cx.clock.now);
            }
        }
        if let Some((client, Delivery { failures, .. })) = test {
            cx.respond(
                client,
                Response::Done(if failures.is_empty() { Ok(()) } else { Err(failures.join("; ")) }),
            );
        }
    }
}
