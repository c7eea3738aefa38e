//! Small worlds in which single rules are tested, and one in which all rules hold.

use super::*;
use crate::bounds::Bounds;
use crate::host::addr;
use crate::network::Latency;
use crate::seed::Seed;
use crate::world::{Deed, Return};
use std::collections::BTreeSet;
use villein_core::command::{Command, KeyRequest, Outage, QueryParams};
use villein_core::config::Config;
use villein_core::crypto::Key;
use villein_core::member::{Event, Tags};

/// World in which all hosts run, and its history.
pub(super) struct Trial {
    pub(super) world: World,
    pub(super) past: Past,
    pub(super) hosts: Vec<HostId>,
}

impl Trial {
    /// Starts nodes that know each other, with the agent's defaults.
    pub(super) fn new(names: &[&str]) -> Trial {
        Trial::with(names, |_| {})
    }

    /// Starts nodes that know each other; `change` may alter the agent's defaults.
    pub(super) fn with(names: &[&str], change: impl FnMut(&mut Config)) -> Trial {
        let mut trial = Trial::apart(names, change);
        for host in &trial.hosts[1..] {
            let join = Command::Join { addrs: vec![addr(trial.hosts[0])], ignore_old: false };
            trial.world.tell(trial.world.now(), *host, join);
        }
        trial.pass(Duration::from_secs(3));
        trial
    }

    /// Starts nodes that do not know each other. Events are not coalesced.
    pub(super) fn apart(names: &[&str], mut change: impl FnMut(&mut Config)) -> Trial {
        let mut world = World::new(&Seed::new("trial"), Latency::LAN);
        let mut add = |name: &&str| {
            world.add_host(0, name, |config| {
                config.coalesce = None;
                change(config);
            })
        };
        let hosts: Vec<HostId> = names.iter().map(&mut add).collect();
        for host in &hosts {
            world.act(Deed::Start(*host));
        }
        let mut trial = Trial { world, past: Past::default(), hosts };
        trial.pass(Duration::ZERO);
        trial
    }

    pub(super) fn pass(&mut self, duration: Duration) {
        self.world.run_for(duration, &mut self.past);
    }

    /// Fires an event, and waits until the other nodes have received it and written it to their snapshots.
    pub(super) fn fire(&mut self, host: usize, name: &str) {
        let event = Command::UserEvent { name: name.into(), payload: None, coalesce: false };
        self.world.tell(self.world.now(), self.hosts[host], event);
        self.pass(Duration::from_secs(1));
    }

    pub(super) fn scene(&self) -> Scene<'_> {
        Scene { world: &self.world, past: &self.past }
    }

    pub(super) fn see(&self, rule: &mut impl Checker, sight: &Sight<'_>) -> Verdict {
        rule.see(&self.scene(), sight)
    }

    pub(super) fn conclude(&self, rule: &mut impl Checker) -> Verdict {
        rule.conclude(&self.scene())
    }

    /// Shows a rule that the first node has changed its belief about a member.
    pub(super) fn weigh(
        &self,
        rule: &mut impl Checker,
        about: &str,
        before: Option<(State, u32)>,
        after: Option<(State, u32)>,
    ) -> Verdict {
        self.weigh_of(0, rule, about, before, after)
    }

    /// Shows a rule that a node has changed its belief about a member.
    pub(super) fn weigh_of(
        &self,
        of: usize,
        rule: &mut impl Checker,
        about: &str,
        before: Option<(State, u32)>,
        after: Option<(State, u32)>,
    ) -> Verdict {
        let opinion = |(state, incarnation)| Opinion { state, incarnation };
        let (before, after) = (before.map(opinion), after.map(opinion));
        rule.weigh(&self.scene(), &Change { of: self.hosts[of], about: &about.into(), before, after })
    }
}

/// A user event without a payload.
pub(super) fn event(ltime: u64, name: &str) -> Event {
    Event::User { ltime, name: name.into(), payload: None, coalesce: false }
}

/// Key of 16 equal bytes.
pub(super) fn key(number: u8) -> Key {
    Key::from_bytes(&[number; 16]).expect("keys may have 16 bytes")
}

/// Records which members each node believes to be alive, as the court reports it.
#[derive(Default)]
struct Minds(std::rc::Rc<std::cell::RefCell<BTreeSet<(HostId, Text, bool)>>>);

