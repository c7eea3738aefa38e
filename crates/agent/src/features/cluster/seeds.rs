//! Seeds: addresses that lead to the cluster. They are joined until that succeeds, and checked for ever after
//! (agent.md 8.2, 20.3 and 20.4).
//!
//! Until its first success, the retry join works as in Serf, with a few quiet attempts during its first pause. After that, the seeds are looked up again from time to
//! time, and those that are not live members are contacted. Addresses that were joined in other ways or before a
//! restart are checked like this from the start. So separated parts of a cluster find each other again, and a seed with
//! a new address is found. A node that sees no other member checks as often as it would retry; other nodes check
//! seldom.
//!
//! Invariant: only the retry join can end the agent; healing logs nothing at INFO unless it found members.

use crate::cx::Cx;
use crate::cx::effect::{Effect, JoinOutcome, JoinPurpose, ReplyTo};
use villein_config::entry::join::Target;
use villein_core::backoff::Backoff;
use villein_core::command::Command;
use villein_core::gotext;
use villein_core::limits::{SEED, SEEDS};
use villein_core::note::Level;
use villein_core::rng::Rng;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant, earliest};

/// Most retry intervals between two checks of the seeds by a node that sees other members; the least is half as many.
/// With the default of 30 s this is every 5 to 10 minutes.
const HEALING_PATIENCE: u32 = 20;

/// Time after which the addresses in `retry_join` no longer wait for its names.
const SLOW_LOOKUP: Duration = Duration::from_millis(500);

/// Members of a large cluster with that setting that check the join addresses in each `retry_interval`, at least.
const BOOTSTRAP_DIALERS: u32 = 20;

/// Pause between the early attempts of `retry_join`, which end when `retry_interval` is over.
const EARLY_BACKOFF: Backoff = Backoff::unbounded(Duration::from_secs(1));

/// The seeds of one agent.
#[derive(Debug)]
pub(crate) struct Seeds {
    rng: Rng,
    /// Addresses that were joined by clients and before a restart; the latest last.
    learned: Vec<Text>,
    retry: Option<Retry>,
    healing: Healing,
}

#[derive(Debug)]
struct Retry {
    attempts: u32,
    /// Time of the next attempt; `None` while one runs.
    at: Option<Instant>,
    /// Time of the next [early](JoinPurpose::Early) attempt, and the pause after it.
    early: Option<Instant>,
    backoff: Backoff,
}

impl Retry {
    /// Plans an early attempt, if it comes before the next regular one.
    fn hurry(&mut self, now: Instant) {
        let early = now + self.backoff.next_delay();
        self.early = (self.attempts == 1 && self.at.is_some_and(|at| early < at)).then_some(early);
    }
}

/// State of the checks for seeds that may be in another partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Healing {
    /// There are no seeds, or the agent is starting or ending.
    Off,
    Waits(Instant),
    Runs,
}

impl Seeds {
    /// Creates the seeds of an agent. `learned` are the addresses that were joined before a restart.
    pub(crate) fn new(learned: &[Text], seed: [u8; 32]) -> Seeds {
        let rng = Rng::new(seed);
        let mut seeds = Seeds { rng, learned: Vec::new(), retry: None, healing: Healing::Off };
        for text in learned {
            seeds.learn(text);
        }
        seeds
    }

    /// Starts the retry join, if there is one, and the checks of the other seeds. Call it when the agent runs.
    pub(crate) fn begin(&mut self, cx: &mut Cx<'_>) {
        if !cx.settings.retry_join.is_empty() {
            let now = cx.clock.now;
            let are_mixed = (1..cx.settings.retry_join.len()).contains(&addresses(cx).count());
            let early = are_mixed.then_some(now + SLOW_LOOKUP);
            self.retry = Some(Retry { attempts: 0, at: Some(now), early, backoff: EARLY_BACKOFF });
        }
        self.wait(cx);
        self.on_tick(cx);
    }

    /// Ends the retry join and the checks.
    pub(crate) fn stop(&mut self) {
        self.retry = None;
        self.healing = Healing::Off;
    }

    /// Makes the next attempts due now. One that is under way may have begun without a link, so it does not count.
    pub(crate) fn dial(&mut self, now: Instant) {
        if let Some(retry) = &mut self.retry {
            retry.early = Some(now);
        }
        if self.healing != Healing::Off {
            self.healing = Healing::Waits(now);
        }
    }

    /// Starts the joins that are due.
    pub(crate) fn on_tick(&mut self, cx: &mut Cx<'_>) {
        if let Some(retry) = &mut self.retry
            && retry.at.take_if(|at| *at <= cx.clock.now).is_some()
        {
            let replay = cx.settings.replay_on_join;
            cx.log(Level::Info, "agent", &format!("Joining cluster...(replay: {replay})"));
            let texts = texts(&cx.settings.retry_join).collect();
            cx.emit(Effect::Join { purpose: JoinPurpose::Retry, texts, replay });
        }
        if let Some(retry) = &mut self.retry
            && retry.early.take_if(|at| *at <= cx.clock.now).is_some()
        {
            // While the first attempt waits for a name server, the addresses need none.
            let is_waiting = retry.attempts == 0;
            let texts: Vec<Text> =
                if is_waiting { addresses(cx).collect() } else { texts(&cx.settings.retry_join).collect() };
            // A join without addresses would succeed.
            if !texts.is_empty() {
                cx.emit(Effect::Join {
                    purpose: JoinPurpose::Early,
                    texts,
                    replay: cx.settings.replay_on_join,
                });
            }
        }
        let Healing::Waits(at) = &mut self.healing else { return };
        let soon = cx.clock.now + cx.settings.retry_interval;
        if *at > soon && !cx.node.others_live() {
            *at = soon;
        }
        if *at <= cx.clock.now {
            self.heal(cx);
        }
    }

