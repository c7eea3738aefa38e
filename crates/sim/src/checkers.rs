//! Rules that must hold in every world, one in each file.
//!
//! A [`Checker`] observes the world and reports when its rule is broken. It also counts how often it applied the rule,
//! because a rule that was never applied proves nothing. Changes in what the nodes believe about each other are found
//! here, once for all checkers.
//!
//! Some rules hold only while the network and the processes are healthy; they ask the [`Past`]. Rules about the final
//! state hold after the world has had no faults for [`agreement`](crate::bounds::Bounds::agreement).

/// Names the rule of a [`Checker`] that counts its uses in the field `judged`.
macro_rules! rule {
    ($words:literal) => {
        fn rule(&self) -> &'static str {
            $words
        }

        fn judged(&self) -> u64 {
            self.judged
        }
    };
}

mod accuracy;
mod agreement;
mod authority;
mod budget;
mod clocks;
mod completeness;
mod coordinates;
mod dissemination;
mod grace_period;
mod incarnations;
mod keys;
mod lists;
mod names;
mod once;
mod queries;
mod quiet;
mod refutation;
mod replay;
mod restarts;
mod resurrection;
mod returns;
mod self_alive;
mod starts;
mod succession;
mod suspicion;
#[cfg(test)]
mod tests;
mod transitions;

pub(crate) use self::returns::Returns;

use crate::network::HostId;
use crate::past::Past;
use crate::world::{Sight, Watcher, World};
use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use villein_core::Node;
use villein_core::crypto::Keyring;
use villein_core::member::{Absence, Standing, State};
use villein_core::snapshot::Restored;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

/// Creates a checker for each rule.
pub fn all() -> Vec<Box<dyn Checker>> {
    vec![
        Box::<incarnations::Incarnations>::default(),
        Box::<succession::Succession>::default(),
        Box::<resurrection::Resurrection>::default(),
        Box::<authority::Authority>::default(),
        Box::<self_alive::SelfAlive>::default(),
        Box::<refutation::Refutation>::default(),
        Box::<suspicion::Suspicions>::default(),
        Box::<grace_period::GracePeriod>::default(),
        Box::<accuracy::Accuracy>::default(),
        Box::<completeness::Completeness>::default(),
        Box::<clocks::Clocks>::default(),
        Box::<once::Once>::default(),
        Box::<replay::Replay>::default(),
        Box::<dissemination::Dissemination>::default(),
        Box::<transitions::Transitions>::default(),
        Box::<lists::Lists>::default(),
        Box::<restarts::Restarts>::default(),
        Box::<starts::Starts>::default(),
        Box::<queries::Queries>::default(),
        Box::<names::Names>::default(),
        Box::<keys::Keys>::default(),
        Box::<budget::Budget>::default(),
        Box::<coordinates::Coordinates>::default(),
        Box::<quiet::Quiet>::default(),
        Box::<agreement::Agreement>::default(),
    ]
}

/// Belief of a node's gossip layer about a member, which may be the node itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Opinion {
    /// State of the member.
    pub state: State,
    /// Incarnation of the newest accepted claim.
    pub incarnation: u32,
}

impl From<&Standing<'_>> for Opinion {
    fn from(standing: &Standing<'_>) -> Opinion {
        Opinion { state: standing.state, incarnation: standing.incarnation }
    }
}

/// Change of a node's belief about a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change<'a> {
    /// Host of the node that changed its belief.
    pub of: HostId,
    /// Name of the member.
    pub about: &'a Text,
    /// Earlier belief; `None` if the member was unknown.
    pub before: Option<Opinion>,
    /// New belief; `None` if the member has been forgotten.
    pub after: Option<Opinion>,
}

/// Result of a check; `Err` says what breaks the rule.
pub type Verdict = Result<(), String>;

/// Evidence that a checker can use.
#[derive(Clone, Copy, Debug)]
pub struct Scene<'a> {
    /// Present state of the world.
    pub world: &'a World,
    /// History of the world.
    pub past: &'a Past,
}

