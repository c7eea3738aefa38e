//! Connects to the backends that generated files list, because an instance's own check cannot see a firewall on the way to it.
//!
//! `problems/host/backends.rs` makes the problems. Invariants: a result changes nothing but reports. A backend is running, is in
//! exactly one queue, or has passed its only probe. Connections begin at a bounded rate, however many backends there are or fail.
//! Only an [inquiry](inquiries) begins a few out of turn.

mod inquiries;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use self::inquiries::Inquiries;
use super::sites::serving_member;
use crate::cx::Cx;
use crate::cx::ids::ChildOwner;
use crate::cx::part::{Input, Part};
use crate::features::files::{Backend, Report};
use crate::features::health::Trial;
use villein_config::entry::check::{CheckRule, CheckTarget, Method, Url};
use villein_config::entry::file::Probing;
use villein_core::io::StreamId;
use villein_core::member::CallNews;
use villein_core::note::Level;
use villein_core::time::{Duration, Instant};
use villein_model::io::{ChildId, ChildStatus, ProbeError};
use villein_model::limits::DRAIN_PROBES;
use villein_model::monitor::{Monitor, Policy, Retry, Transition};
use villein_model::mysql;
use villein_model::peer::PeerMessage;
use villein_model::text::escape;

const POLICY: Policy = Policy {
    // With the retries, a failure is reported within 70 s.
    interval: Duration::from_secs(55),
    // The retries outlast the detection of a failed host, and a quick restart of a backend.
    failures: 4,
    successes: 1,
    // A backend that has a warning is still probed often, so that a repair shows soon.
    retry: Retry::Fixed { tolerated: Duration::from_secs(4), failing: Duration::from_secs(10) },
};

/// Time that a connection may take. It covers one lost SYN.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Shortest time between any two connections. With more than 550 backends, each gets its turn less often.
const CONNECT_PAUSE: Duration = Duration::from_millis(100);

/// Connections at a time, beside those of inquiries. Each takes a place among the children.
const CONNECTIONS_MAX: usize = 8;

#[derive(Debug, Default)]
pub(crate) struct Backends {
    all: BTreeMap<Backend, State>,
    /// The version of the files' listings that `all` follows.
    version: u64,
    /// The backends that have begun to fail. They go first, so that a long round does not delay a warning.
    retries: BTreeSet<(Instant, Backend)>,
    /// All others that are not running.
    queue: BTreeSet<(Instant, Backend)>,
    running: Vec<Attempt>,
    inquiries: Inquiries,
    /// The earliest time of the next connection.
    paused_until: Instant,
    /// When the next connection or timeout is due. Every input of the agent asks for it.
    due: Option<Instant>,
}

#[derive(Debug, Default)]
struct State {
    monitor: Monitor,
    failure: Option<Failure>,
    is_banned: bool,
    /// Whether a file asks for it to be probed again after a success.
    is_repeated: bool,
    /// Whether it is in no queue, because none does.
    is_done: bool,
}

/// The failures since the last success.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) since: Instant,
    pub(crate) why: String,
}

#[derive(Debug)]
struct Attempt {
    backend: Backend,
    began: Instant,
    trial: Trial,
}

impl Attempt {
    fn start(backend: Backend, cx: &mut Cx<'_>) -> Attempt {
        let trial = Trial::start(ChildOwner::Backends, rule_for(&backend), Vec::new(), cx);
        Attempt { backend, began: cx.clock.now, trial }
    }
}

impl Backends {
    fn on_child(&mut self, id: ChildId, status: &ChildStatus, output: &[u8], cx: &mut Cx<'_>) {
        self.collect(mysql::is_ban(output), cx, |trial, cx| trial.on_child(id, status, output, cx));
        self.schedule();
    }

    fn on_call(&mut self, call: StreamId, news: &CallNews, cx: &mut Cx<'_>) {
        self.inquiries.forget(call);
        if let CallNews::Heard { body, .. } = news {
            let Some(PeerMessage::ProbeBackends(addrs)) = PeerMessage::decode(body) else {
                return cx.hang_up(call);
            };
            let probed = self.probe_now(&addrs.into_iter().take(DRAIN_PROBES).collect(), cx);
            self.inquiries.add(call, probed, cx);
        }
        self.schedule();
    }