    /// Time at which the next join is due.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let healing = match self.healing {
            Healing::Waits(at) => Some(at),
            Healing::Off | Healing::Runs => None,
        };
        self.retry.as_ref().map_or(healing, |retry| earliest([retry.at, retry.early, healing]))
    }

    /// Handles the outcome of an attempt of the retry join. Returns whether no attempt is left.
    pub(crate) fn on_retried(&mut self, ended: &JoinOutcome, cx: &mut Cx<'_>) -> bool {
        let Some(retry) = &mut self.retry else { return false };
        match &ended.result {
            Ok(count) => {
                cx.log(Level::Info, "agent", &format!("Join completed. Synced with {count} initial agents"));
                self.retry = None;
                self.wait(cx);
                false
            }
            Err(_) if ended.purpose == JoinPurpose::Early => {
                if retry.attempts > 0 && retry.early.is_none() {
                    retry.hurry(cx.clock.now);
                }
                false
            }
            Err(_)
                if cx.settings.retry_max > 0 && retry.attempts >= cx.settings.retry_max && !ended.refused =>
            {
                cx.log(Level::Err, "agent", "maximum retry join attempts made, exiting");
                self.retry = None;
                true
            }
            Err(why) => {
                retry.attempts = retry.attempts.saturating_add((!ended.refused).into());
                let interval = cx.settings.retry_interval;
                retry.at = Some(cx.clock.now + interval);
                retry.hurry(cx.clock.now);
                let interval = gotext::duration(interval);
                cx.log(Level::Warn, "agent", &format!("Join failed: {why}, retrying in {interval}"));
                false
            }
        }
    }

    /// Handles the end of a round of healing.
    pub(crate) fn on_healed(&mut self, cx: &mut Cx<'_>) {
        if self.healing == Healing::Runs {
            self.wait(cx);
        }
    }

    /// Remembers the addresses at which a node answered, for healing and for the time after a restart.
    pub(crate) fn on_reached(&mut self, reached: &[Text], cx: &mut Cx<'_>) {
        let seeds: Vec<Text> = reached.iter().filter(|text| text.len() <= SEED).cloned().collect();
        if seeds.is_empty() {
            return;
        }
        for text in &seeds {
            self.learn(text);
        }
        if self.healing == Healing::Off {
            self.wait(cx);
        }
        cx.command(ReplyTo::Nobody, Command::RememberSeeds(seeds));
    }

    fn learn(&mut self, text: &Text) {
        self.learned.retain(|known| known != text);
        self.learned.push(text.clone());
        let surplus = self.learned.len().saturating_sub(SEEDS);
        self.learned.drain(..surplus);
    }

    /// Contacts the seeds that are not live members. Seeds that the retry join still tries are left to it.
    fn heal(&mut self, cx: &mut Cx<'_>) {
        let retried: &[String] = if self.retry.is_none() { &cx.settings.retry_join } else { &[] };
        let mut seeds: Vec<Text> = Vec::new();
        for text in texts(retried).chain(texts(&cx.settings.start_join)).chain(self.learned.iter().cloned()) {
            if !seeds.contains(&text) && seeds.len() < SEEDS {
                seeds.push(text);
            }
        }
        if seeds.is_empty() {
            self.healing = Healing::Off;
            return;
        }
        self.healing = Healing::Runs;
        let replay = cx.settings.replay_on_join;
        cx.emit(Effect::Join {
            purpose: JoinPurpose::Healing { draw: self.rng.u64() },
            texts: seeds,
            replay,
        });
    }

    /// Sets the time of the next round. A long wait has a large random part, so that nodes that started together do not
    /// stay in step.
    fn wait(&mut self, cx: &Cx<'_>) {
        let interval = cx.settings.retry_interval;
        let wait = if cx.node.others_live() {
            let longest = interval.saturating_mul(patience(cx));
            longest / 2 + self.rng.duration_below((longest / 2).max(Duration::from_nanos(1)))
        } else {
            interval
        };
        self.healing = Healing::Waits(cx.clock.now + wait);
    }
}

/// Most retry intervals between two rounds. Rebuilt seeds would create a second store unless some member dials them soon.
fn patience(cx: &Cx<'_>) -> u32 {
    if cx.settings.bootstrap_expect.is_none() {
        return HEALING_PATIENCE;
    }
    (cx.node.live_nodes() as u32 / BOOTSTRAP_DIALERS).clamp(1, HEALING_PATIENCE)
}

/// Texts of `retry_join` that need no lookup.
fn addresses<'a>(cx: &Cx<'a>) -> impl Iterator<Item = Text> + use<'a> {
    let settings = cx.settings;
    texts(&settings.retry_join)
        .filter(|text| matches!(Target::parse(text, settings.bind_port), Ok(Target::Address(_))))
}

fn texts(configured: &[String]) -> impl Iterator<Item = Text> {
    configured.iter().map(|text| Text::from(text.as_str()))
}