impl Scene<'_> {
    /// Time on the clock of a host at present.
    fn clock(&self, host: HostId) -> Instant {
        self.world.host(host).drift.local(self.world.now())
    }

    /// Belief of a host's node about the member with this name.
    fn opinion(&self, host: HostId, about: &Text) -> Option<Opinion> {
        let mut standings = self.world.node(host)?.standings();
        standings.find(|standing| standing.name == about.as_bytes()).map(|standing| Opinion::from(&standing))
    }

    /// What the snapshot says on the disk of a host.
    fn restored(&self, host: HostId) -> Restored {
        let host = self.world.host(host);
        Restored::parse(host.disk().bytes(), host.config().rejoin_after_leave)
    }

    /// Whether the node of a host has waited in vain for the member with this name.
    fn is_overdue(&self, host: HostId, about: &Text) -> bool {
        let absence = self.world.node(host).and_then(|node| node.absence(about));
        matches!(absence, Some(Absence::NotRestarted | Absence::NotBack))
    }

    /// Name of the node whose host has this address.
    fn names(&self, addr: SocketAddr) -> Option<&Text> {
        Some(self.world.host(self.world.host_at(addr)?).name())
    }

    /// Whether the process of a host has run for so long, and without any fault, that all other nodes must know it.
    fn is_settled(&self, host: HostId) -> bool {
        let host = self.world.host(host);
        host.is_well() && !host.is_leaving() && self.past.has_recovered(host.since(), self.world.now())
    }

    /// All hosts whose process runs.
    fn running(&self) -> impl Iterator<Item = HostId> {
        self.world.hosts().filter(|(_, host)| host.node().is_some()).map(|(id, _)| id)
    }

    /// Whether two nodes can read each other's messages.
    fn understand_each_other(&self, one: HostId, other: HostId) -> bool {
        let label = |host| self.past.config(host).map(|config| &config.label);
        let keyring = |host| self.world.node(host).and_then(|node| node.keyring());
        label(one) == label(other)
            && match (keyring(one), keyring(other)) {
                (None, None) => true,
                (Some(one), Some(other)) => can_talk(one, other),
                _ => false,
            }
    }
}

/// Whether each node has the key with which the other encrypts.
fn can_talk(one: &Keyring, other: &Keyring) -> bool {
    one.keys().contains(other.primary()) && other.keys().contains(one.primary())
}

/// A rule and its check.
pub trait Checker {
    /// The rule in a few words, such as `incarnations never fall`.
    fn rule(&self) -> &'static str;

    /// Number of times that the rule was applied.
    fn judged(&self) -> u64;

    /// Checks an observation.
    fn see(&mut self, _scene: &Scene<'_>, _sight: &Sight<'_>) -> Verdict {
        Ok(())
    }

    /// Takes note that all running nodes have come to know each other at once, without any event.
    fn on_acquainted(&mut self, _scene: &Scene<'_>) {}

    /// Checks a changed belief. The call comes after the [`Sight::Action`]s of the same input and before its
    /// [`Sight::Handled`].
    fn weigh(&mut self, _scene: &Scene<'_>, _change: &Change<'_>) -> Verdict {
        Ok(())
    }

    /// Checks the world at its end, after it has been without faults for long enough to recover.
    fn conclude(&mut self, _scene: &Scene<'_>) -> Verdict {
        Ok(())
    }
}

/// A broken rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Time at which it was found.
    pub at: Instant,
    /// Rule that is broken; see [`Checker::rule`].
    pub rule: &'static str,
    /// Description of what broke the rule.
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Violation { at, rule, what } = self;
        write!(f, "rule violated after {:.3} s: {rule}: {what}", at.as_nanos() as f64 / 1e9)
    }
}

/// A value for each host, by its number.
#[derive(Debug, Default)]
struct PerHost<T>(Vec<T>);