    /// Connects to the listed backends at these addresses, unless it does already. Returns those whose results are coming.
    fn probe_now(&mut self, addrs: &BTreeSet<SocketAddr>, cx: &mut Cx<'_>) -> BTreeSet<SocketAddr> {
        let mut probed = BTreeSet::new();
        for (backend, state) in self.all.iter_mut().filter(|(backend, _)| addrs.contains(&backend.addr)) {
            if !is_expected(backend, cx) {
                continue;
            }
            if !self.running.iter().any(|attempt| attempt.backend.addr == backend.addr) {
                if self.running.len() >= CONNECTIONS_MAX + DRAIN_PROBES {
                    continue;
                }
                state.is_done = false;
                self.retries.retain(|(_, queued)| queued != backend);
                self.queue.retain(|(_, queued)| queued != backend);
                self.running.push(Attempt::start(backend.clone(), cx));
            }
            probed.insert(backend.addr);
        }
        probed
    }

    pub(crate) fn has_any(&self) -> bool {
        !self.all.is_empty()
    }

    /// The backends that should answer, and have failed all retries.
    pub(crate) fn unreachable(&self, cx: &Cx<'_>) -> BTreeMap<&Backend, &Failure> {
        let failing =
            self.all.iter().filter(|(backend, state)| state.monitor.is_failing() && is_expected(backend, cx));
        failing.filter_map(|(backend, state)| Some((backend, state.failure.as_ref()?))).collect()
    }

    /// The MySQL servers that have banned this host.
    pub(crate) fn banning(&self) -> impl Iterator<Item = &Backend> {
        self.all.iter().filter(|(_, state)| state.is_banned).map(|(backend, _)| backend)
    }

    /// A backend that stays listed keeps its results and its turn. A new one is due at once.
    fn follow(&mut self, files: Report<'_>, now: Instant) {
        self.version = files.backends_version();
        let mut listed = BTreeMap::<&Backend, bool>::new();
        for (_, probing, backends) in files.backends() {
            for backend in backends {
                *listed.entry(backend).or_default() |= probing == Probing::Repeated;
            }
        }
        self.all.retain(|backend, _| listed.contains_key(&backend));
        self.retries.retain(|(_, backend)| listed.contains_key(&backend));
        self.queue.retain(|(_, backend)| listed.contains_key(&backend));

        for (backend, is_repeated) in listed {
            let is_due = self.all.get(backend).is_none_or(|state| state.is_done && is_repeated);
            let state = self.all.entry(backend.clone()).or_default();
            state.is_repeated = is_repeated;
            state.is_done &= !is_due;
            // An attempt outlives the removal of its backend, because it still counts against the limit.
            if is_due && !self.running.iter().any(|attempt| attempt.backend == *backend) {
                self.queue.insert((now, backend.clone()));
            }
        }
    }

    fn start_next(&mut self, cx: &mut Cx<'_>) {
        let now = cx.clock.now;
        while self.paused_until <= now && self.running.len() < CONNECTIONS_MAX {
            let Some(backend) = self.take_due(now) else { return };
            if !is_expected(&backend, cx) {
                let state = self.all.get_mut(&backend).expect("a queued backend is listed");
                *state = State { is_repeated: state.is_repeated, ..State::default() };
                self.queue.insert((now + POLICY.interval, backend));
                continue;
            }

            self.running.push(Attempt::start(backend, cx));
            self.paused_until = now + CONNECT_PAUSE;
        }
    }

    fn take_due(&mut self, now: Instant) -> Option<Backend> {
        let mut queues = [&mut self.retries, &mut self.queue].into_iter();
        let queue = queues.find(|queue| queue.first().is_some_and(|(due, _)| *due <= now))?;
        queue.pop_first().map(|(_, backend)| backend)
    }