impl Checker for Minds {
    fn rule(&self) -> &'static str {
        "everything may be thought"
    }
    fn judged(&self) -> u64 {
        self.0.borrow().len() as u64
    }
    fn weigh(&mut self, scene: &Scene<'_>, change: &Change<'_>) -> Verdict {
        assert!(change.after.is_none() || change.after == scene.opinion(change.of, change.about));
        let known = |opinion: Option<Opinion>| opinion.is_some_and(|opinion| opinion.state.is_live());
        let (before, after) = (known(change.before), known(change.after));
        let mut minds = self.0.borrow_mut();
        let mind = |is_live| (change.of, change.about.clone(), is_live);
        assert!(change.before.is_none() || minds.remove(&mind(before)), "{change:?}");
        if change.after.is_some() {
            minds.insert(mind(after));
        }
        Ok(())
    }
}

#[test]
fn court_tracks_every_view() {
    let mut trial = Trial::apart(&[], |_| {});
    let hosts: Vec<HostId> =
        (0..12).map(|number| trial.world.add_host(0, &format!("n{number}"), |_| {})).collect();
    let minds = Minds::default();
    let seen = minds.0.clone();
    let mut court = Court::new(vec![Box::new(minds)]);
    for host in &hosts {
        trial.world.act(Deed::Start(*host));
        trial.world.join(trial.world.now(), *host, &hosts[..1]);
    }
    trial.world.run_for(Duration::from_secs(5), &mut court);
    assert_eq!(seen.borrow().len(), 144);
    trial.world.act(Deed::Kill(hosts[3]));
    trial.world.run_for(Duration::from_secs(90), &mut court);
    let about_it: Vec<bool> = seen
        .borrow()
        .iter()
        .filter(|(of, name, _)| *of != hosts[3] && **name == *b"n3")
        .map(|mind| mind.2)
        .collect();
    assert!(
        about_it.len() < 11 && !about_it.contains(&true),
        "it is dead, and forgotten by some: {about_it:?}"
    );
    assert_eq!(court.violation(), None);
}

/// A world of ten nodes, first with faults and then without, in which every rule is applied.
#[test]
fn all_rules_hold_and_count() {
    let mut world = World::new(&Seed::new("all"), Latency::LAN);
    let mut court = Court::new(all());
    let names = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "a"];
    let hosts = names.map(|name| {
        world.add_host(0, name, |config| {
            config.snapshot = true;
            config.keyring = Some(Keyring::new(key(1), None).expect("one key is a ring"));
        })
    });
    let fire = |world: &mut World, name: &str| {
        let event = Command::UserEvent { name: name.into(), payload: None, coalesce: false };
        world.tell(world.now(), hosts[2], event);
    };
    let second = Duration::from_secs(1);
    for host in &hosts {
        world.act(Deed::Start(*host));
        world.join(world.now(), *host, &hosts[..1]);
    }
    world.run_for(20 * second, &mut court);
    fire(&mut world, "first");
    world.act(Deed::Pause(hosts[3]));
    world.run_for(5 * second, &mut court);
    world.act(Deed::Kill(hosts[4]));
    world.act(Deed::Start(hosts[4]));
    world.run_for(15 * second, &mut court);
    world.act(Deed::Resume(hosts[3]));
    fire(&mut world, "second");
    world.run_for(Bounds::of(&world).agreement(), &mut court);

    fire(&mut world, "third");
    let question = QueryParams {
        name: "who".into(),
        ack: true,
        nodes: vec!["b".into(), "c".into()],
        ..QueryParams::default()
    };
    world.tell(world.now(), hosts[5], Command::Query(question));
    world.tell(world.now(), hosts[1], Command::SetTags(Tags::from([("role".into(), "web".into())])));
    for request in [KeyRequest::Install, KeyRequest::Use] {
        world.tell(world.now(), hosts[1], Command::Keys(request(key(2).as_bytes().to_vec().into())));
        world.run_for(10 * second, &mut court);
    }
    world.act(Deed::Kill(hosts[6]));
    world.act(Deed::Leave(hosts[7]));
    world.run_for(Bounds::of(&world).agreement(), &mut court);
    court.conclude(&world);
    world.act(Deed::Return(hosts[1], Return { outage: Outage::Restart, leaves: true, pause: second }));
    world.run_for(20 * second, &mut court);
    assert_eq!(court.violation().map(ToString::to_string), None);
    for (rule, judged) in court.judged() {
        assert!(judged > 0, "nothing was held to the rule that {rule}");
    }
}