impl<T: Default> PerHost<T> {
    fn of(&mut self, host: HostId) -> &mut T {
        if self.0.len() <= host.index() {
            self.0.resize_with(host.index() + 1, T::default);
        }
        &mut self.0[host.index()]
    }
}

/// Belief of a node about a member, and the time since which the node counts the member as live or as gone.
#[derive(Clone, Debug)]
struct View {
    about: Text,
    opinion: Opinion,
    since: Instant,
}

/// Applies all rules to one world.
#[derive(Default)]
pub struct Court {
    checkers: Vec<Box<dyn Checker>>,
    past: Past,
    /// Views of each node, in the node's order.
    views: PerHost<Vec<View>>,
    /// In a large world, views are compared only when the node's own counters say that they differ.
    versions: Option<PerHost<[u64; 3]>>,
    violation: Option<Violation>,
}

impl Court {
    /// Creates a court with these rules.
    pub fn new(checkers: Vec<Box<dyn Checker>>) -> Court {
        Court { checkers, ..Court::default() }
    }

    /// The first broken rule.
    pub fn violation(&self) -> Option<&Violation> {
        self.violation.as_ref()
    }

    /// Each rule with the number of times that it was applied.
    pub fn judged(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.checkers.iter().map(|checker| (checker.rule(), checker.judged()))
    }

    /// Applies the rules about the final state, after the world has been without faults for long enough to recover.
    pub fn conclude(&mut self, world: &World) {
        self.ask(world, |checker, scene| checker.conclude(scene));
    }

    /// Asks the same rules before they have to hold. If they do, the cluster counts as recovered.
    pub(crate) fn conclude_early(&mut self, world: &World) -> bool {
        let scene = Scene { world, past: &self.past };
        let holds = self.checkers.iter_mut().all(|checker| checker.conclude(&scene).is_ok());
        if holds {
            self.past.agreed = Some(world.now());
        }
        holds
    }

    /// Follows [`World::acquaint`], with which a large world begins.
    pub(crate) fn on_acquainted(&mut self, world: &World) {
        // The views share their names, because there are millions of them.
        let names: BTreeMap<&[u8], &Text> =
            world.hosts().map(|(_, host)| (host.name().as_bytes(), host.name())).collect();
        for (id, host) in world.hosts() {
            let view = |standing: Standing<'_>| View {
                about: names[standing.name].clone(),
                opinion: Opinion::from(&standing),
                since: world.now(),
            };
            *self.views.of(id) =
                host.node().into_iter().flat_map(|node| node.standings().map(view)).collect();
        }
        self.versions = Some(PerHost::default());
        self.ask(world, |checker, scene| {
            checker.on_acquainted(scene);
            Ok(())
        });
    }

    fn ask(&mut self, world: &World, mut question: impl FnMut(&mut dyn Checker, &Scene<'_>) -> Verdict) {
        let scene = Scene { world, past: &self.past };
        for checker in &mut self.checkers {
            if let Err(what) = question(checker.as_mut(), &scene) {
                self.violation.get_or_insert(Violation { at: world.now(), rule: checker.rule(), what });
            }
        }
    }

    /// Finds the members about which the node of a host has changed its belief.
    fn compare(&mut self, world: &World, host: HostId) {
        let Some(node) = world.node(host) else { return };
        if let Some(versions) = &mut self.versions
            && std::mem::replace(versions.of(host), node.standings_version()) == node.standings_version()
        {
            return;
        }

        let keep =
            self.past.config(host).map_or(Duration::MAX, |config| config.profile.gossip_to_the_dead_time);
        let (known, mut changes) = (self.views.of(host), Vec::new());
        if !update_in_place(known, node, (world.now(), keep), &mut changes) {
            *known = rearrange(std::mem::take(known), node, (world.now(), keep), &mut changes);
        }
        for (about, before, after) in &changes {
            let change = Change { of: host, about, before: *before, after: *after };
            self.ask(world, |checker, scene| checker.weigh(scene, &change));
        }
    }
}