    /// Offers an event to each attempt, and counts those that it ends.
    fn collect(
        &mut self,
        is_ban: bool,
        cx: &mut Cx<'_>,
        mut result_of: impl FnMut(&mut Trial, &mut Cx<'_>) -> Option<Result<(), ProbeError>>,
    ) {
        for mut attempt in std::mem::take(&mut self.running) {
            match result_of(&mut attempt.trial, cx) {
                Some(result) => self.count(attempt, result.map_err(|error| error.message), is_ban, cx),
                None => self.running.push(attempt),
            }
        }
    }

    fn count(&mut self, attempt: Attempt, result: Result<(), String>, is_ban: bool, cx: &mut Cx<'_>) {
        let Attempt { backend, began, .. } = attempt;
        self.inquiries.on_result(backend.addr, result.is_ok(), cx);
        let Some(state) = self.all.get_mut(&backend) else { return };

        state.is_banned = is_ban;
        let transition = state.monitor.on_run(began, result.is_ok(), &POLICY);
        let since = state.monitor.history().failing_since();
        state.failure = since.zip(result.err()).map(|(since, why)| Failure { since, why });
        if transition != Transition::None {
            log(&backend, state.failure.as_ref(), cx);
        }

        let has_failed = state.failure.is_some();
        if has_failed && !state.monitor.is_failing() {
            self.retries.insert((state.monitor.due(), backend));
        } else if has_failed || state.is_repeated {
            self.queue.insert((state.monitor.due(), backend));
        } else {
            state.is_done = true;
        }
    }

    fn schedule(&mut self) {
        debug_assert_eq!(
            self.all.values().filter(|state| !state.is_done).count(),
            self.retries.len()
                + self.queue.len()
                + self.running.iter().filter(|attempt| self.all.contains_key(&attempt.backend)).count(),
            "a backend is running or queued"
        );

        let firsts = [&self.retries, &self.queue].into_iter().filter_map(|queue| queue.first());
        let next = firsts.map(|(due, _)| self.paused_until.max(*due)).min();
        let has_room = self.running.len() < CONNECTIONS_MAX;
        let timeouts = self.running.iter().filter_map(|attempt| attempt.trial.deadline());
        self.due = timeouts.chain(next.filter(|_| has_room)).chain(self.inquiries.deadline()).min();
    }
}

impl Part for Backends {
    type Peers<'a> = Report<'a>;

    #[inline(always)]
    fn handle(&mut self, input: Input<'_>, files: Self::Peers<'_>, cx: &mut Cx<'_>) {
        match input {
            Input::Child(id, status, output) => return self.on_child(id, status, output, cx),
            Input::Call(call, news) => return self.on_call(call, news, cx),
            _ => {}
        }

        let is_outdated = self.version != files.backends_version();
        let is_due = self.due.is_some_and(|due| due <= cx.clock.now);
        if !matches!(input, Input::Tick) || !is_outdated && !is_due {
            return;
        }

        if is_outdated {
            self.follow(files, cx.clock.now);
        }
        self.collect(false, cx, Trial::on_tick);
        self.inquiries.answer_due(cx);
        self.start_next(cx);
        self.schedule();
    }

    #[inline]
    fn deadline(&self) -> Option<Instant> {
        self.due
    }
}

/// Whether a failure to connect would be news. A backend that is unhealthy, drained or on a failed host has its own report.
pub(crate) fn is_expected(backend: &Backend, cx: &Cx<'_>) -> bool {
    // No network lies before this host's own address. A host without its cluster has probably lost its own network.
    if backend.addr.ip() == cx.settings.node.addr.ip().to_canonical() || cx.stale.is_some() {
        return false;
    }

    let mut instances = cx.services.on(&backend.host);
    serving_member(&backend.host, cx).is_some()
        && (backend.instance.is_none()
            || instances.any(|one| one.addr() == backend.addr && one.health.gets_traffic()))
}

fn rule_for(backend: &Backend) -> CheckRule {
    let method = Method::Tcp(Url::own(backend.addr.port()));
    let rule = CheckRule::new(CheckTarget::Host, String::new(), method, [None; 4]);
    CheckRule {
        address: Some(backend.addr.ip()),
        timeout: CONNECT_TIMEOUT,
        ..rule.expect("the defaults of a check are valid")
    }
}

fn log(backend: &Backend, failure: Option<&Failure>, cx: &mut Cx<'_>) {
    let name = format!("backend {} at {}", escape::line(&backend.host), backend.addr);
    match failure {
        Some(Failure { why, .. }) => cx.log(Level::Warn, "agent", &format!("cannot reach {name}: {why}")),
        None => cx.log(Level::Info, "agent", &format!("{name} is reachable again")),
    }
}
