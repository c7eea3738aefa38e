//! Whether this host takes work: not while an operator has drained it, not while one of its checks fails, and not while the
//! machine shuts down.
//!
//! The host stays a member. The reason travels as the tag [`OUT`], which agents of Serf and of older releases carry too,
//! so templates and names leave the host out everywhere. This part alone sets the tag: commands and the configuration
//! leave it as it is.
//!
//! Invariant: whenever no change of tags is under way, the tag says what this part knows.

pub mod checks;
pub(crate) mod until;

use self::checks::Checks;
use self::until::Drained;
use crate::config::Config;
use crate::cx::Cx;
use crate::errand::{Errand, TagChange, Ticket};
use crate::errand::{RequestKind, Waiter};
use crate::escape;
use crate::follow::host::OUT;
use crate::io::{ChildId, ChildStatus};
use crate::limits::WORK_RETRY;
use std::collections::BTreeMap;
use villein_core::command::{Command, Reply};
use villein_core::limits::META;
use villein_core::note::Level;
use villein_core::snapshot::Restored;
use villein_core::text::Text;
use villein_core::time::Instant;
use villein_core::wire::serf::encode_meta;

/// Value of the tag when the reasons are too long for the node's tags.
const SHORT: &str = "yes";

/// Word before the time of a drain, in seconds since 1970, in what is kept.
const SINCE: &str = "since ";

/// Whether a value of the tag [`OUT`] says that an operator has drained the host.
pub fn is_drain(why: &str) -> bool {
    Drained::read(why).is_some()
}

/// Readiness of this host to work.
#[derive(Debug)]
pub(crate) struct Work {
    drained: Option<Drained>,
    /// Whether the machine shuts down. That ends with the boot, so nothing keeps it.
    shuts_down: bool,
    checks: Checks,
    /// What an earlier life has kept about this host.
    before: String,
    /// Whether a change of the tag is under way.
    is_telling: bool,
    /// The last change was refused: the time of the next attempt.
    retry: Option<Instant>,
}

impl Work {
    /// Makes the state of an agent that starts. It keeps the drain of an earlier life, which the snapshot or the tags
    /// file knows, and has the node announce it from the beginning. A host with checks takes no work before they have
    /// succeeded, unless its [surroundings](Work::settle_in) say that it is the same boot.
    pub(crate) fn new(config: &mut Config, restored: &Restored, now: Instant) -> Work {
        let name = Text::from(OUT);
        let kept = config.node.tags.remove(&name).filter(|_| config.tags_file.is_some());
        let told = if restored.drained.is_empty() { kept } else { Some(restored.drained.clone()) };
        let before = told.unwrap_or_default().to_string();
        let checks = Checks::restored(&config.checks, None, now);
        let (drained, shuts_down, is_telling, retry) = (Drained::read(&before), false, false, None);
        let work = Work { drained, shuts_down, checks, before, is_telling, retry };
        if let Some(reasons) = work.told() {
            let fits = |reasons: &str| {
                let mut tags = config.node.tags.clone();
                tags.insert(OUT.into(), reasons.into());
                let mut bytes = Vec::new();
                encode_meta(&tags, config.node.protocol, &mut bytes);
                bytes.len() <= META
            };
            if let Some(reasons) = [&reasons, SHORT].into_iter().find(|reasons| fits(reasons)) {
                config.node.tags.insert(name, reasons.into());
            }
        }
        work
    }

    /// Lets the last results of the checks count, if this host has not been booted since.
    pub(crate) fn settle_in(&mut self, cx: &mut Cx<'_>) {
        let reasons: Vec<String> = self.before.split("; ").map(str::to_owned).collect();
        let since = reasons.iter().find_map(|reason| reason.strip_prefix(SINCE)?.parse().ok());
        cx.counters.drained_at = since.filter(|_| self.drained.is_some());
        if reasons.contains(&boot(cx)) {
            self.checks = Checks::restored(&cx.config.checks, Some(&reasons), cx.clock.now);
            self.tell(cx);
        }
    }

    /// Starts the checks: the agent runs.
    pub(crate) fn begin(&mut self, cx: &mut Cx<'_>) {
        self.checks.begin(cx);
    }

    /// Ends the checks: the agent leaves.
    pub(crate) fn stop(&mut self) {
        self.checks.stop();
    }

    /// Takes up the checks of the configuration after it was read.
    pub(crate) fn replace(&mut self, cx: &mut Cx<'_>) {
        self.checks.replace(cx);
        self.tell(cx);
    }

    /// Drains the host, or ends that. The client is answered when the cluster has been told.
    pub(crate) fn drain(&mut self, client: Ticket, drained: Option<Drained>, cx: &mut Cx<'_>) {
        let before = std::mem::replace(&mut self.drained, drained);
        if before.is_some() && drained.is_none() {
            // Services were changed meanwhile. What was known of them says nothing.
            self.checks.begin_anew(cx.clock.now);
        }
        let (change, fits) = self.change(cx);
        let waiter = Waiter::Rpc(client, RequestKind::Plain);
        if !fits {
            // The client hears why. What the cluster cannot be told must not come into force later.
            self.drained = before;
            return cx.errand(Errand::ChangeTags(waiter, change));
        }
        if before.is_none() {
            cx.counters.drained_at = Some(cx.clock.unix_seconds);
        }
        let text = match (drained, self.told()) {
            (Some(drained), _) => format!("this host is {drained}"),
            (None, None) => "this host takes work again".to_owned(),
            (None, Some(why)) => format!("this host is not drained any more, but takes no work yet: {why}"),
        };
        cx.log(Level::Info, "agent", &escape::line(text.as_bytes()));
        self.keep(cx);
        cx.errand(Errand::ChangeTags(waiter, change));
    }