/// Name of a member, and the belief before and after.
type Turn = (Text, Option<Opinion>, Option<Opinion>);

/// Updates the views if all members with a new belief have kept their places. Returns whether they have.
fn update_in_place(
    views: &mut [View],
    node: &Node,
    times: (Instant, Duration),
    changes: &mut Vec<Turn>,
) -> bool {
    if views.len() != node.standings().len() {
        return false;
    }

    // Nearly always nothing has changed. Equal beliefs need no comparison of their names: members change places, but never
    // together with all beliefs about them.
    let places = views.iter().zip(node.standings()).enumerate();
    let differing: Vec<_> = places
        .filter(|(_, (view, standing))| view.opinion != Opinion::from(standing))
        .map(|(place, (_, standing))| (place, standing))
        .collect();
    if differing.iter().any(|(place, standing)| views[*place].about.as_bytes() != standing.name) {
        return false;
    }

    for (place, standing) in differing {
        views[place] =
            follow(Some(views[place].clone()), (standing.name, Opinion::from(&standing)), times, changes);
    }
    true
}

/// The views in the node's present order.
fn rearrange(
    before: Vec<View>,
    node: &Node,
    times: (Instant, Duration),
    changes: &mut Vec<Turn>,
) -> Vec<View> {
    // Most members keep their places, and only the others need an index.
    let (mut kept, mut moved) = (Vec::with_capacity(before.len()), BTreeMap::new());
    let mut standings = node.standings();
    for (place, view) in before.into_iter().enumerate() {
        if standings.next().is_some_and(|standing| view.about.as_bytes() == standing.name) {
            kept.push(Some(view));
        } else {
            kept.push(None);
            moved.insert(view.about.clone(), (place, view));
        }
    }

    let mut kept = kept.into_iter();
    let after = node.standings().map(|standing| {
        let earlier = kept.next().flatten().or_else(|| Some(moved.remove(standing.name)?.1));
        follow(earlier, (standing.name, Opinion::from(&standing)), times, changes)
    });
    let after = after.collect();

    let forgotten: BTreeMap<usize, View> = moved.into_values().collect();
    changes.extend(forgotten.into_values().map(|view| (view.about, Some(view.opinion), None)));
    after
}

/// Updates a view. If a member was gone for longer than the node has to `keep` it, the node may have forgotten it and
/// learned of it again in one input: then that counts as two changes.
fn follow(
    earlier: Option<View>,
    (name, opinion): (&[u8], Opinion),
    (now, keep): (Instant, Duration),
    changes: &mut Vec<Turn>,
) -> View {
    let Some(View { about, opinion: before, since }) = earlier else {
        let about = Text::from(name);
        changes.push((about.clone(), None, Some(opinion)));
        return View { about, opinion, since: now };
    };
    if before == opinion {
        return View { about, opinion, since };
    }
    let has_returned = !before.state.is_live() && opinion.state.is_live();
    // The node's clock may be a little faster than the world's, so a slightly shorter time is enough.
    let is_new =
        has_returned && opinion.incarnation <= before.incarnation && now.since(since) * 101 / 100 >= keep;
    if is_new {
        changes.push((about.clone(), Some(before), None));
    }
    changes.push((about.clone(), (!is_new).then_some(before), Some(opinion)));
    let since = if before.state.is_live() == opinion.state.is_live() { since } else { now };
    View { about, opinion, since }
}

impl Watcher for Court {
    fn see(&mut self, world: &World, sight: &Sight<'_>) {
        self.past.see(world, sight);
        match sight {
            Sight::Handled(host) => self.compare(world, *host),
            Sight::Started(host) => {
                self.views.of(*host).clear();
                if let Some(versions) = &mut self.versions {
                    *versions.of(*host) = [0; 3];
                }
            }
            _ => {}
        }
        self.ask(world, |checker, scene| checker.see(scene, sight));
    }
}

impl fmt::Debug for Court {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.judged()).finish()
    }
}