    /// Takes the host out until the next boot: the machine shuts down. The client is answered when the cluster has been
    /// told.
    pub(crate) fn retire(&mut self, client: Ticket, cx: &mut Cx<'_>) {
        self.shuts_down = true;
        cx.log(Level::Info, "agent", "this host takes no more work: the machine shuts down");
        let (change, _) = self.change(cx);
        cx.errand(Errand::ChangeTags(Waiter::Rpc(client, RequestKind::Plain), change));
    }

    /// Does what is due. `is_awaited` says that somebody waits until this host takes work.
    pub(crate) fn on_tick(&mut self, is_awaited: bool, cx: &mut Cx<'_>) {
        let is_over =
            |drained: &mut Drained| drained.until.is_some_and(|until| until <= cx.clock.unix_seconds);
        if self.drained.take_if(is_over).is_some() {
            cx.log(Level::Info, "agent", "this host takes work again: the time of its drain is over");
            self.tell(cx);
        }
        if self.checks.on_tick(is_awaited, cx) || self.retry.take_if(|at| *at <= cx.clock.now).is_some() {
            self.tell(cx);
        }
    }

    /// Time at which something is due.
    pub(crate) fn deadline(&self, cx: crate::io::Clock) -> Option<Instant> {
        let end = self.drained.and_then(|drained| drained.until).map(|until| {
            let seconds = u64::try_from(until - cx.unix_seconds).unwrap_or(0);
            cx.now + villein_core::time::Duration::from_secs(seconds)
        });
        [end, self.checks.deadline(), self.retry].into_iter().flatten().min()
    }

    /// Handles the end of a child, which may be a check.
    pub(crate) fn on_child(&mut self, child: (ChildId, &ChildStatus), output: &[u8], cx: &mut Cx<'_>) {
        if self.checks.on_child(child, output, cx) {
            self.tell(cx);
        }
    }

    /// Handles the end of a change of the tag.
    pub(crate) fn on_told(&mut self, reply: &Reply, cx: &mut Cx<'_>) {
        self.is_telling = false;
        match reply {
            Reply::Failed(why) => {
                let why = escape::line(why.to_string().as_bytes()).into_owned();
                let text = format!("the cluster cannot be told whether this host takes work: {why}");
                cx.log(Level::Err, "agent", &text);
                self.retry = Some(cx.clock.now + WORK_RETRY);
            }
            // The reasons may have changed meanwhile.
            _ => self.tell(cx),
        }
    }

    /// Keeps what the next life must know: a drain, and the last results of the checks with the boot for which they count.
    fn keep(&mut self, cx: &mut Cx<'_>) {
        let drained = self.drained.map(|drained| drained.to_string());
        let boot = (!cx.config.checks.is_empty() && self.checks.are_known()).then(|| boot(cx));
        cx.counters.drained_at.take_if(|_| drained.is_none());
        let since = cx.counters.drained_at.map(|at| format!("{SINCE}{at}"));
        let kept: Vec<String> =
            drained.into_iter().chain(since).chain(self.checks.failing()).chain(boot).collect();
        let kept = kept.join("; ");
        if self.before != kept {
            self.before.clone_from(&kept);
            cx.command(Waiter::Nobody, Command::RememberDrained(kept.into()));
        }
    }

    /// Changes the tag if it does not say what is known.
    fn tell(&mut self, cx: &mut Cx<'_>) {
        self.keep(cx);
        let (change, _) = self.change(cx);
        let name = Text::from(OUT);
        if !self.is_telling && cx.node.local_member().tags.get(&name) != change.set.get(&name) {
            self.is_telling = true;
            cx.errand(Errand::ChangeTags(Waiter::Work, change));
        }
    }

    /// The change that has the tag say what is known, in short if there is no room for more; and whether that fits.
    fn change(&self, cx: &Cx<'_>) -> (TagChange, bool) {
        let delete = vec![OUT.into()];
        let Some(reasons) = self.told() else {
            return (TagChange { delete, set: BTreeMap::new() }, true);
        };
        let fits = |reasons: &str| {
            let all = cx.node.local_member().tags.into_iter().chain([(OUT.into(), reasons.into())]);
            cx.node.check_tags(&all.collect()).is_ok()
        };
        let reasons = if fits(&reasons) { reasons } else { SHORT.to_owned() };
        let fits = fits(&reasons);
        (TagChange { delete, set: [(OUT.into(), reasons.into())].into() }, fits)
    }

    /// Whether the host takes work.
    pub(crate) fn takes_work(&self) -> bool {
        self.reasons().is_empty()
    }

    /// All reasons why the host takes no work.
    pub(crate) fn reasons(&self) -> Vec<String> {
        // Agents of older releases look for a drain at the beginning.
        let drained = self.drained.map(|drained| drained.to_string());
        let shuts_down = self.shuts_down.then(|| "shuts down".to_owned());
        let own = drained.into_iter().chain(shuts_down);
        own.chain(self.checks.failing()).chain(self.checks.awaited()).collect()
    }

    /// The reasons as the tag tells them; `None` if the host takes work.
    fn told(&self) -> Option<String> {
        let reasons = self.reasons();
        (!reasons.is_empty()).then(|| reasons.join("; "))
    }
}

/// Name of the present boot, in what is kept.
fn boot(cx: &Cx<'_>) -> String {
    format!("boot {}", cx.config.surroundings.boot)
}
